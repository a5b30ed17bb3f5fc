"""Repeatedly kills the broker or cuts its disk's power under load, and verifies the data after recovery."""

import random
import statistics
import time

from payloads import stream_of
from load import LOST_RESPONSE_ERRORS, STREAMS, Load
from verifier import Verifier, wait_until

LOAD_S = (0.1, 1.5)
IMMEDIATE_FAULT_RATIO = 0.2
"""The fraction of cycles that inject the fault without first waiting for the load to resume."""
KILL_IN_RECOVERY_RATIO = 0.15
"""The fraction of restarts in which the broker is killed again within the first 50 ms."""
FIRST_ACK_TIMEOUT_S = 30
"""Maximum time from readiness to the first acknowledged record."""


class Kill:
    """A process crash (SIGKILL). Unflushed data survives in the operating system's page cache."""

    name = "kill -9"
    allowed_errors = LOST_RESPONSE_ERRORS
    """The error codes that clients may receive because of this fault."""

    def inject(self, broker) -> None:
        broker.kill()

    def verify_effect(self) -> str:
        """Describes the evidence that the fault took effect. Other faults raise here if it did not."""
        return "each process was alive when it was killed"


def run(tally, broker, fault, cycles: int, every: int, rate: int, rng: random.Random) -> None:
    """Runs `cycles` crash cycles and prints statistics. Verifies all data every `every` cycles and at the end."""
    started = time.monotonic()
    stats = {"resumed": [0.0]}

    def run_all():
        broker.start()
        with Load(broker.bootstrap, rate, fault.allowed_errors) as load:
            verifier = Verifier(load)
            for cycle in range(1, cycles + 1):
                run_cycle(broker, fault, load, rng, stats)
                if cycle % every == 0 and cycle < cycles:
                    if not tally.check(
                        f"{fault.name}: data is intact after {cycle} cycles",
                        lambda: verifier.verify(broker.assert_running),
                    ):
                        raise AssertionError(f"aborted after {cycle} cycles because verification failed")
                    load.resume()
            tally.check(
                f"{fault.name}: data is intact after the last cycle", lambda: verifier.verify(broker.assert_running)
            )
            tally.check(
                f"{fault.name}: data is intact after a clean restart", lambda: verify_after_restart(broker, verifier)
            )
            tally.check(f"{fault.name}: every producer made progress", lambda: assert_load_ran(load, cycles))
            tally.check(f"{fault.name}: the fault took effect", fault.verify_effect)
            stats["acknowledged"] = load.ledger.acknowledged_total()
            stats["read"] = sum(map(len, verifier.previous))

    tally.check(f"{fault.name}: {cycles} cycles complete", run_all)
    recovery = sorted(broker.recovery_s[1:]) or [0]
    print(
        f"     {fault.name}: {cycles} cycles in {time.monotonic() - started:.0f} s, "
        f"{stats.get('acknowledged', 0)} acknowledged, {stats.get('read', 0)} read back, "
        f"restart to ready median {statistics.median(recovery) * 1000:.0f} ms, "
        f"max {recovery[-1] * 1000:.0f} ms, "
        f"ready to first acknowledgment max {max(stats['resumed']) * 1000:.0f} ms",
        flush=True,
    )


def run_cycle(broker, fault, load, rng: random.Random, stats: dict) -> None:
    """Runs the load, injects the fault and restarts the broker. Sometimes kills the broker again during startup."""
    ledger = load.ledger
    before, started = ledger.acknowledged_total(), time.monotonic()
    if rng.random() >= IMMEDIATE_FAULT_RATIO:
        resumed = lambda: ledger.acknowledged_total() > before
        wait_until("a record is acknowledged", FIRST_ACK_TIMEOUT_S, resumed, broker.assert_running)
        stats["resumed"].append(time.monotonic() - started)
    # This sleep randomizes the time of the fault. It does not wait for a condition.
    time.sleep(rng.uniform(*LOAD_S))
    broker.assert_running()
    fault.inject(broker)
    if rng.random() < KILL_IN_RECOVERY_RATIO:
        broker.spawn()
        time.sleep(rng.uniform(0, 0.05))
        broker.assert_running()
        broker.kill()
    broker.start()


def verify_after_restart(broker, verifier) -> str:
    broker.stop()
    broker.start()
    return verifier.verify(broker.assert_running)


def assert_load_ran(load, cycles: int) -> str:
    """Requires at least 10 acknowledged records per producer and cycle, because an idle load would pass trivially."""
    counts = dict.fromkeys(range(len(STREAMS)), 0)
    for acknowledged in load.ledger.acknowledged:
        for _, record_id in acknowledged:
            counts[stream_of(record_id)] += 1
    for number, count in counts.items():
        if count < 10 * cycles:
            raise AssertionError(f"{STREAMS[number].name}: only {count} records acknowledged in {cycles} cycles")
    return "records acknowledged per producer: " + ", ".join(map(str, counts.values()))
