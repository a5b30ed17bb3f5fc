"""Tests the checker in `verifiable.py` with fabricated client output that contains known errors."""

import json

from verifiable import Member, Verifiable

VALID = list(enumerate(range(5)))
"""The (offset, value) of each record in a valid history."""


class FakeProgram:
    """A stand-in for a program that has already printed all of its output."""

    name = "fake"

    def __init__(self, kind: str, records: list):
        rows = [{"name": kind, "partition": 0, "offset": offset, "value": f"{value}"} for offset, value in records]
        self.rows = [json.dumps(row) for row in rows]

    def lines(self) -> list:
        rows, self.rows = self.rows, []
        return rows


class Case(Verifiable):
    timeout_s = 0

    def __init__(self, acknowledged: list, read: list):
        super().__init__(None, None, "fake")
        self.producer = FakeProgram("producer_send_success", acknowledged)
        self.members = [Member(FakeProgram("record_data", read))]

    def stop(self, program) -> None:
        """Does nothing, because there is no process."""

    def group_is_caught_up(self) -> bool:
        return True


def self_test() -> None:
    Case(VALID, VALID).verify()
    swapped = [(0, 0), (1, 2), (2, 1), (3, 3), (4, 4)]
    faults = {
        "a record is lost": (VALID, VALID[:4]),
        "a record is skipped and read later": (VALID, [*VALID[:2], *VALID[3:], VALID[2]]),
        "a record is read twice": (VALID, [VALID[0], *VALID]),
        "a record is stored twice": (VALID, [*VALID, (5, 4)]),
        "a record has changed": (VALID, [*VALID[:4], (4, 7)]),
        "records are out of order": (swapped, swapped),
    }
    for name, case in faults.items():
        try:
            Case(*case).verify()
        except AssertionError:
            continue
        raise AssertionError(f"the checker missed an injected error: {name}")
