"""Checks which OAUTHBEARER tokens (JWTs) the nodes accept."""

import hmac
import time

from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from assertions import expect
from provider import AUDIENCE, ISSUER, Key
from fixture import Fixture

ALGORITHMS = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA")


def run(fixture: Fixture) -> None:
    cluster, provider = fixture.cluster, fixture.cluster.provider

    def expect_accepted(jwt: str, is_accepted: bool) -> None:
        expect("accepted by each node", [node.accepts(provider.login(jwt)) for node in cluster], [is_accepted] * 3)

    def rotation() -> None:
        keys = [Key(algorithm) for algorithm in ALGORITHMS]
        provider.published += keys
        for key in keys:
            cluster.wait_until_accepted(provider.login(key.jwt("alice")))
        old = provider.key.jwt("alice")
        expect_accepted(old, True)
        provider.key, provider.published = keys[0], keys[:1]
        cluster.wait_until_rejected(provider.login(old))
        expect_accepted(provider.key.jwt("alice"), True)

    fixture.check(
        "a JWT with several audiences is accepted",
        lambda: expect_accepted(provider.key.jwt("alice", aud=["other", AUDIENCE]), True),
    )
    for name, jwt in invalid_jwts(provider.key).items():
        fixture.check(f"a JWT is rejected: {name}", lambda: expect_accepted(jwt, False))
    fixture.check(
        f"key rotation: new keys are accepted ({', '.join(ALGORITHMS)}), and the old one is rejected", rotation
    )


def invalid_jwts(key: Key) -> dict:
    now, untrusted_key = int(time.time()), Key()

    def hmac_with_public_key(encoding: Encoding, form: PublicFormat) -> str:
        public = key.public.public_bytes(encoding, form)
        return key.jwt("alice", {"alg": "HS256"}, lambda text: hmac.digest(public, text, "sha256"))

    return {
        "wrong issuer": key.jwt("alice", iss=f"{ISSUER}.org"),
        "no issuer": key.jwt("alice", iss=None),
        "wrong audience": key.jwt("alice", aud=f"{AUDIENCE}-other"),
        "no audience": key.jwt("alice", aud=None),
        "no subject": key.jwt(None),
        "expired": key.jwt("alice", exp=now - 5),
        "no expiration time": key.jwt("alice", exp=None),
        "not valid yet": key.jwt("alice", nbf=now + 3600),
        "signed with another key": key.jwt("alice", sign=untrusted_key.sign),
        "signed with a key embedded in its header": untrusted_key.jwt("alice", {"jwk": untrusted_key.jwk}),
        "copied signature": f"{key.jwt('admin').rpartition('.')[0]}.{key.jwt('alice').split('.')[2]}",
        "no signature": key.jwt("alice", sign=lambda _: b""),
        "algorithm none": key.jwt("alice", {"alg": "none"}, lambda _: b""),
        "HS256 with the public key as PEM": hmac_with_public_key(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo),
        "HS256 with the public key as DER": hmac_with_public_key(Encoding.DER, PublicFormat.PKCS1),
    }
