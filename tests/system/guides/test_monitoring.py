"""Follows the monitoring guide."""

from system.harness.process import wait_until
from system.harness.programs import require

ALL_NODES_ARE_UP = """
curl --silent --get --data-urlencode 'query=sum(up{job="chronik"})' http://localhost:9090/api/v1/query | grep '"3"'
"""


def test_guide(guide, hosts):
    require("prometheus")
    guide.terminal.start("chronik up")
    guide.terminal.wait_for("curl --fail --silent http://127.0.0.1:{9644,9645,9646}/readyz | grep -c ready | grep 3")
    # The reader edits the example configuration, so the link to the repository is replaced with a copy.
    guide.terminal.run("mv deploy original; cp -rH original deploy")
    config = guide.terminal.home / "deploy/prometheus/prometheus.yml"
    config.write_text(config.read_text().split("scrape_configs:")[0] + guide.block("scrape_configs:"))
    guide.start("prometheus --config.file")
    guide.terminal.wait_for(ALL_NODES_ARE_UP)
    # The wire tests cover the rows for stuck members, which take too long to appear.
    guide.terminal.run("echo first | chronik produce orders; chronik consume orders -g billing --from beginning -e")
    watch = guide.terminal.start(guide.take("--watch").script)
    wait_until("the group is listed", lambda: "billing" in watch.stdout.read_text(), check=watch.assert_running)
    guide.start("CHRONIK_LOG=", hosts[1])
    hosts.wait_until_ready(1)
