"""Combinations of faults in which one incomplete or outdated copy could overrule the intact ones."""

import contextlib
import shutil
import subprocess
import time
from collections.abc import Callable

import pytest

from system.chaos.files import UNJOURNALED_BYTES, SavedDirectory, batch_ranges, flip_in_batch
from system.chaos.history import COMPACTED, TopicHistory
from system.chaos.outages import (
    SETTINGS,
    check_if_available,
    kill_together,
    lose_power,
    power_loss_disk,
    start_node_1_first,
)
from system.harness import wire
from system.harness.cluster import Cluster, Node
from system.harness.disks import Disk, Ext4Disk
from system.harness.process import TIMEOUT_S, wait_until
from system.harness.produce import produce_request
from system.harness.raw_client import LATEST, RawClient, Unavailable

GROUP = "billing"
DELETE_RETENTION_MS = 100
OUTAGE_S = 4.0
"""Enough time for `delete.retention.ms` to pass between two compactions, which are one second apart."""


def wait_until_fenced(cluster: Cluster, node: Node) -> None:
    def is_listed(other: Node) -> bool:
        return node.number in {broker.node_id for broker in other.request(wire.metadata_request([]), TIMEOUT_S).brokers}

    cluster.wait_until(f"{node.name} is fenced", lambda: not any(map(is_listed, cluster.others(node))))


def isolate(cluster: Cluster, node: Node) -> None:
    assert cluster.bridge
    for other in cluster.others(node):
        cluster.bridge.cut(node.number, other.number)
        cluster.bridge.cut(other.number, node.number)


def test_power_loss_and_a_flipped_bit_on_the_leader_lose_no_records(start_cluster, work):
    cluster = start_cluster(3, SETTINGS, disk=power_loss_disk(work))
    client = RawClient(cluster)
    orders = TopicHistory(client, "orders", cluster.nodes)
    for _ in range(100):
        orders.write_unique(client, 10)
    orders.write_unique(client, 1, UNJOURNALED_BYTES)
    lose_power(cluster)
    # The last batch has flushed the segment. The journal is deleted, because its replay would repair the bit.
    for journal in cluster[1].data.glob("*.journal"):
        journal.unlink()
    (segment,) = cluster[1].data.glob("orders-0/*.log")
    flip_in_batch(segment, 10)
    start_node_1_first(cluster, orders.check_records)
    orders.check_records(client)
    client.elect_preferred("orders", cluster.nodes)
    orders.check_records(RawClient(cluster, [cluster[1]]))
    orders.wait_until_stored(client, cluster)


def test_power_loss_on_all_nodes_loses_records_with_async_flush(start_cluster):
    """Shows a documented limit. The remaining log is a prefix, and the partition accepts writes again."""
    cluster = start_cluster(3, SETTINGS, disk=(Ext4Disk, 512))
    client = RawClient(cluster)
    orders = TopicHistory(client, "orders", cluster.nodes, {"flush.mode": "async"})
    for _ in range(10):
        orders.write_unique(client, 10)
    lose_power(cluster)
    cluster.start()
    client.elect_preferred("orders", cluster.nodes)
    end = client.list_offset("orders", LATEST)
    assert end < len(orders.records)
    del orders.records[end:]
    orders.roll(client)
    orders.write_unique(client, 1)
    orders.check_records(client)


def test_isolated_leader_loses_a_write_with_acks_1(start_cluster):
    """Shows a documented limit. The test also fails if the followers can still fetch from the isolated node."""
    cluster = start_cluster(3, SETTINGS, namespaces=True)
    client, node = RawClient(cluster), cluster.others(cluster.controller())[0]
    replicas = [node, *cluster.others(node)]
    orders = TopicHistory(client, "orders", replicas)
    orders.write_unique(client, 10)
    isolate(cluster, node)
    request = produce_request([("orders", 0)])
    request.acks = 1
    lost = node.request(request).responses[0].partition_responses[0]
    assert (lost.error_code, lost.base_offset) == (0, 10)
    orders.write_unique(RawClient(cluster, replicas[1:]), 10)
    cluster.bridge.heal()
    client.elect_preferred("orders", replicas)
    orders.check_records(RawClient(cluster, [node]))


class Voters:
    """A cluster in which `voter` will lose metadata entries that only it and the controller have."""

    def __init__(self, cluster: Cluster):
        self.cluster, self.client, self.controller = cluster, RawClient(cluster), cluster.controller()
        self.voter, self.lagging = cluster.others(self.controller)
        self.replicas = [self.voter, self.lagging, self.controller]
        self.orders = TopicHistory(self.client, "orders", self.replicas)
        self.write_and_commit()
        self.client.wait_for_voters()

    def write_and_commit(self) -> None:
        self.orders.write_unique(self.client, 10)
        self.orders.commit(self.client, GROUP)

    def kill_lagging_node(self) -> None:
        self.lagging.kill()
        wait_until_fenced(self.cluster, self.lagging)

    def commit_and_crash(self) -> None:
        self.write_and_commit()
        kill_together(self.cluster)

    def corrupt_last_commit(self) -> None:
        segment = max(self.voter.data.glob("__meta-0/*.log"))
        data = segment.read_bytes()
        batches = [data[each.start : each.stop] for each in batch_ranges(data)]
        # The commit is normally the last entry. Any later entries are lost with it.
        flip_in_batch(segment, max(index for index, batch in enumerate(batches) if GROUP.encode() in batch))

    def check(self, client: RawClient) -> None:
        self.orders.check_commits(client)
        self.orders.check_records(client)

    def check_that_nothing_is_lost_without_the_controller(self) -> None:
        self.voter.spawn()
        self.lagging.spawn()
        check_if_available(self.cluster, self.check)
        self.controller.spawn()
        self.check_recovery()

    def check_recovery(self) -> None:
        self.check(self.client)
        self.client.elect_preferred("orders", self.replicas)
        self.client.wait_for_voters()
        self.write_and_commit()
        self.check(self.client)
        self.cluster.start()


@pytest.fixture
def voters(start_cluster) -> Voters:
    return Voters(start_cluster(3, SETTINGS))


def test_voter_with_a_corrupt_last_entry_rejoins(voters):
    voters.voter.kill()
    voters.corrupt_last_commit()
    voters.voter.spawn()
    voters.check_recovery()


def test_voter_with_a_corrupt_last_entry_does_not_elect_a_lagging_node(voters):
    voters.kill_lagging_node()
    voters.commit_and_crash()
    voters.corrupt_last_commit()
    voters.check_that_nothing_is_lost_without_the_controller()


def test_voter_restored_from_a_copy_does_not_elect_a_lagging_node(voters, work):
    data, backup = voters.voter.data, work / "backup"
    voters.voter.kill()
    shutil.copytree(data, backup)
    voters.voter.start()
    voters.client.elect_preferred("orders", voters.replicas)
    voters.client.wait_for_voters()
    voters.kill_lagging_node()
    voters.commit_and_crash()
    shutil.rmtree(data)
    backup.rename(data)
    voters.check_that_nothing_is_lost_without_the_controller()


def test_undetectable_rollback_of_a_voter_loses_a_commit(voters):
    """Shows a documented limit. The two nodes that start are in a state that they could have without any data loss."""
    old_offset = voters.orders.commits[GROUP]
    voters.kill_lagging_node()
    voters.voter.suspend()
    snapshot = SavedDirectory(voters.voter.data)
    voters.voter.resume()
    voters.commit_and_crash()
    snapshot.restore()
    voters.voter.spawn()
    voters.lagging.spawn()
    assert voters.client.committed(GROUP, "orders") == old_offset < voters.orders.commits[GROUP]
    voters.cluster.kill()


class DeletedKey:
    """A compacted topic with a key that all replicas have. The key is deleted while node 3 is down or unassigned."""

    def __init__(self, cluster: Cluster):
        self.cluster, self.client = cluster, RawClient(cluster)
        configs = COMPACTED | {"delete.retention.ms": f"{DELETE_RETENTION_MS}"}
        self.table = TopicHistory(self.client, "table", cluster.nodes, configs)
        self.table.write(self.client, [(b"deleted", b"old"), (b"kept", b"value")])
        self.table.wait_until_stored(self.client, cluster)
        cluster[3].stop()

    def delete(self) -> None:
        self.table.write(self.client, [(b"deleted", None)])

    def compact_until(self, what: str, condition: Callable[[], bool]) -> None:
        """Keeps closing segments, because only new closed segments make a log eligible for compaction."""

        def roll_and_check() -> bool:
            self.table.roll(self.client)
            self.table.write(self.client, [(b"filler", b"value")])
            return condition()

        wait_until(what, roll_and_check, check=self.cluster.assert_running, interval_s=0.25)

    def stored_values(self, *nodes: Node) -> set[bytes | None]:
        return {value for node in nodes for key, value in self.table.stored(node).values() if key == b"deleted"}

    def check_node_3_as_leader(self) -> None:
        cluster = self.cluster
        self.client.reassign("table", [cluster[3], cluster[1], cluster[2]])
        self.table.check_records(RawClient(cluster, [cluster[3]]))
        self.compact_until("all replicas have removed the key", lambda: not self.stored_values(*cluster))
        self.table.check_records(self.client)


def test_deleted_key_stays_deleted_when_a_stray_replica_is_assigned_back(start_cluster):
    cluster = start_cluster(3, SETTINGS)
    key, remaining = DeletedKey(cluster), cluster.others(cluster[3])
    key.client.reassign("table", remaining)
    cluster[3].start()
    key.delete()
    key.compact_until("the tombstone has expired", lambda: not key.stored_values(*remaining))
    key.check_node_3_as_leader()


def test_deleted_key_stays_deleted_when_a_replica_returns_after_delete_retention(start_cluster):
    cluster = start_cluster(3, SETTINGS)
    key, remaining = DeletedKey(cluster), cluster.others(cluster[3])
    key.delete()
    key.compact_until("the value is compacted away", lambda: b"old" not in key.stored_values(*remaining))
    returns_at = time.monotonic() + OUTAGE_S
    key.compact_until("the tombstone could have expired", lambda: time.monotonic() > returns_at)
    cluster[3].start()
    key.check_node_3_as_leader()


def write_1001_records(client: RawClient, topic: TopicHistory) -> None:
    topic.write_unique(client, 1)
    topic.write_unique(client, 1000)
    topic.check_latest_offset(client)


def test_latest_offset_does_not_go_backward_when_the_leader_is_killed(start_cluster):
    # A follower learns the high watermark from its next fetch response, which the long wait delays.
    cluster = start_cluster(3, SETTINGS | {"replica.fetch.wait.max.ms": 1500})
    client, replicas = RawClient(cluster), cluster.others(cluster.controller())
    orders = TopicHistory(client, "orders", replicas)
    write_1001_records(client, orders)
    replicas[0].kill()
    wait_until_fenced(cluster, replicas[0])
    with contextlib.suppress(Unavailable):
        orders.check_latest_offset(RawClient(cluster, within_s=1))
    replicas[0].spawn()
    orders.check_records(client)
    cluster.start()


@pytest.mark.parametrize("replicas", [3, 2], ids=["enough replicas return", "ISR below its minimum"])
def test_latest_offset_does_not_go_backward_when_all_nodes_are_killed(start_cluster, replicas):
    cluster = start_cluster(3, SETTINGS)
    client = RawClient(cluster)
    orders = TopicHistory(client, "orders", cluster.nodes[:replicas])
    write_1001_records(client, orders)
    kill_together(cluster)
    start_node_1_first(cluster, orders.check_latest_offset)
    orders.check_records(client)
    cluster.start()


def test_deposed_coordinator_does_not_return_an_old_offset(start_cluster):
    cluster = start_cluster(3, SETTINGS, namespaces=True)
    client, node = RawClient(cluster), cluster.others(cluster.controller())[0]
    orders, group = TopicHistory(client, "orders", cluster.others(node)), node.coordinated_group()
    orders.commit(client, group)
    orders.check_commits(RawClient(cluster, [node]))
    orders.write_unique(client, 10)
    isolate(cluster, node)
    orders.commit(RawClient(cluster, cluster.others(node)), group)
    with contextlib.suppress(Unavailable):
        orders.check_commits(RawClient(cluster, [node], within_s=1))
    cluster.bridge.heal()
    orders.check_commits(RawClient(cluster, [node]))
    cluster.start()


def test_high_watermark_is_checkpointed_at_its_own_interval(start_cluster):
    intervals = {"replica.high.watermark.checkpoint.interval.ms": 100, "log.flush.offset.checkpoint.interval.ms": 10**7}
    cluster = start_cluster(3, SETTINGS | intervals)
    client = RawClient(cluster)
    write_1001_records(client, TopicHistory(client, "orders", cluster.nodes))
    files = [node.data / "replication-offset-checkpoint" for node in cluster]

    def is_checkpointed() -> bool:
        return all(file.exists() and "orders 0 1001" in file.read_text().splitlines() for file in files)

    cluster.wait_until("every replica has checkpointed the high watermark", is_checkpointed, 15)


def test_topic_can_be_deleted_while_all_disks_are_completely_full(start_cluster):
    cluster = start_cluster(3, SETTINGS | {"log.dirs.min.free.bytes": 1 << 20}, disk=(Disk, 256))
    assert all((node.data / ".reserve").exists() for node in cluster), "a node is ready before it has reserved space"
    client = RawClient(cluster)
    kept, large = (TopicHistory(client, name, cluster.nodes) for name in ("kept", "large"))
    kept.write_unique(client, 10)
    for _ in range(32):
        large.write_unique(client, 1, 1 << 19)
    for node in cluster:
        node.disk.fill()
    cluster.wait_until("all nodes reject writes", lambda: not any(node.is_ready() for node in cluster))
    # These commits use up the last block of the metadata log, which would otherwise have space for the deletion.
    with contextlib.suppress(Unavailable):
        committer = RawClient(cluster, within_s=2)
        for size in (4000, 4000, *[0] * 50):
            committer.commit(GROUP, "kept", 0, "x" * size)
    RawClient(cluster, within_s=20).delete_topic("large")
    cluster.wait_until("the records are deleted", lambda: not any(any(n.data.glob("large-0/*.log")) for n in cluster))
    cluster.start()
    kept.write_unique(client, 10)
    kept.check_records(client)


def test_node_with_a_full_disk_is_not_treated_as_lost(start_cluster):
    # Without a reserve, the node cannot store metadata, so it is fenced although it has the only replica.
    cluster = start_cluster(3, SETTINGS | {"log.dirs.reserved.bytes": 0}, disk=(Disk, 256))
    client, controller = RawClient(cluster), cluster.controller()
    node = cluster.others(controller)[0]
    orders = TopicHistory(client, "orders", [node])
    orders.write_unique(client, 10)
    node.disk.fill()
    controller.cli("topic", "create", "large-entry", "--partitions", 200, "--replication-factor", 1)
    wait_until_fenced(cluster, node)

    def failing_output(*arguments: object) -> str:
        command = [f"{word}" for word in controller.cli_command(*arguments)]
        result = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S)
        assert result.returncode == 1, result
        return result.stdout + result.stderr

    diagnosis, drain = f"ode {node.number} is running but fenced", ("node", "drain", node.number, "--timeout", "1s")
    status = failing_output("cluster", "status")
    assert diagnosis in status and "--accept-data-loss" not in status and "Start the offline" not in status
    assert "could discard intact records" in failing_output(*drain, "--accept-data-loss")
    drained = failing_output(*drain)
    assert diagnosis in drained and "--accept-data-loss" not in drained
    node.disk.ballast.unlink()
    cluster.wait_until("the node is shown as drained", lambda: "drained" in controller.cli("node", "list"))
    orders.check_records(client)
