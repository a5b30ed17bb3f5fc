"""Repeatedly kills the broker or cuts its disk's power under load, and verifies the data after recovery."""

import random
import statistics
import time
from collections import Counter
from collections.abc import Callable

from system.harness.cluster import SMALL_DISK
from system.harness.disks import Ext4Disk
from system.harness.workers import LOST_RESPONSE_ERRORS
from system.kill.load import RECORDS_PER_S, single_node_load
from system.records.load import RecordLoad
from system.records.payloads import stream_of

SETTINGS = {"log.flush.offset.checkpoint.interval.ms": 400}
"""A short checkpoint interval, so that logs are closed and reopened between faults."""
LOAD_S = (0.1, 1.5)
IMMEDIATE_FAULT_RATIO = 0.2
"""The fraction of cycles that inject the fault without first waiting for the load to resume."""
KILL_IN_RECOVERY_RATIO = 0.15
"""The fraction of restarts in which the broker is killed again within the first 50 ms."""
FIRST_ACK_TIMEOUT_S = 30
"""Maximum time from readiness to the first acknowledged record."""


def test_no_acknowledged_data_is_lost_after_kill_9(start_cluster, option):
    cluster = start_cluster(settings=SETTINGS)
    with single_node_load(cluster, option("rate", RECORDS_PER_S), LOST_RESPONSE_ERRORS) as load:
        run_cycles(load, cluster[1].kill, option("rounds", 100), 10, random.Random(f"{option('seed')} kill"))


def test_no_acknowledged_data_is_lost_after_power_loss(start_cluster, option):
    cluster = start_cluster(settings=SETTINGS | SMALL_DISK, disk=(Ext4Disk, 512))
    with single_node_load(cluster, option("rate", RECORDS_PER_S), LOST_RESPONSE_ERRORS) as load:
        rng = random.Random(f"{option('seed')} power")
        run_cycles(load, lambda: cluster.cut_power(*cluster), option("rounds", 10), 5, rng)


def run_cycles(load: RecordLoad, crash: Callable[[], None], cycles: int, every: int, rng: random.Random) -> None:
    """Crashes and restarts the broker `cycles` times. Verifies all data every `every` cycles and at the end."""
    node, resumed_s = load.cluster[1], [0.0]
    for cycle in range(1, cycles + 1):
        load.resume()
        if rng.random() >= IMMEDIATE_FAULT_RATIO:
            resumed_s.append(wait_for_acknowledgment(load))
        # This sleep randomizes the time of the fault. It does not wait for a condition.
        time.sleep(rng.uniform(*LOAD_S))
        crash()
        if rng.random() < KILL_IN_RECOVERY_RATIO:
            node.spawn()
            time.sleep(rng.uniform(0, 0.05))
            node.kill()
        node.start()
        if cycle % every == 0 or cycle == cycles:
            print(f"after {cycle} cycles: {load.verify()}")
    node.stop()
    node.start()
    print(f"after a clean restart: {load.verify()}")
    # An idle load would pass trivially.
    counts = Counter(stream_of(record_id) for acknowledged in load.acknowledged for _, record_id in acknowledged)
    for producer in load.producers:
        assert counts[producer.number] >= 10 * cycles, f"too few records of {producer.name} were acknowledged"
    print(f"restart to ready: median {statistics.median(node.startup_s):.3f} s, max {max(node.startup_s):.3f} s")
    print(f"ready to first acknowledgment: max {max(resumed_s):.3f} s")


def wait_for_acknowledgment(load: RecordLoad) -> float:
    before, started = load.acknowledged_total(), time.monotonic()
    load.cluster.wait_until("a record is acknowledged", lambda: load.acknowledged_total() > before, FIRST_ACK_TIMEOUT_S)
    return time.monotonic() - started
