"""Follows the authentication guide."""

from system.harness.programs import require

ADD_ALICE = """
echo a-long-password | chronik user add alice
chronik acl add read --topic orders --allow alice
chronik acl add write --topic orders --allow alice
chronik acl add read --group orders- --prefixed --allow alice
"""


def test_guide(guide, kafka_tools, hosts):
    require("openssl")
    hosts.start_secured_cluster("--set", "delegation.token.secret.key=a-long-random-value")
    guide.terminal.run(f"chronik topic create orders; {ADD_ALICE}")
    guide.run("chronik acl remove")
    guide.terminal.run(ADD_ALICE)

    (guide.terminal.home / "alice.properties").write_text(guide.block('username="alice"'))
    guide.run("kafka-console-consumer.sh", replace={"--from-beginning": "--from-beginning --max-messages 1"})
    assert guide.run("KafkaConsumer").split() == ["b'hello'", "b'one'"]

    guide.run("openssl req", hosts[4])
    guide.start("chronik start", hosts[4])
    hosts.wait_until_ready(4)
    guide.run("client.properties", hosts[4])
    assert "User:alice" in guide.run("kafka-delegation-tokens.sh")
