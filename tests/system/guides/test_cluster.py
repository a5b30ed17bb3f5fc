"""Follows the guide that sets up a cluster."""


def test_guide(guide, hosts):
    local = guide.start("chronik up")
    guide.terminal.wait_for("chronik node list | grep -c voter | grep 3")
    local.stop()

    start = guide.take("--listen 10.0.0.1:9092").script
    for number in (1, 2, 3):
        hosts[number].start(start.replace("--listen 10.0.0.1", f"--listen 10.0.0.{number}"))
    hosts.wait_until_ready(1, 2, 3)
    guide.run_until("--listen 0.0.0.0")
    hosts.stop(1)
    guide.start("--listen 0.0.0.0", hosts[1])
    hosts.wait_until_ready(1)
    guide.terminal.run("chronik doctor")

    hosts.stop(1, 2, 3)
    hosts.erase(1, 2, 3)
    hosts[1].start("chronik start --data-dir /data --listen 10.0.0.1:9092 --insecure")
    hosts.wait_until_ready(1)
    guide.terminal.run("chronik topic create greetings orders")
    join = guide.take("--listen 10.0.0.2:9092").script
    for number in (2, 3):
        hosts[number].start(join.replace("10.0.0.2", f"10.0.0.{number}"))
    hosts.wait_until_ready(2, 3)
    guide.run("--replication-factor 3")
    guide.terminal.wait_for("chronik partition reassignments --wait 1s && chronik cluster status")
