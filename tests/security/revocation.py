"""Checks that expiring or revoking a credential closes its sessions on every node, and no other sessions.

Each case is a generator. It first yields a login. When resumed, it invalidates the credential if necessary and yields
the Unix time at which the credential becomes invalid.
"""

import time

from credentials import Certificate, register_secret
from assertions import wait_until
from provider import Key
from fixture import ClientError, Load, Fixture, in_parallel
from secured_nodes import AUTH_METHODS, Cluster

LIFETIME_S = 20
"""The lifetime of expiring credentials. It is long enough to authenticate on a slow machine."""
EARLY_FAILURE_MARGIN_S = 5
"""How early an active client may fail. Just before its token expires, franz-go reauthenticates for every request, which
Chronik rejects, as Apache Kafka does."""


def user_is_deleted(cluster: Cluster):
    cluster.grant_open_access("deleted")
    yield cluster.set_password("deleted", "SCRAM-SHA-512", register_secret("a deleted password"))
    requested_at = time.time()
    cluster.delete_password("deleted", "SCRAM-SHA-512")
    yield requested_at


def password_is_changed(cluster: Cluster):
    cluster.grant_open_access("changed")
    yield cluster.set_password("changed", "SCRAM-SHA-256", register_secret("an old password"))
    requested_at = time.time()
    cluster.set_password("changed", "SCRAM-SHA-256", register_secret("a new password"))
    yield requested_at


def delegation_token_expires(cluster: Cluster):
    yield from cluster[1].session(cluster.login("PLAIN")).create_token(LIFETIME_S * 1000)


def owner_expires_delegation_token(cluster: Cluster):
    login = cluster.login("delegation token")
    yield login
    requested_at = time.time()
    cluster[2].session(cluster.login("PLAIN")).expire_token(login)
    yield requested_at


def jwt_expires(cluster: Cluster):
    invalid_at = int(time.time()) + LIFETIME_S
    yield cluster.provider.login(cluster.provider.key.jwt("alice", exp=invalid_at))
    yield invalid_at


def jwt_signing_key_is_removed(cluster: Cluster):
    key = Key("ES256")
    cluster.provider.published.append(key)
    yield cluster.provider.login(key.jwt("alice"))
    cluster.provider.published.remove(key)
    yield time.time()


def certificate_expires(cluster: Cluster):
    invalid_at = int(time.time()) + LIFETIME_S
    yield Certificate("alice", cluster.ca, invalid_at).login(cluster.work)
    yield invalid_at


def certificate_is_revoked(cluster: Cluster):
    certificate = Certificate("alice", cluster.ca)
    yield certificate.login(cluster.work)
    cluster.change_truststore(add=cluster.ca.crl_for(certificate))
    yield time.time()


def ca_is_removed_from_truststore(cluster: Cluster):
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


def run(fixture: Fixture) -> None:
    unaffected = [node.session(login) for login in map(fixture.cluster.login, AUTH_METHODS) for node in fixture.cluster]

    def check(case) -> None:
        fixture.check(
            f"sessions are closed: {case.__name__.replace('_', ' ')}",
            lambda: check_sessions_close(fixture, case(fixture.cluster)),
        )

    in_parallel(check, CASES)
    fixture.check("sessions with other credentials stay open", lambda: [session.ping() for session in unaffected])


def check_sessions_close(fixture: Fixture, case) -> str:
    cluster = fixture.cluster
    topic = cluster.topic(partitions=3)
    with fixture.client("franz-go") as client:
        login = cluster.wait_until_accepted(next(case))
        idle = [node.session(login) for node in cluster]
        load = Load(client, login, topic)
        assert not any(session.is_closed() for session in idle), "a session was closed while its credential was valid"
        invalid_at = next(case)

        def idle_sessions_are_closed() -> bool:
            closed = [session.is_closed() for session in idle]
            assert time.time() >= invalid_at or not any(closed), "a session was closed while its credential was valid"
            return all(closed)

        def active_client_fails() -> bool:
            try:
                load.round()
            except ClientError:
                return True
            return False

        def seconds_until(condition) -> float:
            wait_until(condition.__name__.replace("_", " "), condition)
            return time.time() - invalid_at

        idle_s, busy_s = in_parallel(seconds_until, (idle_sessions_are_closed, active_client_fails))
    assert busy_s >= -EARLY_FAILURE_MARGIN_S, (
        f"the active client failed {-busy_s:.1f} s before its credential became invalid"
    )
    assert not any(node.accepts(login) for node in cluster), "a node still accepts the invalid credential"
    return f"idle sessions closed after {idle_s:.1f} s, the active client failed after {busy_s:.1f} s"
