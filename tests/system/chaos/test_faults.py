"""Injects faults into a three-node cluster while real clients produce and change topics, configs and offsets."""

import logging
import random
import time
from collections.abc import Iterable, Iterator

import pytest

from system.chaos.conftest import DEFAULT_MINUTES
from system.chaos.consistency import ensure_group_is_stable, eventually
from system.chaos.faults import FAULTS, Fault, inject_random_faults
from system.chaos.metadata_load import MetadataLoad
from system.chaos.relay import RelayWorker
from system.chaos.scenario import Scenario
from system.harness.cluster import SHORT_TIMEOUTS, SMALL_DISK
from system.harness.disks import Ext4Disk
from system.harness.network import Bridge
from system.harness.process import TIMEOUT_S, percentile, why_unsupported
from system.harness.workers import LOST_RESPONSE_ERRORS
from system.records.load import RecordLoad

FORMATION_FAULTS_S = 3.0
RECORDS_PER_S = 60
"""The default rate of each producer."""


def test_cluster_survives_each_fault(faults, run_faults, option):
    # The time to converge allows for a busy machine.
    run_faults([fault for fault in faults if option("fault") or not fault.is_slow], option("within", 30), {})


@pytest.mark.long
def test_cluster_survives_random_faults(faults, run_faults, option, programs):
    def choose() -> Iterator[Fault]:
        rng, deadline = random.Random(option("seed")), time.monotonic() + 60 * option("minutes", DEFAULT_MINUTES)
        while time.monotonic() < deadline:
            yield rng.choice(faults)

    # The Java and franz-go producers do not authenticate, so secured runs omit them.
    relays = {} if option("secure") else {name: programs.command(name) for name in ("java", "franz-go")}
    run_faults(choose(), option("within", 5), relays)


@pytest.fixture
def unsupported(work) -> dict[str, str | None]:
    """The reason why this machine cannot provide each feature that faults need, or `None` if it can."""
    return {"namespaces": why_unsupported(Bridge([1])), "disks": why_unsupported(Ext4Disk(work / "probe", 16))}


@pytest.fixture
def faults(option, unsupported, subtests) -> list[Fault]:
    """The faults that `--fault` selects. Those that this machine cannot inject are reported as skipped."""
    selected = [fault for fault in FAULTS if option("fault", "") in fault.name]
    assert selected, f"--fault must be part of one of these names: {[fault.name for fault in FAULTS]}"
    for feature, reason in unsupported.items():
        if reason:
            with subtests.test(f"faults that need {feature}"):
                pytest.skip(reason)
    return [fault for fault in selected if not unsupported.get(fault.needs)] or pytest.skip("no fault is supported")


@pytest.fixture
def run_faults(start_cluster, option, unsupported, caplog):
    # kafka-python would log every lost connection.
    caplog.set_level(logging.CRITICAL + 1, "kafka")

    def run(faults: Iterable[Fault], within_s: float, relays: dict[str, list[str]]) -> None:
        cluster = start_cluster(
            nodes=3,
            settings=SHORT_TIMEOUTS | SMALL_DISK,
            secure=option("secure"),
            namespaces=not unsupported["namespaces"],
            disk=None if unsupported["disks"] else (Ext4Disk, 1024),
            start=False,
            # The probes in `unsupported` succeeded, so a setup error must not skip all faults.
            may_skip=False,
        )
        # No disk is wiped here: until a majority has joined, one disk may have the only copy of the metadata.
        inject_random_faults(cluster, random.Random(option("seed")), FORMATION_FAULTS_S, may_wipe=False)
        records = RecordLoad(cluster, option("rate", RECORDS_PER_S), LOST_RESPONSE_ERRORS)
        for client, command in relays.items():
            for kind in ("idempotent", "plain"):
                RelayWorker(records, client, command, kind)
        with MetadataLoad(cluster) as metadata, records:
            scenario = Scenario(metadata, records, within_s)
            for number, fault in enumerate(faults):
                print(f"{time.strftime('%X')} {fault.name}: ", end="", flush=True)
                # Each fault has its own RNG, so that its choices do not depend on the timing of earlier faults.
                print(scenario.round(fault.inject, fault.is_graceful, random.Random(f"{option('seed')} {number}")))
            eventually(TIMEOUT_S, lambda: ensure_group_is_stable(cluster))
            scenario.check_injected_errors_are_detected()
            records.check_deleted_record_is_detected()
        for label, times in scenario.times.items():
            print(
                f"{label}: p50 {percentile(times, 50):.2f} s, p99 {percentile(times, 99):.2f} s ({len(times)} samples)"
            )
        changes = sum(writer.acknowledged for writer in metadata.writers)
        print(f"{changes} metadata changes acknowledged; client errors: {dict(metadata.error_counts)}")

    return run
