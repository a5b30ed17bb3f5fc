"""Sends kafka-python's request objects directly to one node. A client library might route them to a different node."""

import base64
import contextlib
import socket
import ssl
from collections.abc import Iterator, Mapping
from typing import Any, Self

from kafka.net.sasl.scram import ScramClient
from kafka.protocol.admin import CreateTopicsRequest, DescribeQuorumRequest
from kafka.protocol.metadata import MetadataRequest
from kafka.protocol.sasl import SaslAuthenticateRequest, SaslHandshakeRequest

from system.harness.network import split_address

REQUEST_TIMEOUT_S = 5.0
SASL_AUTHENTICATION_FAILED = 58


class NoResponse(Exception):
    """No response arrived. The request may or may not have been applied."""


class AuthenticationFailed(Exception):
    """The node explicitly rejected the credential."""


class Connection:
    """A connection to one node. Unlike a real client, it sends nothing while idle and never reconnects."""

    def __init__(self, address: str, timeout_s: float, tls: ssl.SSLContext | None = None, source_ip: str = ""):
        self.address, (host, port) = address, split_address(address)
        with self.reporting_no_response():
            self.socket = socket.create_connection((host, port), timeout_s, (source_ip, 0) if source_ip else None)
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if tls:
                self.socket = tls.wrap_socket(self.socket, server_hostname=host)
            self.stream = self.socket.makefile("rb")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stream.close()
        self.socket.close()

    @contextlib.contextmanager
    def reporting_no_response(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise NoResponse(f"{self.address}: {error}") from error

    def send(self, frames: bytes) -> None:
        with self.reporting_no_response():
            self.socket.sendall(frames)

    def receive(self) -> bytes:
        with self.reporting_no_response():
            length = self.stream.read(4)
            if len(length) < 4 or not (response := self.stream.read(int.from_bytes(length))):
                raise ConnectionError("the node closed the connection")
        return response

    def exchange(self, frame: bytes) -> bytes:
        self.send(frame)
        return self.receive()

    def request(self, request: Any) -> Any:
        return decode(request, self.exchange(encode(request)))

    def authenticate(self, login: Mapping[str, str]) -> None:
        """Authenticates with SASL. `login` has the keys `mechanism`, and either `jwt` or `user` and `password`."""
        response = self.request(SaslHandshakeRequest[1](mechanism=login["mechanism"]))
        assert not response.error_code, f"{self.address} rejected the SASL handshake: {response}"
        if login["mechanism"] == "PLAIN":
            self.sasl_step(f"\0{login['user']}\0{login['password']}".encode())
        elif login["mechanism"] != "OAUTHBEARER":
            self.authenticate_with_scram(login)
        elif self.sasl_step(f"n,,\1auth=Bearer {login['jwt']}\1\1".encode()):
            # The client must acknowledge the server's error challenge (RFC 7628, section 3.2.3).
            self.sasl_step(b"\1")

    def authenticate_with_scram(self, login: Mapping[str, str]) -> None:
        scram = ScramClient(login["user"], login["password"], login["mechanism"])
        extension = b",tokenauth=true" if "tokenauth" in login else b""
        first_message = scram.first_message() + extension
        scram.auth_message += extension
        scram.process_server_first_message(self.sasl_step(first_message))
        self.on_secret("a salted password", scram.salted_password)
        self.on_secret("a SCRAM StoredKey", scram.stored_key)
        self.on_secret("a SCRAM proof", base64.b64encode(scram.client_proof))
        scram.process_server_final_message(self.sasl_step(scram.final_message()))

    def on_secret(self, description: str, secret: bytes) -> None:
        """Receives each secret that is derived from a password. A subclass can record it."""

    def sasl_step(self, token: bytes) -> bytes:
        response = self.request(SaslAuthenticateRequest[1](auth_bytes=token))
        if response.error_code == SASL_AUTHENTICATION_FAILED:
            raise AuthenticationFailed(response.error_message)
        assert not response.error_code, f"{self.address} failed to authenticate the client: {response}"
        return bytes(response.auth_bytes)


def encode(request: Any) -> bytes:
    request.with_header(correlation_id=1, client_id="system-tests")
    return request.encode(header=True, framed=True)


def decode(request: Any, response: bytes) -> Any:
    return request.header.get_response_class().decode(response, header=True)


def metadata_request(topics: list[str] | None = None) -> Any:
    """Returns a Metadata request for `topics`, or for all topics."""
    requested = None if topics is None else [MetadataRequest.MetadataRequestTopic(name=name) for name in topics]
    return MetadataRequest[12](topics=requested, allow_auto_topic_creation=False)


def describe_quorum_request(topic: str) -> Any:
    return DescribeQuorumRequest[2](topics=[DescribeQuorumRequest.TopicData(topic, [(0,)])])


def create_topic_request(name: str, replicas: int, timeout_s: float, configs: Mapping[str, str]) -> Any:
    """Returns a CreateTopics request for a topic with one partition."""
    topic = CreateTopicsRequest.CreatableTopic(name=name, num_partitions=1, replication_factor=replicas, assignments=[])
    topic.configs = [topic.CreatableTopicConfig(name=key, value=value) for key, value in configs.items()]
    return CreateTopicsRequest[7](topics=[topic], timeout_ms=int(timeout_s * 1000), validate_only=False)
