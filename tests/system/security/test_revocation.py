"""Checks that expiring or revoking a credential closes its sessions on every node, and no other sessions.

Each case is a generator. It first yields a login. When resumed, it invalidates the credential if necessary and yields
the Unix time at which the credential becomes invalid.
"""

import time
from concurrent.futures import ThreadPoolExecutor

from system.harness.process import wait_until
from system.security.client import Client, ClientError, ClientTraffic, in_parallel
from system.security.cluster import AUTH_METHODS, SecuredCluster
from system.security.credentials import Certificate, register_secret
from system.security.provider import Key

LIFETIME_S = 20
"""The lifetime of expiring credentials. It is long enough to authenticate on a slow machine."""
EARLY_FAILURE_MARGIN_S = 5
"""How early an active client may fail. Just before its token expires, franz-go reauthenticates for every request, which
Chronik rejects, as Apache Kafka does."""


def user_is_deleted(cluster: SecuredCluster):
    cluster.grant_open_access("deleted")
    yield cluster.set_password("deleted", "SCRAM-SHA-512", register_secret("a deleted password"))
    requested_at = time.time()
    cluster.delete_password("deleted", "SCRAM-SHA-512")
    yield requested_at


def password_is_changed(cluster: SecuredCluster):
    cluster.grant_open_access("changed")
    yield cluster.set_password("changed", "SCRAM-SHA-256", register_secret("an old password"))
    requested_at = time.time()
    cluster.set_password("changed", "SCRAM-SHA-256", register_secret("a new password"))
    yield requested_at


def delegation_token_expires(cluster: SecuredCluster):
    yield from cluster.nodes[0].session(cluster.login("PLAIN")).create_token(LIFETIME_S * 1000)


def owner_expires_delegation_token(cluster: SecuredCluster):
    login = cluster.login("delegation token")
    yield login
    requested_at = time.time()
    cluster.nodes[1].session(cluster.login("PLAIN")).expire_token(login)
    yield requested_at


def jwt_expires(cluster: SecuredCluster):
    invalid_at = int(time.time()) + LIFETIME_S
    yield cluster.provider.login(cluster.provider.key.jwt("alice", exp=invalid_at))
    yield invalid_at


def jwt_signing_key_is_removed(cluster: SecuredCluster):
    key = Key("ES256")
    cluster.provider.published.append(key)
    yield cluster.provider.login(key.jwt("alice"))
    cluster.provider.published.remove(key)
    yield time.time()


def certificate_expires(cluster: SecuredCluster):
    invalid_at = int(time.time()) + LIFETIME_S
    yield Certificate("alice", cluster.ca, invalid_at).login(cluster.work)
    yield invalid_at


def certificate_is_revoked(cluster: SecuredCluster):
    certificate = Certificate("alice", cluster.ca)
    yield certificate.login(cluster.work)
    cluster.change_truststore(add=cluster.ca.crl_for(certificate))
    yield time.time()


def ca_is_removed_from_truststore(cluster: SecuredCluster):
    ca = Certificate("second CA")
    cluster.change_truststore(add=ca.pem)
    yield Certificate("alice", ca).login(cluster.work)
    cluster.change_truststore(remove=ca.pem)
    yield time.time()


CASES = (
    user_is_deleted,
    password_is_changed,
    delegation_token_expires,
    owner_expires_delegation_token,
    jwt_expires,
    jwt_signing_key_is_removed,
    certificate_expires,
    certificate_is_revoked,
    ca_is_removed_from_truststore,
)


def test_only_the_sessions_of_an_invalid_credential_are_closed(cluster: SecuredCluster, start_client, subtests):
    clients = [start_client("franz-go") for _ in CASES]
    unaffected = [node.session(login) for login in map(cluster.login, AUTH_METHODS) for node in cluster.nodes]
    # The cases run concurrently, because several of them wait for a credential to expire.
    with ThreadPoolExecutor(len(CASES)) as pool:
        outcomes = [pool.submit(check_sessions_close, client, case(cluster)) for client, case in zip(clients, CASES)]
    for case, outcome in zip(CASES, outcomes):
        with subtests.test(case.__name__):
            print(f"{case.__name__}: {outcome.result()}")
    for session in unaffected:
        session.ping()


def check_sessions_close(client: Client, case) -> str:
    cluster = client.cluster
    topic = cluster.topic(partitions=3)
    login = cluster.wait_until_accepted(next(case))
    idle = [node.session(login) for node in cluster.nodes]
    traffic = ClientTraffic(client, login, topic)
    assert not any(session.is_closed() for session in idle), "a session was closed while its credential was valid"
    invalid_at = next(case)

    def idle_sessions_are_closed() -> bool:
        closed = [session.is_closed() for session in idle]
        assert time.time() >= invalid_at or not any(closed), "a session was closed while its credential was valid"
        return all(closed)

    def active_client_fails() -> bool:
        try:
            traffic.round()
        except ClientError:
            return True
        return False

    def seconds_until(condition) -> float:
        wait_until(condition.__name__.replace("_", " "), condition, interval_s=0.1)
        return time.time() - invalid_at

    idle_s, busy_s = in_parallel(seconds_until, (idle_sessions_are_closed, active_client_fails))
    assert busy_s >= -EARLY_FAILURE_MARGIN_S, "the active client failed before its credential became invalid"
    assert not any(node.accepts(login) for node in cluster.nodes), "a node still accepts the invalid credential"
    return f"idle sessions closed after {idle_s:.1f} s, the active client failed after {busy_s:.1f} s"
