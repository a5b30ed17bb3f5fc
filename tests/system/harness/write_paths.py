"""The debug messages which show that a node has taken a write or recovery path of `docs/decisions/storage.md`."""

from system.harness.cluster import Node

ENVIRONMENT = {"CHRONIK_LOG": "info,chronik_storage=debug,chronik_broker::partitions=debug"}
BUSY = "the log is busy and bypasses the journal"
PACED_SYNC = "delaying the fsync of a busy log"
PACED_CHECKPOINT = "pausing the checkpoint of the journal"
RESUMED = "resumed recovery inside a segment"
REPLAYED = "not rewriting the batches that the replay has flushed"


def assert_reached(node: Node, *messages: str) -> None:
    missing = [message for message in messages if not node.log_lines(message)]
    assert not missing, f"{node.name} has not logged {missing}"
