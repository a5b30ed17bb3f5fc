"""Follows the guide to the web console. The tests in `system/console` cover the steps in the browser."""


def test_viewer_can_read_records_but_change_nothing(guide, hosts):
    hosts.start_secured_cluster()
    guide.terminal.run("echo hello | chronik produce orders")
    guide.run_to_end()

    curl = "curl --silent --user viewer:a-long-password http://127.0.0.1:9644/api/v1/topics/orders"
    hosts[1].wait_for(f"{curl}/records | grep hello")
    assert "TOPIC_AUTHORIZATION_FAILED" in hosts[1].run(f"{curl} --request DELETE")
