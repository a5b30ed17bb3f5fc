"""Which tokens of an identity provider are taken."""

import hmac
import time

from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from judging import expect
from provider import AUDIENCE, ISSUER, Key
from scene import Scene

ALGORITHMS = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA")


def run(scene: Scene) -> None:
    cluster, provider = scene.cluster, scene.cluster.provider

    def judged(jwt: str, is_taken: bool) -> None:
        expect("taken by the nodes", [node.admits(provider.login(jwt)) for node in cluster], [is_taken] * 3)

    def rotation() -> None:
        keys = [Key(algorithm) for algorithm in ALGORITHMS]
        provider.published += keys
        for key in keys:
            cluster.admitted(provider.login(key.jwt("alice")))
        old = provider.key.jwt("alice")
        judged(old, True)
        provider.key, provider.published = keys[0], keys[:1]
        cluster.until_refused(provider.login(old))
        judged(provider.key.jwt("alice"), True)

    scene.check("a JWT for several audiences", lambda: judged(provider.key.jwt("alice", aud=["other", AUDIENCE]), True))
    for name, jwt in wrong_ones(provider.key).items():
        scene.check(f"a JWT is refused: {name}", lambda: judged(jwt, False))
    scene.check(f"new keys are taken up ({', '.join(ALGORITHMS)}), and the old one is given up", rotation)


def wrong_ones(key: Key) -> dict:
    now, stranger = int(time.time()), Key()

    def by_public_key(encoding: Encoding, form: PublicFormat) -> str:
        public = key.public.public_bytes(encoding, form)
        return key.jwt("alice", {"alg": "HS256"}, lambda text: hmac.digest(public, text, "sha256"))

    return {
        "another issuer": key.jwt("alice", iss=f"{ISSUER}.org"),
        "no issuer": key.jwt("alice", iss=None),
        "another audience": key.jwt("alice", aud=f"{AUDIENCE}-other"),
        "no audience": key.jwt("alice", aud=None),
        "no subject": key.jwt(None),
        "expired": key.jwt("alice", exp=now - 5),
        "without an end": key.jwt("alice", exp=None),
        "not valid yet": key.jwt("alice", nbf=now + 3600),
        "signed with another key": key.jwt("alice", sign=stranger.sign),
        "signed with a key that it brings along": stranger.jwt("alice", {"jwk": stranger.jwk}),
        "the signature of another user's": f"{key.jwt('admin').rpartition('.')[0]}.{key.jwt('alice').split('.')[2]}",
        "no signature": key.jwt("alice", sign=lambda _: b""),
        "the algorithm none": key.jwt("alice", {"alg": "none"}, lambda _: b""),
        "HS256 with the public key as PEM": by_public_key(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo),
        "HS256 with the public key as DER": by_public_key(Encoding.DER, PublicFormat.PKCS1),
    }
