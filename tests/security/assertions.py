"""Assertion and polling helpers for the security checks."""

import functools

import programs

TIMEOUT_S = 60
"""The maximum time to wait for any one condition."""

wait_until = functools.partial(programs.wait_until, timeout_s=TIMEOUT_S)


def expect(what: str, actual, expected) -> None:
    assert actual == expected, f"{what}: expected {expected!r}, got {actual!r}"
