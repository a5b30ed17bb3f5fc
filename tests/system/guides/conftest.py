"""The fixtures with which a test follows a guide."""

import contextlib
import shlex
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest

from system.guides import page
from system.guides.hosts import NAMES, Hosts
from system.guides.runner import Guide
from system.harness.network import Bridge
from system.harness.process import Unsupported, java_command
from system.harness.programs import Programs, require
from system.harness.terminal import Terminal

KAFKA_TOOLS = {
    "console-consumer": "consumer.ConsoleConsumer",
    "delegation-tokens": "DelegationTokenCommand",
    "reassign-partitions": "reassign.ReassignPartitionsCommand",
}


@pytest.hookimpl(wrapper=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> Generator[None, object, object]:
    """Runs the rest of the guide after the test's body, so that a test cannot leave out a command."""
    result = yield
    if isinstance(guide := pyfuncitem.funcargs.get("guide"), Guide):
        guide.run_to_end()
    return result


@pytest.fixture
def guide(request: pytest.FixtureRequest, terminal: Terminal) -> Guide:
    """The guide that the test module is named after."""
    return Guide(page.guides()[request.path.stem], terminal)


@pytest.fixture
def hosts(terminal: Terminal, work: Path) -> Iterator[Hosts]:
    require("curl")
    with contextlib.ExitStack() as cleanup:
        try:
            bridge = cleanup.enter_context(Bridge(NAMES))
        except Unsupported as reason:
            pytest.skip(f"{reason}")
        hosts = Hosts(bridge, terminal, work, cleanup)
        yield hosts
        # If the nodes were stopped one at a time, the last one would wait for a controller.
        hosts.stop(*(number for number in NAMES if hosts[number].programs and hosts.node(number).process))


@pytest.fixture
def kafka_tools(terminal: Terminal, programs: Programs) -> None:
    """Puts Apache Kafka's own tools in the PATH. List it before `hosts`, whose network cannot download them."""
    java = java_command(programs.jars("kafka-tools"))
    for name, tool in KAFKA_TOOLS.items():
        terminal.add_command(f"kafka-{name}.sh", f'exec {shlex.join(java)} org.apache.kafka.tools.{tool} "$@"')
