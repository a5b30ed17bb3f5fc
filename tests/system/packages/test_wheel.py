"""Tests the Python wheel in a new virtual environment."""

import shutil
import sys
import sysconfig
from pathlib import Path

from system.harness.process import run
from system.packages.release import Release
from system.packages.sandbox import Sandbox


def test_plugin_passes_the_documented_test_and_its_own_checks(release: Release, sandbox: Sandbox) -> None:
    venv = sandbox.work / "venv"
    run(sys.executable, "-m", "venv", "--without-pip", venv)
    # The sandbox has no network, so pip, pytest and the Kafka client come from the environment that runs this test.
    (site_packages,) = venv.glob("lib/*/site-packages")
    (site_packages / "tools.pth").write_text(sysconfig.get_path("purelib"))
    sandbox.environment["PATH"] += f":{venv / 'bin'}"

    install, run_test = release.instructions("Python wheel")
    (documented_test,) = release.instructions("Python wheel", "python")
    (sandbox.work / "test_greetings.py").write_text(documented_test)
    (sandbox.work / "pytest.ini").touch()
    shutil.copy(Path(__file__).with_name("plugin_checks.py"), sandbox.work)

    # The variable makes pip accept the wheel of an emulated architecture.
    assert "1 passed" in sandbox.run(f"_PYTHON_HOST_PLATFORM=linux-{release.arch} {install}", run_test)
    # The plugin must also find its binary if the virtual environment is not activated.
    sandbox.run(f"PATH={sandbox.path} venv/bin/python -m pytest --tb=short plugin_checks.py")
