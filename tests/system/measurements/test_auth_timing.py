"""Measures whether the latency of a failed authentication reveals that a user exists, for each mechanism and step."""

import base64
import bisect
import math
import random
import time
from collections import defaultdict

import pytest
from kafka.protocol.sasl import SaslAuthenticateRequest, SaslHandshakeRequest

from system.harness import wire
from system.harness.process import percentile

pytestmark = [pytest.mark.long, pytest.mark.timeout(0)]

KNOWN, UNKNOWN, ALSO_UNKNOWN = "alice", "bobby", "carol"
CASES = {KNOWN: "wrong password", UNKNOWN: "unknown user", ALSO_UNKNOWN: "another unknown user"}
"""The second unknown user is a control: any difference between the two unknown users is noise."""
PASSWORD, WRONG_PASSWORD = "a-right-password", "a-wrong-password"
PROOF_BYTES = {"SCRAM-SHA-256": 32, "SCRAM-SHA-512": 64}
MECHANISMS = ["PLAIN", *PROOF_BYTES]
PERCENTILES = (1, 10, 25, 50, 75, 90, 99)
SETTINGS = {
    "sasl.enabled.mechanisms": ",".join(MECHANISMS),
    "listener.name.sasl_ssl.plain.sasl.jaas.config": (
        f'org.apache.kafka.common.security.plain.PlainLoginModule required user_{KNOWN}="{PASSWORD}";'
    ),
    # The default delay of 100 ms would mask differences.
    "connection.failed.authentication.delay.ms": 0,
}


def test_failed_authentication_does_not_reveal_users(start_cluster, option):
    (node,) = start_cluster(settings=SETTINGS, secure=True)
    node.cli("user", "add", KNOWN, stdin=PASSWORD)
    attempts = [(mechanism, user) for mechanism in MECHANISMS for user in CASES] * option("tries", 2_000)
    random.Random(option("seed")).shuffle(attempts)
    latencies, responses = defaultdict(list), defaultdict(set)
    for number, (mechanism, user) in enumerate(attempts):
        # Rotate the source address so that the per-IP authentication rate limit is never reached.
        source_ip = f"127.1.{number // 250 % 250}.{1 + number % 250}"
        with wire.Connection(node.bootstrap, wire.REQUEST_TIMEOUT_S, node.secure.tls, source_ip) as connection:
            for step, (us, response) in enumerate(attempt(connection, mechanism, user), 1):
                latencies[mechanism, step, user].append(us)
                responses[mechanism, step].add((response.error_code, response.error_message, len(response.auth_bytes)))
        assert response.error_code == wire.SASL_AUTHENTICATION_FAILED
    for mechanism, step in sorted(responses):
        print(f"{f'{mechanism}, step {step}, in µs':<30}" + "".join(f"{f'p{percent}':>9}" for percent in PERCENTILES))
        for user, case in CASES.items():
            sample, reference = latencies[mechanism, step, user], latencies[mechanism, step, UNKNOWN]
            row = "".join(f"{percentile(sample, percent):9.1f}" for percent in PERCENTILES)
            print(f"  {case:<28}{row}  {'' if user == UNKNOWN else compare_latencies(sample, reference)}")
    differing = [variants for variants in responses.values() if len(variants) > 1]
    assert not differing, "all cases must get the same error codes, messages and token lengths"


def attempt(connection: wire.Connection, mechanism: str, user: str) -> list:
    """Runs one failing authentication. Returns the (latency in microseconds, response) of each step."""

    def step(token: str) -> tuple:
        request = SaslAuthenticateRequest[1](auth_bytes=token.encode())
        frame = wire.encode(request)
        started = time.perf_counter()
        response = connection.exchange(frame)
        return 1e6 * (time.perf_counter() - started), wire.decode(request, response)

    connection.request(SaslHandshakeRequest[1](mechanism=mechanism))
    if mechanism == "PLAIN":
        return [step(f"\0{user}\0{WRONG_PASSWORD}")]
    first = step(f"n,,n={user},r={random.randbytes(16).hex()}")
    nonce = bytes(first[1].auth_bytes).decode().split(",")[0]
    # The broker cannot distinguish random bytes from the proof for a wrong password.
    return [first, step(f"c=biws,{nonce},p={base64.b64encode(random.randbytes(PROOF_BYTES[mechanism])).decode()}")]


def compare_latencies(sample: list, reference: list) -> str:
    """Compares two samples with the Mann-Whitney U test.

    Describes the share of pairs in which `sample` is slower than `reference`, and the range around 50% that contains
    this share 99% of the time if the two distributions are equal.
    """
    reference, pairs = sorted(reference), len(sample) * len(reference)
    slower_share = sum(bisect.bisect(reference, value) for value in sample) / pairs
    margin = 2.58 * math.sqrt((len(sample) + len(reference) + 1) / (12 * pairs))
    return f"slower than the unknown user in {slower_share:.1%} of pairs (noise: 50% ± {margin:.1%})"
