"""Follows the guide that secures a cluster."""

from system.guides.hosts import NAMES
from system.harness.process import wait_until


def test_guide(guide, hosts):
    workstation = guide.terminal
    local = guide.start("chronik up --secure")
    workstation.wait_for("chronik cluster status --profile chronik-cluster/secure/admin.properties")
    local.stop()

    guide.run("secure token --host a")
    start = guide.take("--join -").script
    for number in (1, 2, 3):
        hosts[number].start(f"{start} <<< {workstation.run(f'chronik secure token --host {NAMES[number]}')}")
    hosts.wait_until_ready(1, 2, 3)
    hosts[4].start(f"{start} <<< {guide.run('secure token --host d')}")
    hosts.wait_until_ready(4)
    guide.run("scp secure/a/keystore.pem")
    wait_until("node a has reloaded its certificate", lambda: hosts.node(1).log_lines("reloaded the TLS keystore"))
    hosts.stop(1, 2, 3, 4)

    # The rest of the guide secures an existing broker.
    workstation.run("rm -r secure")
    hosts[1].run("rm -r chronik-data")
    hosts[1].start("chronik start")
    hosts.wait_until_ready(1)
    hosts[1].run("echo hello | chronik produce greetings")
    hosts.stop(1)
    guide.run_until("--config chronik-a/server.properties")
    with (hosts[1].home / "chronik-a/server.properties").open("a") as file:
        file.write(guide.block("http.security.listener.name"))
    guide.start("--config chronik-a/server.properties", hosts[1])
    workstation.wait_for("chronik consume greetings -e | grep hello")
    guide.run("curl", replace={"-u prometheus": "-u prometheus:a-long-password"})
