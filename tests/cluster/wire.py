"""Sends requests directly to one node. A client library might route them to a different node."""

import socket
import struct

import client_config
from kafka.net.sasl.scram import ScramClient
from kafka.protocol.sasl import SaslAuthenticateRequest, SaslHandshakeRequest

REQUEST_TIMEOUT_S = 5.0


class NoResponse(Exception):
    """No response arrived. The request may or may not have been applied."""


def send_request(address: str, request, timeout_s: float = REQUEST_TIMEOUT_S) -> bytes:
    """Sends a kafka-python request to the node at `HOST:PORT` on a new connection. Returns the raw response."""
    with NodeConnection(address, request, timeout_s) as connection:
        return connection.receive()


class NodeConnection:
    """A connection to one node, on which sending a request and receiving its response are separate steps.

    `request`, if given, is sent immediately. If `anonymous_from` is set, the connection uses that source IP address and
    skips SASL authentication.
    """

    def __init__(
        self, address: str, request=None, timeout_s: float = REQUEST_TIMEOUT_S, anonymous_from: str | None = None
    ):
        host, port = address.rsplit(":", 1)
        self.address, secure = address, client_config.secure_dir_for(address)
        try:
            self.sock = socket.create_connection((host, int(port)), timeout_s, anonymous_from and (anonymous_from, 0))
            self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if secure:
                self.sock = secure.tls.wrap_socket(self.sock, server_hostname=host)
            self.stream = self.sock.makefile("rb")
        except OSError as error:
            raise NoResponse(f"{address}: {error}") from error
        if secure and not anonymous_from:
            self.authenticate(secure)
        if request is not None:
            self.send(request)

    def authenticate(self, secure: client_config.SecureDir) -> None:
        def step(request):
            response = decode(request, self.send(request).receive())
            if response.error_code:
                raise AssertionError(f"{self.address} failed to authenticate {secure.user}: {response}")
            return response

        scram = ScramClient(secure.user, secure.password, secure.mechanism)
        step(SaslHandshakeRequest[1](mechanism=secure.mechanism))
        scram.process_server_first_message(
            step(SaslAuthenticateRequest[1](auth_bytes=scram.first_message())).auth_bytes
        )
        scram.process_server_final_message(
            step(SaslAuthenticateRequest[1](auth_bytes=scram.final_message())).auth_bytes
        )

    def send(self, request) -> "NodeConnection":
        self.request = request
        request.with_header(correlation_id=1, client_id="chaos")
        try:
            self.sock.sendall(request.encode(header=True, framed=True))
        except OSError as error:
            raise NoResponse(f"{self.address}: {error}") from error
        return self

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stream.close()
        self.sock.close()

    def receive(self) -> bytes:
        try:
            length = self.stream.read(4)
            response = self.stream.read(*struct.unpack(">i", length)) if len(length) == 4 else b""
        except OSError as error:
            raise NoResponse(f"{self.address}: {error}") from error
        if not response:
            raise NoResponse(f"{self.address} closed the connection")
        return response


def repeat(address: str, request, times: int) -> list:
    """Pipelines `times` copies of a request on one connection and returns the responses."""
    with NodeConnection(address, request) as connection:
        frame = request.encode(header=True, framed=True)
        connection.sock.sendall(frame * (times - 1))
        return [connection.receive() for _ in range(times)]


def decode(request, response: bytes):
    return request.header.get_response_class().decode(response, header=True)


def difference(one, other, path_prefix: str = "") -> str | None:
    """Describes the first difference between two decoded responses, or returns `None` if they are equal."""
    if isinstance(one, dict) and isinstance(other, dict):
        pairs = [(f"{path_prefix}.{key}", value, other.get(key)) for key, value in one.items()]
    elif isinstance(one, list) and isinstance(other, list) and len(one) == len(other):
        pairs = [(f"{path_prefix}[{index}]", *pair) for index, pair in enumerate(zip(one, other))]
    else:
        return None if one == other else f"{path_prefix.lstrip('.')}: {one!r} and {other!r}"
    return next(filter(None, (difference(a, b, path) for path, a, b in pairs)), None)
