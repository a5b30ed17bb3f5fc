"""How checks compare and wait."""

import functools

import programs

DEADLINE_S = 60
"""How long any one condition is waited for."""

until = functools.partial(programs.until, limit_s=DEADLINE_S)


def expect(what: str, got, wanted) -> None:
    assert got == wanted, f"{what}: got {got!r}, wanted {wanted!r}"
