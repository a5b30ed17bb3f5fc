"""A raw connection to one node. Unlike a real client, it sends nothing while idle and never reconnects."""

import base64
import hashlib
import hmac
import io
import secrets
import socket
import ssl
import struct

from credentials import HOST, SECRETS, register_secret
from assertions import TIMEOUT_S, expect

METADATA, SASL_HANDSHAKE, CREATE_TOPICS, SASL_AUTHENTICATE, CREATE_TOKEN, EXPIRE_TOKEN = 3, 17, 19, 36, 38, 40
TOPIC_AUTHORIZATION_FAILED, SASL_AUTHENTICATION_FAILED = 29, 58


class AuthenticationFailed(Exception):
    """The node explicitly rejected the credential."""


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def sized(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data


class ResponseReader(io.BytesIO):
    def number(self, size: int) -> int:
        return int.from_bytes(self.read(size), "big", signed=True)

    def string(self) -> str:
        return self.read(max(0, self.number(2))).decode()

    def sized(self) -> bytes:
        return self.read(self.number(4))


def token_login(token_id: str, mac: bytes) -> dict:
    SECRETS[mac] = "the HMAC of a delegation token"
    password = base64.b64encode(mac).decode()
    return {"mechanism": "SCRAM-SHA-256", "user": token_id, "password": password, "tokenauth": "true"}


def connect(port: int, context: ssl.SSLContext) -> ssl.SSLSocket:
    return context.wrap_socket(socket.create_connection((HOST, port), TIMEOUT_S), server_hostname=HOST)


class Session:
    def __init__(self, port: int, context: ssl.SSLContext, login: dict):
        self.socket = connect(port, context)
        if "mechanism" in login:
            self.authenticate(login)
        try:
            self.ping()
        except ssl.SSLError as error:
            # With TLS 1.3, the client learns that its certificate was rejected only on its first read.
            raise AuthenticationFailed(error) if "ALERT" in str(error) else error

    def send_request(self, key: int, version: int, body: bytes) -> ResponseReader:
        self.socket.sendall(sized(struct.pack(">hhi", key, version, 0) + string("security") + body))
        with self.socket.makefile("rb") as stream:
            frame = stream.read(int.from_bytes(stream.read(4), "big"))
        if not frame:
            raise ConnectionError("the node closed the connection")
        return ResponseReader(frame[4:])

    def ping(self) -> None:
        """Sends a Metadata request, which only an authenticated connection may do."""
        self.send_request(METADATA, 1, struct.pack(">i", 0))

    def lists_topic(self, topic: str) -> bool:
        return string(topic) in self.send_request(METADATA, 1, struct.pack(">i", -1)).read()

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

    def authenticate(self, login: dict) -> None:
        expect("SaslHandshake", self.send_request(SASL_HANDSHAKE, 1, string(login["mechanism"])).number(2), 0)
        if login["mechanism"] == "PLAIN":
            self.sasl_exchange(f"\0{login['user']}\0{login['password']}")
        elif login["mechanism"] != "OAUTHBEARER":
            self.scram(login)
        elif self.sasl_exchange(f"n,,\1auth=Bearer {login['jwt']}\1\1"):
            # The client must acknowledge the server's error challenge (RFC 7628, section 3.2.3).
            self.sasl_exchange("\1")

    def sasl_exchange(self, text: str) -> str:
        response = self.send_request(SASL_AUTHENTICATE, 1, sized(text.encode()))
        code, message = response.number(2), response.string()
        if code == SASL_AUTHENTICATION_FAILED:
            raise AuthenticationFailed(message)
        expect("SaslAuthenticate", code, 0)
        return response.sized().decode()

    def scram(self, login: dict) -> None:
        digest = f"sha{login['mechanism'][-3:]}"
        first = f"n={login['user']},r={secrets.token_hex(12)}" + (",tokenauth=true" if "tokenauth" in login else "")
        challenge = self.sasl_exchange(f"n,,{first}")
        fields = dict(field.split("=", 1) for field in challenge.split(","))
        salted = hashlib.pbkdf2_hmac(
            digest, login["password"].encode(), base64.b64decode(fields["s"]), int(fields["i"])
        )
        key, last = hmac.digest(salted, b"Client Key", digest), f"c=biws,r={fields['r']}"
        stored = hashlib.new(digest, key).digest()
        SECRETS.update({salted: "a salted password", stored: "a SCRAM StoredKey"})
        signature = hmac.digest(stored, f"{first},{challenge},{last}".encode(), digest)
        proof = base64.b64encode(bytes(a ^ b for a, b in zip(key, signature))).decode()
        self.sasl_exchange(f"{last},p={register_secret('a SCRAM proof', proof)}")

    def create_topic(self, name: str) -> int:
        """Sends a CreateTopics request and returns its error code."""
        topic = string(name) + struct.pack(">ihii", 1, 3, 0, 0)
        response = self.send_request(
            CREATE_TOPICS, 2, struct.pack(">i", 1) + topic + struct.pack(">i?", TIMEOUT_S * 1000, False)
        )
        _throttle, _count, _name = response.number(4), response.number(4), response.string()
        return response.number(2)

    def create_token(self, max_lifetime_ms: int = -1) -> tuple:
        """Creates a delegation token. Returns its login and its expiry time in Unix seconds."""
        response = self.send_request(CREATE_TOKEN, 1, struct.pack(">iq", 0, max_lifetime_ms))
        expect("CreateDelegationToken", response.number(2), 0)
        _type, _owner = response.string(), response.string()
        _issued, expiry_ms, _max_timestamp = response.number(8), response.number(8), response.number(8)
        return token_login(response.string(), response.sized()), expiry_ms / 1000

    def expire_token(self, login: dict) -> None:
        response = self.send_request(
            EXPIRE_TOKEN, 1, sized(base64.b64decode(login["password"])) + struct.pack(">q", -1)
        )
        expect("ExpireDelegationToken", response.number(2), 0)
