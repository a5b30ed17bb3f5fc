"""Runs a sample of the corruption matrix. `../measurements/test_corruption.py` runs all of it."""

from system.chaos.corruption_matrix import Matrix

SAMPLE = {
    "clean stop, __meta-0/#last.checkpoint: bit flip",
    "clean stop, log-start-offset-checkpoint: bit flip in value 4",
    "clean stop, meta.properties: emptied",
    "clean stop, orders-0/#1.log: deleted",
    "clean stop, orders-0/partition.metadata: bit flip in value 2",
    "clean stop, table-0/#1.log: bit flip in the middle batch",
    "power loss, 0.journal: deleted",
    "power loss, __meta-0/#last.log: truncated at a batch boundary",
    "power loss, __meta-0/quorum-state: deleted",
    "power loss, orders-0/#last.log: truncated at a batch boundary",
    "power loss, orders-0/#last.snapshot: bit flip",
    "power loss, orders-0/leader-epoch-checkpoint: truncated",
    "power loss, recovery-point-offset-checkpoint: truncated",
}


def test_node_with_a_corrupt_file_recovers(binary, work, option):
    matrix = Matrix(binary, work, option("seed"), SAMPLE.__contains__, option("within", 30))
    matrix.run(["clean stop", "power loss"], clusters_per_stop=2)
    assert matrix.started == SAMPLE, "the sample names files that the data directory does not contain"
