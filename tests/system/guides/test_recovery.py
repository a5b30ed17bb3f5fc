"""Causes the failures of the recovery guide, and follows its procedures."""

import re


def test_guide(guide, hosts):
    def wait_until_healthy() -> None:
        guide.terminal.wait_for("chronik cluster status")

    hosts.start_cluster()
    guide.terminal.run("chronik topic create orders -p 3; seq 1000 | chronik produce orders -p 0")
    guide.terminal.run("chronik consume orders -g billing --from beginning -e")

    hosts.stop(3)
    hosts.erase(3)
    guide.start("--node-id 3", hosts[3])
    wait_until_healthy()

    guide.run("chronik group reset")
    hosts.stop(3)
    guide.run("mv /data/orders-0", hosts[3])
    hosts.start(3)
    wait_until_healthy()

    guide.run("chronik topic trim")
    # Node 3 is the last in-sync replica when it fails. With the default minimum, node 2 would remain eligible.
    guide.terminal.run("chronik config set --topic orders min.insync.replicas=1")
    hosts.stop(1)
    hosts.stop(2)
    hosts.node(3).kill()
    hosts.start(1, 2)
    guide.terminal.wait_for("chronik topic describe orders | grep -E '^ +0 +- '")
    guide.run("unclean", retry=True)
    hosts.start(3)
    wait_until_healthy()

    hosts.stop(3)
    (hosts[3].home / "data/quorum-members").unlink()
    guide.start("--listen 10.0.0.3", hosts[3])
    wait_until_healthy()
    hosts.stop(3)
    guide.run("mv /data/__meta-0", hosts[3])
    guide.start("--listen 10.0.0.3", hosts[3])
    wait_until_healthy()

    restore_standalone_metadata(guide, hosts)

    guide.terminal.run("chronik topic create logs -p 3 -r 1")
    for number in (2, 3):
        hosts.node(number).kill()
    hosts.erase(2, 3)
    hosts.stop(1)
    guide.run("cluster recover", hosts[1])
    guide.run("--yes", hosts[1])
    hosts.start(1)
    guide.run("chronik node list", retry=True)
    with_old_id = guide.take("--node-id 3")
    # One node with a new ID takes some of the replicas, and two nodes with the old IDs restore the others.
    hosts.erase(4)
    hosts.start(4)
    hosts.wait_until_ready(4)
    guide.run("chronik node drain", status=1)
    hosts[3].start(with_old_id.script)
    hosts.start(2)
    wait_until_healthy()
    assert guide.terminal.run("chronik consume orders -e").split() == [f"{value}" for value in range(801, 1001)]


def restore_standalone_metadata(guide, hosts):
    host, start = hosts[4], "chronik start --data-dir /data"
    host.start(start)
    hosts.wait_until_ready(4)
    host.run("echo card | chronik produce payments")
    hosts.stop(4)
    host.run("mv /data/__meta-0 /backup/")
    status, output = host.attempt(start)
    assert status == 74, output
    (setting,) = re.findall(r"--set (metadata.log.accept.end.offset=\d+)", output)
    guide.start("accept.end.offset", host, {"metadata.log.accept.end.offset=4": setting})
    hosts.wait_until_ready(4)
    guide.run("storage info", host)
    guide.run("topic restore", host)
    assert host.run("chronik consume payments -e") == "card\n"
    hosts.stop(4)
