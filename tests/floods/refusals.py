"""Measures whether the latency of a failed authentication reveals that a user exists, for each mechanism and step."""

import base64
import bisect
import math
import random
import time
from collections import defaultdict

from kafka.protocol.sasl import SaslAuthenticateRequest, SaslHandshakeRequest

from monitored_broker import MonitoredBroker, percentile
from wire import NodeConnection, decode

KNOWN, UNKNOWN, ALSO_UNKNOWN = "alice", "bobby", "carol"
CASES = {KNOWN: "wrong password", UNKNOWN: "unknown user", ALSO_UNKNOWN: "another unknown user"}
"""The second unknown user is a control: any difference between the two unknown users is noise."""
PASSWORD, WRONG_PASSWORD = "a-right-password", "a-wrong-password"
PROOF_BYTES = {"SCRAM-SHA-256": 32, "SCRAM-SHA-512": 64}
MECHANISMS = ["PLAIN", *PROOF_BYTES]
AUTHENTICATION_FAILED = 58
PERCENTILES = (1, 10, 25, 50, 75, 90, 99)


def add_arguments(parser) -> None:
    parser.add_argument("--tries", type=int, default=2_000, help="attempts per case and mechanism")
    parser.add_argument(
        "--delay-ms",
        type=int,
        default=0,
        help="broker delay after a failed authentication; its default of 100 would mask differences",
    )


def run(tally, broker: MonitoredBroker, options) -> None:
    plain = f'org.apache.kafka.common.security.plain.PlainLoginModule required user_{KNOWN}="{PASSWORD}";'
    broker.set(
        {"sasl.enabled.mechanisms": ",".join(MECHANISMS), "listener.name.sasl_ssl.plain.sasl.jaas.config": plain}
    )
    broker.set({"connection.failed.authentication.delay.ms": options.delay_ms})
    broker.start()
    broker.call("user", "add", KNOWN, text=PASSWORD)
    attempts = [(mechanism, user) for mechanism in MECHANISMS for user in CASES] * options.tries
    random.shuffle(attempts)
    latencies, responses = defaultdict(lambda: defaultdict(list)), defaultdict(set)
    for number, (mechanism, user) in enumerate(attempts):
        # Rotate the source address so that the per-IP authentication rate limit is never reached.
        with NodeConnection(
            broker.bootstrap, anonymous_from=f"127.1.{number // 250 % 250}.{1 + number % 250}"
        ) as connection:
            for step, (us, response) in enumerate(attempt(connection, mechanism, user), 1):
                latencies[mechanism, step][user].append(us)
                responses[mechanism, step].add((response.error_code, response.error_message, len(response.auth_bytes)))
        tally.expect(response.error_code, AUTHENTICATION_FAILED)
    for (mechanism, step), by_user in sorted(latencies.items()):
        print(
            f"     {f'{mechanism}, step {step}, in µs':<30}" + "".join(f"{f'p{percent}':>9}" for percent in PERCENTILES)
        )
        for user, case in CASES.items():
            row = "".join(f"{percentile(by_user[user], percent):9.1f}" for percent in PERCENTILES)
            comparison = "" if user == UNKNOWN else compare_latencies(by_user[user], by_user[UNKNOWN])
            print(f"       {case:<28}{row}  {comparison}")
    differing = [variants for variants in responses.values() if len(variants) > 1]
    tally.check("all cases get the same error codes, messages and token lengths", lambda: tally.expect(differing, []))


def attempt(connection: NodeConnection, mechanism: str, user: str) -> list:
    """Runs one failing authentication. Returns the (latency in microseconds, response) of each step."""

    def step(token: str) -> tuple:
        request = SaslAuthenticateRequest[1](auth_bytes=token.encode())
        request.with_header(correlation_id=1)
        frame = request.encode(header=True, framed=True)
        started = time.perf_counter()
        connection.sock.sendall(frame)
        response = connection.receive()
        return 1e6 * (time.perf_counter() - started), decode(request, response)

    connection.send(SaslHandshakeRequest[1](mechanism=mechanism)).receive()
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
