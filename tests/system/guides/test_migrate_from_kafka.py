"""Follows the migration guide with MirrorMaker. A standalone broker stands in for Kafka, which `system/apps` uses."""

import shlex

import pytest

from system.harness.process import java_command

MIRROR_MAKER = "org.apache.kafka.connect.mirror.MirrorMaker"


@pytest.fixture
def mirror_maker(terminal, programs):
    java = shlex.join(java_command(programs.jars("apps")))
    terminal.add_command("connect-mirror-maker.sh", f'exec {java} {MIRROR_MAKER} "$@"')
    (terminal.home / "bin").symlink_to(terminal.path)


def test_guide(guide, mirror_maker, hosts):
    terminal = guide.terminal
    terminal.start("chronik start --http 127.0.0.1:0")
    terminal.start("chronik up --port 19092")
    terminal.run("chronik ready --wait 60s; chronik topic create orders -p 3")
    terminal.run("for partition in 0 1 2; do seq 100 | chronik produce orders -p $partition; done")
    terminal.run("chronik consume orders -g billing --from beginning -e")
    terminal.wait_for("chronik node list -b localhost:19092 | grep -c voter | grep 3")

    (terminal.home / "mirror.properties").write_text(guide.block("clusters ="))
    mirror = guide.start("connect-mirror-maker.sh")
    terminal.wait_for("chronik group lag billing | grep -E 'orders +3 +0 '")
    guide.run_until("chronik topic delete")
    mirror.stop()
    assert len(terminal.run("chronik consume orders -e").split()) == 300
