"""Follows the tutorial."""

import re

from system.harness.programs import require


def test_guide(guide, hosts):
    require("kcat")
    broker = guide.start("cargo run --release", replace={"cargo run --release": "chronik"})
    guide.run("/readyz", retry=True)
    guide.run("chronik config show")
    broker.stop()

    cluster = guide.start("chronik up")
    (pid,) = re.findall(r"node 1 .* pid (\d+)", cluster.stdout.read_text())
    guide.run("kill -9", replace={"8931": pid})
    guide.run("chronik topic describe", retry=True)
    assert guide.run("chronik consume") == "hello\n"
    cluster.stop()
