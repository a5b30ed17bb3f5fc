"""The checks that are specific to kcat, whose topics have one partition."""

import json

from system.clients.adapters.kcat import Adapter
from system.clients.dataset import Record
from system.clients.target import Target, for_clients

pytestmark = for_clients("kcat")
RECORD = Record(0, None, b"value", [], None)


def test_metadata_listing_matches_kafka_byte_for_byte(target: Target, client: Adapter, name: str) -> None:
    """The expected formats are the output of kcat against Apache Kafka 4.3."""
    client.produce(name, [RECORD])
    output = client.run("-L", "-J", "-t", name)
    metadata = json.loads(output)
    brokers = {broker["id"]: broker["name"] for broker in metadata["brokers"]}
    assert target.bootstrap in brokers.values()
    (partition,) = metadata["topics"][0]["partitions"]
    assert len(partition["replicas"]) == min(3, len(brokers))
    controller, leader, source = metadata["controllerid"], partition["leader"], metadata["originating_broker"]["id"]

    listed = ",".join(f'{{"id":{node},"name":"{address}"}}' for node, address in brokers.items())
    replicas, isrs = (",".join(f'{{"id":{node["id"]}}}' for node in partition[kind]) for kind in ("replicas", "isrs"))
    assert output == (
        f'{{"originating_broker":{{"id":{source},"name":"{brokers[source]}/{source}"}},"query":{{"topic":"{name}"}},'
        f'"controllerid":{controller},"brokers":[{listed}],"topics":[{{"topic":"{name}","partitions":'
        f'[{{"partition":0,"leader":{leader},"replicas":[{replicas}],"isrs":[{isrs}]}}]}}]}}'
    )

    output = client.run("-L", "-t", name)
    source = int(output.split("(from broker ")[1].split(":")[0])
    listed = "".join(f"  broker {n} at {brokers[n]}{' (controller)' * (n == controller)}\n" for n in brokers)
    replicas, isrs = (",".join(f"{node['id']}" for node in partition[kind]) for kind in ("replicas", "isrs"))
    assert output == (
        f"Metadata for {name} (from broker {source}: {brokers[source]}/{source}):\n"
        f' {len(brokers)} brokers:\n{listed} 1 topics:\n  topic "{name}" with 1 partitions:\n'
        f"    partition 0, leader {leader}, replicas: {replicas}, isrs: {isrs}\n"
    )


def test_group_consumes_from_the_beginning_and_resumes_from_committed_offsets(client: Adapter, name: str) -> None:
    settings = ["-X", "auto.offset.reset=earliest", "-X", "session.timeout.ms=6000"]
    for offsets in (range(20), range(20, 25)):
        client.produce(name, [RECORD] * len(offsets))
        # kcat commits its offsets when it exits.
        output = client.run("-G", name, "-q", "-c", f"{len(offsets)}", "-f", "%o\\n", *settings, name)
        assert [int(line) for line in output.split()] == list(offsets)
