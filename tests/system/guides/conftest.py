"""The fixtures with which a test follows a guide."""

import contextlib
import os
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest

from system.guides import page
from system.guides.runner import Guide, Terminal
from system.harness.network import Bridge
from system.harness.process import Unsupported

HOST_NAMES = dict(enumerate("abcd", start=1))


@pytest.hookimpl(wrapper=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> Generator[None, object, object]:
    """Runs the rest of the guide after the test's body, so that a test cannot leave out a command."""
    result = yield
    if isinstance(guide := pyfuncitem.funcargs.get("guide"), Guide):
        guide.run_to_end()
    return result


@pytest.fixture
def path(binary: Path, work: Path) -> Path:
    """The directory that comes first in the PATH of every terminal."""
    (work / "bin").mkdir()
    (work / "bin/chronik").symlink_to(binary)
    return work / "bin"


@pytest.fixture
def guide(request: pytest.FixtureRequest, work: Path, path: Path) -> Iterator[Guide]:
    """The guide that the test module is named after."""
    with contextlib.ExitStack() as cleanup:
        yield Guide(page.guides()[request.path.stem], Terminal(work / "workstation", path, cleanup))


@pytest.fixture
def hosts(guide: Guide, work: Path, path: Path) -> Iterator[dict[int, Terminal]]:
    """Terminals on the hosts 1 to 4, which have the addresses 10.0.0.1 to 10.0.0.4 and the names `a` to `d`.

    Each host has its own `/data` and `/backup`. The guide's terminal moves to the same network, so all ports are free.
    """
    names = work / "hosts"
    names.write_text("127.0.0.1 localhost\n" + "".join(f"10.0.0.{n} {name}\n" for n, name in HOST_NAMES.items()))

    def launcher(namespace: int, name: str) -> list[str]:
        script = f'mount --bind {names} /etc/hosts; echo {name} >/proc/sys/kernel/hostname; exec "$@"'
        enter = ["nsenter", f"--net=/proc/{os.getpid()}/fd/{namespace}", "unshare", "--mount", "--uts"]
        return [*enter, "sh", "-ec", script, "sh"]

    with contextlib.ExitStack() as cleanup:
        try:
            bridge = cleanup.enter_context(Bridge(HOST_NAMES))
        except Unsupported as reason:
            pytest.skip(f"{reason}")
        guide.terminal.launcher = launcher(bridge.client_namespace, "localhost")
        terminals = {
            number: Terminal(work / name, path, cleanup, launcher(bridge.namespaces[number], name))
            for number, name in HOST_NAMES.items()
        }
        for terminal in (guide.terminal, *terminals.values()):
            terminal.replacements[r"(?<=[ =])/(data|backup)\b"] = rf"{terminal.home}/\1"
            (terminal.home / "backup").mkdir()
        yield terminals
