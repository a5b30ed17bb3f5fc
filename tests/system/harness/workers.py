"""Background threads that keep clients busy while a test injects faults."""

import threading
from collections.abc import Callable, Set
from typing import Any, Self

from confluent_kafka import KafkaError

from system.harness.cluster import Cluster
from system.harness.process import wait_until

MAX_REPORTED = 20
STOP_TIMEOUT_S = 30
LOST_RESPONSE_ERRORS = {
    KafkaError._TRANSPORT,
    KafkaError._TIMED_OUT,
    KafkaError._TIMED_OUT_QUEUE,
    KafkaError._ALL_BROKERS_DOWN,
    KafkaError._RESOLVE,
    # When no broker is reachable, the client rebootstraps and fails its in-flight requests with this error.
    KafkaError._DESTROY_BROKER,
    KafkaError.REQUEST_TIMED_OUT,
    # A retry returns these errors if the first attempt succeeded but its response was lost.
    KafkaError.TOPIC_ALREADY_EXISTS,
    KafkaError.UNKNOWN_TOPIC_OR_PART,
}
COMMIT_ERRORS = LOST_RESPONSE_ERRORS | {
    KafkaError._WAIT_COORD,
    KafkaError._DESTROY,
    KafkaError.NOT_COORDINATOR,
    KafkaError.COORDINATOR_LOAD_IN_PROGRESS,
    KafkaError.COORDINATOR_NOT_AVAILABLE,
}
"""The errors with which an offset commit may fail while the client rediscovers its coordinator."""


def assert_none(what: str, messages: list[str]) -> None:
    """Raises with the first `MAX_REPORTED` messages if there are any."""
    if messages:
        omitted = [f"and {len(messages) - MAX_REPORTED} more"] if len(messages) > MAX_REPORTED else []
        raise AssertionError("\n    ".join([f"{len(messages)} {what}", *messages[:MAX_REPORTED], *omitted]))


class Load:
    """Workers that run during a `with` block, and are paused together.

    `allowed_errors` are the error codes that the injected fault may cause. If it is empty, no fault is injected and
    every client error is a failure, even a transient one.
    """

    def __init__(self, cluster: Cluster, allowed_errors: Set[int] = frozenset()):
        self.cluster, self.allowed_errors = cluster, allowed_errors
        self.workers: list[Worker] = []
        self.failures: list[str] = []
        """One message for each error that a client should not have received."""
        self.paused, self.pauses = False, 0

    def __enter__(self) -> Self:
        for worker in self.workers:
            worker.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def stop(self) -> None:
        for worker in self.workers:
            worker.stopping.set()
        for worker in self.workers:
            worker.stop()

    def pause(self) -> None:
        """Stops new operations. Requests that were already sent are still retried."""
        self.pauses += 1
        self.paused = True

    def resume(self) -> None:
        self.paused = False

    def is_idle(self) -> bool:
        """Returns whether every worker that can pause has observed the last pause."""
        return all(worker.observed_pause == self.pauses for worker in self.workers if worker.can_pause)

    def is_allowed(self, error: KafkaError, extra_codes: Set[int] = frozenset()) -> bool:
        """Returns whether faults are injected and `error` is retriable, in `allowed_errors` or in `extra_codes`."""
        return bool(self.allowed_errors) and (error.code() in self.allowed_errors | extra_codes or error.retriable())

    def assert_healthy(self) -> None:
        """Raises if a node has exited or a client has failed."""
        self.cluster.assert_running()
        assert_none("client failures", self.failures)

    def wait_until(self, what: str | Callable[[], str], condition: Callable[[], object]) -> None:
        wait_until(what, condition, check=self.assert_healthy)


class Worker:
    """A thread that belongs to `load` and repeats `step` until it is stopped. An exception is a failure of the load."""

    can_pause = True

    def __init__(self, load: Load, name: str):
        self.load, self.name, self.cluster = load, name, load.cluster
        self.error_config: dict[str, Any] = {"error_cb": self.on_error}
        """The error callback setting, to be merged into the configuration of each of this worker's clients."""
        self.observed_pause = 0
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.run, name=name, daemon=True)
        load.workers.append(self)

    def run(self) -> None:
        try:
            self.work()
        except Exception as error:  # The main thread would not see the exception otherwise.
            self.fail(f"{type(error).__name__}: {error}")

    def work(self) -> None:
        while self.wait_while_paused():
            self.step()

    def step(self) -> None:
        raise NotImplementedError

    def violations(self) -> list[str]:
        """Returns one message for each of this worker's acknowledged changes that the cluster has lost."""
        return []

    def stop(self, timeout_s: float = STOP_TIMEOUT_S) -> None:
        self.stopping.set()
        self.thread.join(timeout_s)
        if self.thread.is_alive():
            self.fail(f"did not stop within {timeout_s} s")

    def start_again(self) -> None:
        """Starts a worker that has been stopped."""
        self.stopping.clear()
        self.thread = threading.Thread(target=self.run, name=self.name, daemon=True)
        self.thread.start()

    def fail(self, message: str) -> None:
        self.load.failures.append(f"{self.name}: {message}")

    def on_error(self, error: KafkaError) -> None:
        if error.fatal() or not self.load.allowed_errors:
            self.fail(f"the client reported an error: {error}")

    def observe_pause(self) -> bool:
        """Returns whether the load is paused, and if so marks this worker idle. Call this between operations."""
        # Read the counter before the flag, so that a pause that starts in between is not marked as observed.
        pauses = self.load.pauses
        if paused := self.can_pause and self.load.paused:
            self.observed_pause = pauses
        return paused

    def wait_while_paused(self) -> bool:
        """Returns true when the worker may continue, or false when it must stop."""
        while self.observe_pause() and not self.stopping.wait(0.02):
            pass
        return not self.stopping.is_set()
