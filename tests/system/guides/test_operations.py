"""Follows the operations guide."""

NO_REASSIGNMENT = 'chronik topic describe | awk \'/^ +[0-9]/ && ($7 != "-" || $8 != "-") { exit 1 }\''


def test_guide(guide, hosts):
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
    guide.terminal.run("chronik partition reassign orders:0 --replicas 1,2,3 --wait 1m")
    # The throttle keeps the reassignment in progress, because the partition needs several fetches.
    guide.terminal.run("seq -f %01000.0f 5000 | chronik produce orders -p 0")
    guide.run("partition reassign orders:0", replace={"2,3,4": "2,3,4 --throttle 1000"})

    guide.run("chronik node list", retry=True)
    hosts.stop(3)
    guide.run("chronik node remove")

    hosts.erase(3)
    hosts.start(3)
    hosts.wait_until_ready(3)
    guide.terminal.run("chronik partition reassign orders:0 --replicas 1,2,3 --wait 1m")
    hosts.node(3).kill()
    guide.terminal.wait_for("chronik node list | grep fenced")
