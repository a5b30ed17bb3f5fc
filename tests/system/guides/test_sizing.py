"""Follows the sizing guide, and compares its figures with their source."""

import re

import pytest

from system.guides.page import DOCS

pytestmark = pytest.mark.quick


def test_guide(guide, start_cluster):
    guide.terminal.environment["CHRONIK_BOOTSTRAP"] = start_cluster(nodes=3).bootstrap


def test_measured_figures_are_on_the_results_page():
    number = r"\d(?:[\d,.]*\d)?"
    tables = re.findall(r"(?m)^\| Measured.*\n.*\n((?:\|.*\n)+)", (DOCS / "guides/sizing.md").read_text())
    figures = {figure for table in tables for figure in re.findall(rf"\| ({number})", table)}
    results = re.findall(number, (DOCS / "results.md").read_text())
    assert figures and figures <= set(results)
