"""A credential that is no longer good ends what was opened with it, on every node, and nothing else.

Each case yields a login, and then, once that is in use, the time at which it ends.
"""

import time

from credentials import Certificate, secret
from judging import until
from provider import Key
from scene import ClientError, Load, Scene, side_by_side
from secured_nodes import WAYS, Cluster

LIFE_S = 20
"""Of what expires: enough for a slow machine to log in with it."""
EARLY_S = 5
"""Just before its token expires franz-go logs in again for each request, which a node refuses, as Apache Kafka does."""


def a_user_is_deleted(cluster: Cluster):
    cluster.open_to("deleted")
    yield cluster.set_password("deleted", "SCRAM-SHA-512", secret("a deleted password"))
    asked = time.time()
    cluster.delete_password("deleted", "SCRAM-SHA-512")
    yield asked


def a_user_gets_another_password(cluster: Cluster):
    cluster.open_to("changed")
    yield cluster.set_password("changed", "SCRAM-SHA-256", secret("an old password"))
    asked = time.time()
    cluster.set_password("changed", "SCRAM-SHA-256", secret("a new password"))
    yield asked


def a_delegation_token_expires(cluster: Cluster):
    yield from cluster[1].session(cluster.login("PLAIN")).create_token(LIFE_S * 1000)


def a_delegation_token_is_ended_by_its_owner(cluster: Cluster):
    login = cluster.login("delegation token")
    yield login
    asked = time.time()
    cluster[2].session(cluster.login("PLAIN")).expire_token(login)
    yield asked


def a_jwt_expires(cluster: Cluster):
    end = int(time.time()) + LIFE_S
    yield cluster.provider.login(cluster.provider.key.jwt("alice", exp=end))
    yield end


def the_key_of_a_jwt_is_withdrawn(cluster: Cluster):
    key = Key("ES256")
    cluster.provider.published.append(key)
    yield cluster.provider.login(key.jwt("alice"))
    cluster.provider.published.remove(key)
    yield time.time()


def a_certificate_expires(cluster: Cluster):
    end = int(time.time()) + LIFE_S
    yield Certificate("alice", cluster.authority, end).login(cluster.work)
    yield end


def a_certificate_is_revoked(cluster: Cluster):
    certificate = Certificate("alice", cluster.authority)
    yield certificate.login(cluster.work)
    cluster.change_truststore(add=cluster.authority.revocation_of(certificate))
    yield time.time()


def an_authority_leaves_the_truststore(cluster: Cluster):
    authority = Certificate("another authority")
    cluster.change_truststore(add=authority.pem)
    yield Certificate("alice", authority).login(cluster.work)
    cluster.change_truststore(remove=authority.pem)
    yield time.time()


CASES = (
    a_user_is_deleted,
    a_user_gets_another_password,
    a_delegation_token_expires,
    a_delegation_token_is_ended_by_its_owner,
    a_jwt_expires,
    the_key_of_a_jwt_is_withdrawn,
    a_certificate_expires,
    a_certificate_is_revoked,
    an_authority_leaves_the_truststore,
)


def run(scene: Scene) -> None:
    others = [node.session(login) for login in map(scene.cluster.login, WAYS) for node in scene.cluster]

    def check(case) -> None:
        scene.check(f"sessions end when {case.__name__.replace('_', ' ')}", lambda: ends(scene, case(scene.cluster)))

    side_by_side(check, CASES)
    scene.check("sessions with other credentials go on", lambda: [session.use() for session in others])


def ends(scene: Scene, case) -> str:
    cluster = scene.cluster
    topic = cluster.topic(partitions=3)
    with scene.client("franz-go") as client:
        login = cluster.admitted(next(case))
        idle = [node.session(login) for node in cluster]
        load = Load(client, login, topic)
        assert not any(session.is_closed() for session in idle), "a session has ended before its credential"
        end = next(case)

        def idle_are_closed() -> bool:
            closed = [session.is_closed() for session in idle]
            assert time.time() >= end or not any(closed), "a session has ended before its credential"
            return all(closed)

        def busy_is_stopped() -> bool:
            try:
                load.round()
            except ClientError:
                return True
            return False

        def seconds_until(condition) -> float:
            until(condition.__name__.replace("_", " "), condition)
            return time.time() - end

        idle_s, busy_s = side_by_side(seconds_until, (idle_are_closed, busy_is_stopped))
    assert busy_s >= -EARLY_S, f"a client was stopped {-busy_s:.1f} s before its credential ended"
    assert not any(node.admits(login) for node in cluster), "the credential opens a new session"
    return f"idle after {idle_s:.1f} s, at work after {busy_s:.1f} s"
