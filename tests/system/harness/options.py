"""The command-line options of all suites. This module is a pytest plugin.

Write an option whose value is a path as `--broker=PATH`. pytest takes a separate path argument for a test location, and
then does not find `pyproject.toml`, which loads this plugin.
"""

import os
import random
import signal
from typing import Any

import pytest

from system.harness.process import TARGET_DIR

PARAMETERS: dict[str, tuple[type, str]] = {
    "minutes": (float, "duration of the random faults, the floods, the mixed load or the soak"),
    "rounds": (int, "number of crash cycles, or of rounds of a measurement"),
    "rate": (int, "records per second per producer, transfers per second, or new flood connections per second"),
    "fault": (str, "chaos, corruption: inject only the faults whose name contains this text"),
    "previous": (str, "an older binary, which console cost compares with"),
    "within": (float, "chaos, corruption: seconds allowed for the nodes to converge after a fault"),
    "clusters": (int, "corruption: clusters that run in parallel for each kind of stop"),
    "partitions": (int, "failover: number of partitions"),
    "records": (int, "power loss: records to produce before each power loss"),
    "transfers": (int, "bank: number of transfers"),
    "idle": (int, "floods: connections that authenticate and then stay idle"),
    "slow": (int, "floods: connections that send a handshake at one byte per second"),
    "unread": (int, "floods: connections that send fetches but never read"),
    "addresses": (int, "floods: number of source IP addresses"),
    "gb": (float, "TLS cost: GB to write and read per round and listener"),
    "topics": (int, "console cost: number of topics, and of groups"),
    "nodes": (int, "console cost: number of nodes"),
    "activities": (str, "soak: run only these activities, separated by commas"),
    "memory": (int, "soak: memory limit of each Chronik node, in MiB"),
    "kafka": (str, "soak: `run` Kafka's day first (default), run `only` that, `skip` it, or reuse this result file"),
    "tries": (int, "authentication timing: attempts per case and mechanism"),
}
"""The options that the `option` fixture reads. Each test has its own defaults."""


def pytest_addoption(parser: pytest.Parser) -> None:
    add = parser.getgroup("chronik").addoption
    add("--broker", default=os.environ.get("CHRONIK_BIN"), help="the chronik binary [default: $CHRONIK_BIN]")
    add("--target-dir", default=f"{TARGET_DIR}", help="directory for builds, data and logs [default: Cargo's]")
    add("--seed", default="1", help="the seed of all random choices, or `random` [default: 1]")
    add("--set", action="append", default=[], metavar="KEY=VALUE", help="override a broker setting")
    add("--secure", action="store_true", help="chaos, apps, measurements: secure the nodes with `chronik secure init`")
    add("--apache", action="store_true", help="apps, failover: run against Apache Kafka, for comparison")
    for name, (kind, description) in PARAMETERS.items():
        add(f"--{name}", type=kind, help=description)


def pytest_configure(config: pytest.Config) -> None:
    seed = getattr(config, "workerinput", {}).get("seed", config.option.seed)
    config.option.seed = random.SystemRandom().randrange(1 << 32) if seed == "random" else int(seed)
    # Handle SIGTERM like Ctrl-C, so that the fixtures stop their processes and unmount their disks.
    signal.signal(signal.SIGTERM, signal.default_int_handler)


@pytest.hookimpl(optionalhook=True)
def pytest_configure_node(node: Any) -> None:
    """Passes the seed to a pytest-xdist worker."""
    node.workerinput["seed"] = node.config.option.seed


def pytest_report_header(config: pytest.Config) -> str:
    return f"seed: {config.option.seed}, broker: {config.option.broker}"
