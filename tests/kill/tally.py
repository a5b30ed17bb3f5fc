"""Counts and prints check results. The last line of a test program's output is `N passed, N failed`."""

import sys
import threading
import traceback


class Skipped(Exception):
    """The check cannot run on this machine. The message says what is missing."""


class Tally:
    def __init__(self):
        self.passed = 0
        self.failed = 0
        self.skipped = 0
        self.lock = threading.Lock()

    def check(self, name: str, body) -> bool:
        """Runs `body` as a check and returns whether it passed. `Skipped` skips it; any other exception fails it."""
        try:
            detail = body()
        except Skipped as reason:
            with self.lock:
                self.skipped += 1
            print(f"SKIP {name}: {reason}", flush=True)
            return False
        except Exception as error:  # Client libraries raise many exception types.
            self.fail(name, f"{type(error).__name__}: {error}" if not isinstance(error, AssertionError) else str(error))
            if not isinstance(error, AssertionError):
                traceback.print_exc(file=sys.stderr)
            return False
        self.ok(name, detail)
        return True

    def ok(self, name: str, detail=None) -> None:
        with self.lock:
            self.passed += 1
        print(f"ok   {name}" + (f": {detail}" if isinstance(detail, str) else ""), flush=True)

    def fail(self, name: str, reason: str) -> None:
        with self.lock:
            self.failed += 1
        print(f"FAIL {name}: {reason}", flush=True)

    @staticmethod
    def expect(actual, expected) -> None:
        if actual != expected:
            raise AssertionError(f"expected {expected!r}, got {actual!r}")

    def finish(self) -> int:
        """Prints the totals and returns the exit status: 1 if a check failed or if there were no checks."""
        if self.skipped:
            print(f"{self.skipped} skipped", flush=True)
        print(f"{self.passed} passed, {self.failed} failed", flush=True)
        return 1 if self.failed or not (self.passed or self.skipped) else 0
