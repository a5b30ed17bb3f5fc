"""An authenticated raw connection to one node."""

import base64
import io
import ssl
import struct

from system.harness import wire
from system.harness.process import TIMEOUT_S
from system.security.credentials import SECRETS

CREATE_TOKEN, EXPIRE_TOKEN = 38, 40


def token_login(token_id: str, mac: bytes) -> dict:
    SECRETS[mac] = "the HMAC of a delegation token"
    password = base64.b64encode(mac).decode()
    return {"mechanism": "SCRAM-SHA-256", "user": token_id, "password": password, "tokenauth": "true"}


class Session(wire.Connection):
    def __init__(self, address: str, tls: ssl.SSLContext, login: dict):
        super().__init__(address, TIMEOUT_S, tls)
        if "mechanism" in login:
            self.authenticate(login)
        try:
            self.ping()
        except wire.NoResponse as error:
            # With TLS 1.3, the client learns that its certificate was rejected only on its first read.
            if "ALERT" in f"{error}":
                raise wire.AuthenticationFailed(error) from error
            raise

    def on_secret(self, description: str, secret: bytes) -> None:
        SECRETS[secret] = description

    def ping(self) -> None:
        """Sends a Metadata request, which only an authenticated connection may do."""
        self.request(wire.metadata_request([]))

    def lists_topic(self, name: str) -> bool:
        return any(topic.name == name for topic in self.request(wire.metadata_request()).topics)

    def is_closed(self) -> bool:
        """Returns whether the node has closed the connection, without sending anything."""
        self.socket.setblocking(False)
        try:
            return not self.socket.recv(1)
        except ssl.SSLWantReadError:
            return False
        except OSError:
            return True
        finally:
            self.socket.settimeout(TIMEOUT_S)

    def create_topic(self, name: str) -> int:
        """Sends a CreateTopics request and returns its error code."""
        return self.request(wire.create_topic_request(name, 3, TIMEOUT_S, {})).topics[0].error_code

    def token_request(self, api_key: int, body: bytes) -> io.BytesIO:
        """Sends version 1 of a request that kafka-python lacks. Returns the response after its error code."""
        request = struct.pack(">hhih", api_key, 1, 0, 0) + body
        response = self.exchange(struct.pack(">i", len(request)) + request)
        assert struct.unpack_from(">ih", response) == (0, 0), "the delegation token request failed"
        return io.BytesIO(response[6:])

    def create_token(self, max_lifetime_ms: int = -1) -> tuple[dict, float]:
        """Creates a delegation token. Returns its login and its expiry time in Unix seconds."""
        response = self.token_request(CREATE_TOKEN, struct.pack(">iq", 0, max_lifetime_ms))

        def field(length_bytes: int) -> bytes:
            return response.read(int.from_bytes(response.read(length_bytes)))

        _type, _owner = field(2), field(2)
        _issued, expiry_ms, _max_timestamp = struct.unpack(">qqq", response.read(24))
        return token_login(field(2).decode(), field(4)), expiry_ms / 1000

    def expire_token(self, login: dict) -> None:
        mac = base64.b64decode(login["password"])
        self.token_request(EXPIRE_TOKEN, struct.pack(f">i{len(mac)}sq", len(mac), mac, -1))
