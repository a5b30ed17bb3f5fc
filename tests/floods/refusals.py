"""Whether the time to a refusal tells a user that there is from one that there is not, at each step of each mechanism."""

import base64
import bisect
import math
import random
import time
from collections import defaultdict

from kafka.protocol.sasl import SaslAuthenticateRequest, SaslHandshakeRequest

from watched import Watched, percentile
from wire import Question, decode

KNOWN, UNKNOWN, ALSO_UNKNOWN = "alice", "bobby", "carol"
CASES = {KNOWN: "wrong password", UNKNOWN: "unknown user", ALSO_UNKNOWN: "another unknown"}
"""How far the last two are apart is what chance does."""
PASSWORD, WRONG = "a-right-password", "a-wrong-password"
PROOF_BYTES = {"SCRAM-SHA-256": 32, "SCRAM-SHA-512": 64}
MECHANISMS = ["PLAIN", *PROOF_BYTES]
AUTHENTICATION_FAILED = 58
PERCENTS = (1, 10, 25, 50, 75, 90, 99)


def arguments(parser) -> None:
    parser.add_argument("--tries", type=int, default=2_000, help="of each case with each mechanism")
    parser.add_argument("--delay-ms", type=int, default=0, help="of a refusal; a broker's default of 100 blurs what differs")


def run(tally, broker: Watched, options) -> None:
    plain = f'org.apache.kafka.common.security.plain.PlainLoginModule required user_{KNOWN}="{PASSWORD}";'
    broker.set({"sasl.enabled.mechanisms": ",".join(MECHANISMS), "listener.name.sasl_ssl.plain.sasl.jaas.config": plain})
    broker.set({"connection.failed.authentication.delay.ms": options.delay_ms})
    broker.start()
    broker.call("user", "add", KNOWN, text=PASSWORD)
    tries = [(mechanism, user) for mechanism in MECHANISMS for user in CASES] * options.tries
    random.shuffle(tries)
    taken, answers = defaultdict(lambda: defaultdict(list)), defaultdict(set)
    for number, (mechanism, user) in enumerate(tries):
        # No address is refused so often that it is kept out.
        with Question(broker.bootstrap, stranger=f"127.1.{number // 250 % 250}.{1 + number % 250}") as question:
            for step, (us, told) in enumerate(attempt(question, mechanism, user), 1):
                taken[mechanism, step][user].append(us)
                answers[mechanism, step].add((told.error_code, told.error_message, len(told.auth_bytes)))
        tally.expect(told.error_code, AUTHENTICATION_FAILED)
    for (mechanism, step), by_user in sorted(taken.items()):
        print(f"     {f'{mechanism}, step {step}, in µs':<30}" + "".join(f"{f'p{percent}':>9}" for percent in PERCENTS))
        for user, case in CASES.items():
            row = "".join(f"{percentile(by_user[user], percent):9.1f}" for percent in PERCENTS)
            print(f"       {case:<28}{row}  {'' if user == UNKNOWN else compared(by_user[user], by_user[UNKNOWN])}")
    differing = [said for said in answers.values() if len(said) > 1]
    tally.check("all are answered with the same codes, words and lengths", lambda: tally.expect(differing, []))


def attempt(question: Question, mechanism: str, user: str) -> list:
    """For each step the microseconds until its answer, and that."""

    def step(token: str) -> tuple:
        request = SaslAuthenticateRequest[1](auth_bytes=token.encode())
        request.with_header(correlation_id=1)
        frame = request.encode(header=True, framed=True)
        began = time.perf_counter()
        question.connection.sendall(frame)
        answer = question.answer()
        return 1e6 * (time.perf_counter() - began), decode(request, answer)

    question.send(SaslHandshakeRequest[1](mechanism=mechanism)).answer()
    if mechanism == "PLAIN":
        return [step(f"\0{user}\0{WRONG}")]
    first = step(f"n,,n={user},r={random.randbytes(16).hex()}")
    nonce = bytes(first[1].auth_bytes).decode().split(",")[0]
    # To the broker the proof of a wrong password is as good as any bytes.
    return [first, step(f"c=biws,{nonce},p={base64.b64encode(random.randbytes(PROOF_BYTES[mechanism])).decode()}")]


def compared(these: list, those: list) -> str:
    """In how many of all pairs one of these is the slower, and how far from a half chance alone has that 99 times of 100
    (Mann and Whitney)."""
    those, pairs = sorted(those), len(these) * len(those)
    slower = sum(bisect.bisect(those, one) for one in these) / pairs
    chance = 2.58 * math.sqrt((len(these) + len(those) + 1) / (12 * pairs))
    return f"slower than the unknown user in {slower:.1%} of pairs (chance: 50% ± {chance:.1%})"
