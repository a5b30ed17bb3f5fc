"""Follows the operations guide."""

NO_REASSIGNMENT = 'chronik topic describe | awk \'/^ +[0-9]/ && ($7 != "-" || $8 != "-") { exit 1 }\''


def test_guide(guide, kafka_tools, hosts):
    hosts.start_cluster()
    guide.terminal.run("chronik topic create orders -p 3; seq 3000 | chronik produce orders")
    guide.run("chronik cluster status", retry=True)
    guide.run("safe-to-stop")
    hosts.stop(1)
    hosts.start(1)
    guide.run("/readyz", hosts[1])

    guide.run("--keep-replicas")
    hosts.stop(3)
    hosts.start(3)
    guide.terminal.wait_for("chronik node list | grep drained")

    guide.start("--listen 10.0.0.4", hosts[4])
    guide.run("chronik node list", retry=True)
    guide.run_until("--replication-factor 3")
    guide.terminal.wait_for(NO_REASSIGNMENT)
    (guide.terminal.home / "plan.json").write_text(guide.block('"partitions"'))
    guide.run("--verify", retry=True)

    guide.run("chronik node list", retry=True)
    hosts.stop(3)
