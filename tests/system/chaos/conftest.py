"""Sets the timeout of the random fault run, which depends on `--minutes`."""

from pathlib import Path

import pytest

DEFAULT_MINUTES = 10
GRACE_PERIOD_S = 900
"""The time by which the run may exceed its duration. It includes building the Java and franz-go producers."""


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    for item in items:
        if item.path.parent == Path(__file__).parent and item.get_closest_marker("long"):
            item.add_marker(pytest.mark.timeout(60 * (config.option.minutes or DEFAULT_MINUTES) + GRACE_PERIOD_S))
