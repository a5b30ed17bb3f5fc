"""Follows the systemd guide on one host, which is a container that boots systemd. The other nodes are processes."""

import shutil

from system.guides.hosts import NAMES
from system.harness.process import TESTS
from system.packages import systemd


def test_guide(guide, hosts, binary, work):
    host, workstation = hosts[1], guide.terminal
    shutil.copytree(TESTS.parent / "deploy/debian", host.home / "deploy/debian")
    host.replacements["sudo "] = ""
    host.environment["PATH"] = "/mnt:/usr/sbin:/usr/bin"
    with systemd.boot(work, binary.parent, hosts.bridge.namespaces[1]) as machine:
        machine.run(f"cat {hosts.hosts_file} > /etc/hosts")
        host.launcher = [*machine.runc, "exec", machine.name]
        guide.run("useradd", host)
        host.environment["PATH"] = "/usr/sbin:/usr/bin"

        guide.run("secure init")
        workstation.run("scp -r secure/a a:chronik-node")
        for number in (2, 3):
            hosts[number].start(f"chronik start --config {workstation.home}/secure/{NAMES[number]}/server.properties")
        guide.run("systemctl enable", host)
        guide.run("/readyz", host)
        hosts.wait_until_ready(2, 3)
        assert guide.run("chronik node list").count("voter") == 3
        workstation.run("echo hello | chronik produce greetings")
        assert "is ready" in guide.run("journalctl", host)

        guide.run("systemctl restart", host)
        guide.run("/srv/chronik", host)
        host.run("grep -rq hello /srv/chronik/greetings-0")
        workstation.wait_for("chronik cluster status")
