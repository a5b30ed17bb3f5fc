"""Keeps the tables of fault combinations in the durability guide linked to their tests."""

import re

import pytest

from system.harness.process import TESTS

pytestmark = pytest.mark.quick


def test_every_fault_combination_names_a_test_that_exists():
    guide = (TESTS.parent / "docs/concepts/durability.md").read_text()
    (section,) = re.findall(r"(?ms)^## Fault combinations$.*?(?=^## |\Z)", guide)
    rows = [line for line in section.splitlines() if line.startswith("| ") and not line.endswith("| Test |")]
    files = [*TESTS.glob("system/*/test_*.py"), *TESTS.parent.glob("crates/*/tests/**/*.rs")]
    defined = {name for file in files for name in re.findall(r"(?m)^(?:def|fn) (\w+)\(", file.read_text())}
    assert rows
    for row in rows:
        names = set(re.findall(r"`(\w+)`", row.split("|")[-2]))
        assert names and names <= defined, row
