"""Tests the Debian package."""

import filecmp
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from system.harness.process import run, wait_until
from system.harness.programs import require
from system.packages import systemd
from system.packages.release import Release
from system.packages.sandbox import WAIT_UNTIL_READY

CONFIG = "/etc/chronik/server.properties"
MAX_EXPOSURE = 20
"""The limit for `systemd-analyze security`, on its scale from 0 (fully sandboxed) to 100."""


@pytest.fixture
def machine(release: Release, work: Path) -> Iterator[systemd.Machine]:
    if not release.is_native:
        pytest.skip(f"dpkg cannot install a package for {release.arch} on this machine")
    with systemd.boot(work, release.directory) as machine:
        yield machine


def test_lintian_reports_no_error_or_warning(release: Release) -> None:
    require("lintian")
    command = ["lintian", "--no-cfg", "--no-override", "--fail-on", "error,warning", f"{release.deb}"]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr


def test_package_has_the_released_binary_and_a_hardened_unit(release: Release, work: Path) -> None:
    require("systemd-analyze")
    run("dpkg-deb", "--extract", release.deb, work)
    run("tar", "-xf", release.tarball, "-C", work)
    assert filecmp.cmp(work / "usr/bin/chronik", work / f"chronik-{release.version}/bin/chronik", shallow=False)
    unit = work / "usr/lib/systemd/system/chronik.service"
    run("systemd-analyze", "security", "--offline=true", f"--threshold={MAX_EXPOSURE}", unit)


def test_service_is_installed_upgraded_and_purged_without_losing_data(
    release: Release, machine: systemd.Machine
) -> None:
    def show(name: str) -> str:
        return machine.run(f"systemctl show --value --property {name} chronik").strip()

    def assert_record_is_kept() -> None:
        assert machine.run(f"{WAIT_UNTIL_READY} chronik consume greetings -e") == "hello\n"

    install, round_trip = (command.removeprefix("sudo ") for command in release.instructions("Debian package"))
    machine.run(install)
    assert machine.run(round_trip).endswith("\nhello\n")
    assert machine.run("systemd-analyze verify --man=no --recursive-errors=no chronik.service 2>&1") == ""
    assert machine.run("dpkg --verify chronik") == ""
    assert show("UnitFileState") == "enabled"
    pid = show("MainPID")
    owners = machine.run(f"stat --format '%U:%G %a' /proc/{pid} /var/lib/chronik {CONFIG}")
    assert owners.splitlines() == ["chronik:chronik 555", "chronik:chronik 750", "root:chronik 640"]

    # dpkg treats the installation of the same version as an upgrade.
    machine.run(f"echo num.partitions=2 >> {CONFIG}")
    assert "was not restarted" in machine.run(f"dpkg --install {release.deb.name}")
    assert show("MainPID") == pid
    assert machine.run(f"tail -1 {CONFIG}") == "num.partitions=2\n"

    machine.run(f"kill -KILL {pid}")
    wait_until("systemd restarts the killed broker", lambda: show("MainPID") not in (pid, "0"), interval_s=0.2)
    assert_record_is_kept()

    pid = show("MainPID")
    machine.run(f"dpkg --remove chronik; test ! -e /proc/{pid}; test -e {CONFIG}")
    assert "/var/lib/chronik" in machine.run("dpkg --purge chronik")
    assert machine.run("find /etc/systemd -name 'chronik*'; test ! -e /etc/chronik") == ""
    machine.run(f"dpkg --install {release.deb.name}")
    assert_record_is_kept()

    machine.run("systemctl stop chronik")
    assert (show("Result"), show("ExecMainStatus")) == ("success", "0")
    assert "was not started" in machine.run(f"dpkg --install {release.deb.name}")
    assert show("ActiveState") == "inactive"
    # With an invalid setting, the service stays down instead of restarting forever.
    machine.run(f"echo num.partitions=many >> {CONFIG}; systemctl start chronik")
    wait_until("the service has failed", lambda: show("ActiveState") == "failed", interval_s=0.2)
    assert (show("ExecMainStatus"), show("NRestarts")) == ("78", "0")
