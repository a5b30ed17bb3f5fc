"""Checks whom the API serves under each configuration, and its limits on abusive clients."""

import contextlib
import http.client
import re
import socket
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from system.api import reference
from system.api.client import Api, path
from system.harness.cluster import Cluster, http_request
from system.harness.network import HOST
from system.harness.process import wait_until
from system.harness.usage import resident_mib
from system.security.credentials import Certificate

PLAIN_USERS = {
    "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT",
    "sasl.enabled.mechanisms": "PLAIN",
    "sasl.jaas.config": 'org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="secret";',
    "connection.failed.authentication.delay.ms": 0,
}


def start_node(start_cluster, settings: dict) -> Api:
    """Starts a node without connecting to its Kafka listener."""
    cluster = start_cluster(settings=settings, start=False)
    cluster.start()
    return Api(cluster[1].http)


def assert_refused(api: Api, reason: str) -> None:
    for request in (("GET", "/session"), ("GET", "/topics"), ("POST", "/topics", {"name": "refused"})):
        response = api.send(*request)
        assert response.status == 403 and reason in response.body["message"]


def test_other_websites_cannot_use_an_open_cluster(api: Api):
    foreign = [{"Origin": origin} for origin in ("https://evil.example", "null", f"http://{HOST}:1")]
    foreign += [{"Sec-Fetch-Site": "cross-site"}, {"Sec-Fetch-Site": "same-site"}]
    # With DNS rebinding, the origin matches the host.
    foreign += [{"Host": "evil.example:9644", "Origin": "http://evil.example:9644", "Sec-Fetch-Site": "same-origin"}]
    for headers in foreign:
        for request in (("GET", "/topics"), ("POST", "/topics", {"name": "forged"}), ("OPTIONS", "/topics")):
            response = api.with_headers(headers).send(*request)
            assert response.status == 403 and "Access-Control-Allow-Origin" not in response.headers, headers
    own = api.with_headers({"Origin": f"http://{api.address}", "Sec-Fetch-Site": "same-origin"})
    own.call("POST", "/topics", {"name": "forged"})
    returned = own.send("GET", "/topics").headers
    assert (returned["X-Content-Type-Options"], returned["Cache-Control"]) == ("nosniff", "no-store")
    assert "default-src 'none'" in returned["Content-Security-Policy"]


def test_secured_cluster_needs_a_login_on_a_plain_http_port(start_cluster):
    cluster = start_cluster(nodes=2, secure=True)
    api = Api(cluster[2].http)
    assert api.error("GET", "/topics") == api.error("POST", "/topics", {"name": "t"}) == (401, "UNAUTHORIZED")
    admin = api.log_in({"user": cluster.secure.user, "password": cluster.secure.password})
    admin.call("POST", "/topics", {"name": "t", "partitions": 2, "replication_factor": 2})
    assert [each["offset"] for each in admin.produce("t", {"partition": 0}, {"partition": 1})] == ["0", "0"]


def test_api_is_refused_if_it_is_disabled_or_clients_need_certificates(start_cluster, work):
    assert_refused(start_node(start_cluster, {"http.api.enable": "false"}), "http.api.enable=false")
    ca = Certificate("authority")
    (work / "ca.pem").write_bytes(ca.pem)
    mutual_tls = {"listener.security.protocol.map": "PLAINTEXT:SSL", "ssl.client.auth": "required"}
    for store, file in (
        ("keystore", Certificate("node", ca).login(work)["certificate"]),
        ("truststore", work / "ca.pem"),
    ):
        mutual_tls |= {f"ssl.{store}.type": "PEM", f"ssl.{store}.location": file}
    assert_refused(start_node(start_cluster, mutual_tls), "http.security.listener.name")


@pytest.mark.parametrize("endpoint", ["header", "login"])
def test_password_guessing_on_open_connections_is_rate_limited(start_cluster, endpoint: str):
    api = start_node(start_cluster, PLAIN_USERS)
    attacker = replace(api, source_ip="127.0.0.7")

    def status(connection: http.client.HTTPConnection, password: str) -> int:
        login = {"user": "alice", "password": password}
        if endpoint == "login":
            return attacker.send_on(connection, "POST", "/session", login).status
        return attacker.with_login(login).send_on(connection, "GET", "/topics").status

    def is_delayed() -> bool:
        metrics = http_request(http.client.HTTPConnection(api.address), "GET", "/metrics")[1]
        return bool(re.search(rb"\nchronik_delayed_authentications_total [1-9]", metrics))

    def guess(_: int) -> None:
        with attacker.connect() as connection:
            assert status(connection, "secret") == 200
            wait_until(
                "guesses wait",
                lambda: {status(connection, "wrong") for _ in range(20)} == {401} and is_delayed(),
                interval_s=0,
            )
            assert status(connection, "secret") == 200

    # On a busy machine, one connection does not reach the limit of 100 guesses per second.
    with ThreadPoolExecutor(16) as pool:
        list(pool.map(guess, range(16)))
    api.with_login({"user": "alice", "password": "secret"}).get("topics")


def test_caller_has_at_most_64_tails(cluster: Cluster, api: Api):
    reference.create_topic(cluster, "quiet")
    caller, target = replace(api, source_ip="127.0.0.7"), path("topics", "quiet", "tail")
    with contextlib.ExitStack() as cleanup:
        for _ in range(64):
            cleanup.enter_context(caller.tail("quiet"))
        assert caller.error("GET", target) == (429, "TOO_MANY_REQUESTS")
        caller.get("topics")
        with api.stream(target) as other:
            other.next("heartbeat")
    wait_until("the closed streams are released", lambda: can_open_stream(caller))


def can_open_stream(api: Api) -> bool:
    with api.connect() as connection:
        connection.request("GET", "/api/v1/topics/quiet/tail")
        with connection.getresponse() as response:
            return response.status == 200


def test_stalled_tail_is_disconnected_and_does_not_delay_another(start_cluster):
    cluster: Cluster = start_cluster()
    api = Api(cluster[1].http)
    reference.create_topic(cluster, "fast")
    reference.create_topic(cluster, "quiet")
    with contextlib.ExitStack() as cleanup:
        # The other streams make the limit show whether the stalled one is still open.
        idle = [cleanup.enter_context(api.tail("quiet")) for _ in range(62)]
        stalled, reader = (cleanup.enter_context(api.tail("fast")) for _ in range(2))
        with socket.fromfd(stalled.response.fileno(), socket.AF_INET, socket.SOCK_STREAM) as duplicate:
            duplicate.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        before = resident_mib(cluster[1].pid)
        for offset in range(16):
            api.produce("fast", {"value": "v" * 900_000})
            assert [record["offset"] for record in reader.next("records")["records"]] == [f"{offset}"]
        assert not can_open_stream(api) and resident_mib(cluster[1].pid) - before < 200
        wait_until("the stalled stream is closed", lambda: can_open_stream(api), interval_s=0.25)
        # The node releases the stream before it counts the timeout.
        assert wait_until("the timeout is counted", lambda: cluster[1].limit_hits("http_progress")) == 1
        api.produce("fast", {"value": "last"})
        assert reader.next("records")["records"][0]["value"]["data"] == "last"
        idle[0].next("heartbeat")
