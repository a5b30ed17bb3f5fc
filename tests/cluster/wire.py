"""One node asked directly, on a connection of its own: a client may be answered by another one."""

import socket
import struct

import access
from kafka.net.sasl.scram import ScramClient
from kafka.protocol.sasl import SaslAuthenticateRequest, SaslHandshakeRequest

PATIENCE_S = 5.0


class Unanswered(Exception):
    """No answer came: what was asked for may be done or not."""


def ask(address: str, request, patience_s: float = PATIENCE_S) -> bytes:
    """The whole answer of the node that listens at `HOST:PORT` to one of kafka-python's requests."""
    with Question(address, request, patience_s) as question:
        return question.answer()


class Question:
    """A request on a connection of its own; its answer can wait. One that is not given at first is sent later.

    A `stranger` is the address from which somebody comes who does not log in."""

    def __init__(self, address: str, request=None, patience_s: float = PATIENCE_S, stranger: str | None = None):
        host, port = address.rsplit(":", 1)
        self.address, secure = address, access.of(address)
        try:
            self.connection = socket.create_connection((host, int(port)), patience_s, stranger and (stranger, 0))
            self.connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if secure:
                self.connection = secure.tls.wrap_socket(self.connection, server_hostname=host)
            self.stream = self.connection.makefile("rb")
        except OSError as error:
            raise Unanswered(f"{address}: {error}") from error
        if secure and not stranger:
            self.log_in(secure)
        if request is not None:
            self.send(request)

    def log_in(self, secure: access.Secure) -> None:
        def step(request):
            told = decode(request, self.send(request).answer())
            if told.error_code:
                raise AssertionError(f"{self.address} does not let {secure.user} in: {told}")
            return told

        scram = ScramClient(secure.user, secure.password, secure.mechanism)
        step(SaslHandshakeRequest[1](mechanism=secure.mechanism))
        scram.process_server_first_message(step(SaslAuthenticateRequest[1](auth_bytes=scram.first_message())).auth_bytes)
        scram.process_server_final_message(step(SaslAuthenticateRequest[1](auth_bytes=scram.final_message())).auth_bytes)

    def send(self, request) -> "Question":
        self.request = request
        request.with_header(correlation_id=1, client_id="chaos")
        try:
            self.connection.sendall(request.encode(header=True, framed=True))
        except OSError as error:
            raise Unanswered(f"{self.address}: {error}") from error
        return self

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stream.close()
        self.connection.close()

    def answer(self) -> bytes:
        try:
            length = self.stream.read(4)
            answer = self.stream.read(*struct.unpack(">i", length)) if len(length) == 4 else b""
        except OSError as error:
            raise Unanswered(f"{self.address}: {error}") from error
        if not answer:
            raise Unanswered(f"{self.address} closed the connection")
        return answer


def repeat(address: str, request, times: int) -> list:
    """The answers to one request that is made many times, without waiting for each."""
    with Question(address, request) as question:
        frame = request.encode(header=True, framed=True)
        question.connection.sendall(frame * (times - 1))
        return [question.answer() for _ in range(times)]


def decode(request, answer: bytes):
    return request.header.get_response_class().decode(answer, header=True)


def difference(one, other, at: str = "") -> str | None:
    """Where two decoded answers, as dictionaries and lists, first differ."""
    if isinstance(one, dict) and isinstance(other, dict):
        pairs = [(f"{at}.{key}", value, other.get(key)) for key, value in one.items()]
    elif isinstance(one, list) and isinstance(other, list) and len(one) == len(other):
        pairs = [(f"{at}[{index}]", *pair) for index, pair in enumerate(zip(one, other))]
    else:
        return None if one == other else f"{at.lstrip('.')}: {one!r} and {other!r}"
    return next(filter(None, (difference(a, b, place) for place, a, b in pairs)), None)
