"""One connection to one node. Unlike a client it stays idle when it is left alone, and never connects again."""

import base64
import hashlib
import hmac
import io
import secrets
import socket
import ssl
import struct

from credentials import HOST, SECRETS, secret
from judging import DEADLINE_S, expect

METADATA, SASL_HANDSHAKE, CREATE_TOPICS, SASL_AUTHENTICATE, CREATE_TOKEN, EXPIRE_TOKEN = 3, 17, 19, 36, 38, 40
TOPIC_AUTHORIZATION_FAILED, SASL_AUTHENTICATION_FAILED = 29, 58


class Refused(Exception):
    """The node has said that it does not take the credential."""


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def sized(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data


class Answer(io.BytesIO):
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
    return context.wrap_socket(socket.create_connection((HOST, port), DEADLINE_S), server_hostname=HOST)


class Session:
    def __init__(self, port: int, context: ssl.SSLContext, login: dict):
        self.socket = connect(port, context)
        if "mechanism" in login:
            self.log_in(login)
        try:
            self.use()
        except ssl.SSLError as error:
            # With TLS 1.3 a client hears only now what became of its certificate.
            raise Refused(error) if "ALERT" in str(error) else error

    def ask(self, key: int, version: int, body: bytes) -> Answer:
        self.socket.sendall(sized(struct.pack(">hhi", key, version, 0) + string("security") + body))
        with self.socket.makefile("rb") as stream:
            frame = stream.read(int.from_bytes(stream.read(4), "big"))
        if not frame:
            raise ConnectionError("the node has closed the connection")
        return Answer(frame[4:])

    def use(self) -> None:
        """Asks what only those are told who have been let in."""
        self.ask(METADATA, 1, struct.pack(">i", 0))

    def sees(self, topic: str) -> bool:
        return string(topic) in self.ask(METADATA, 1, struct.pack(">i", -1)).read()

    def is_closed(self) -> bool:
        """Sends nothing."""
        self.socket.setblocking(False)
        try:
            return not self.socket.recv(1)
        except ssl.SSLWantReadError:
            return False
        except OSError:
            return True
        finally:
            self.socket.settimeout(DEADLINE_S)

    def log_in(self, login: dict) -> None:
        expect("SaslHandshake", self.ask(SASL_HANDSHAKE, 1, string(login["mechanism"])).number(2), 0)
        if login["mechanism"] == "PLAIN":
            self.say(f"\0{login['user']}\0{login['password']}")
        elif login["mechanism"] != "OAUTHBEARER":
            self.scram(login)
        elif self.say(f"n,,\1auth=Bearer {login['jwt']}\1\1"):
            # An objection has to be acknowledged (RFC 7628, 3.2.3).
            self.say("\1")

    def say(self, text: str) -> str:
        answer = self.ask(SASL_AUTHENTICATE, 1, sized(text.encode()))
        code, message = answer.number(2), answer.string()
        if code == SASL_AUTHENTICATION_FAILED:
            raise Refused(message)
        expect("SaslAuthenticate", code, 0)
        return answer.sized().decode()

    def scram(self, login: dict) -> None:
        digest = f"sha{login['mechanism'][-3:]}"
        first = f"n={login['user']},r={secrets.token_hex(12)}" + (",tokenauth=true" if "tokenauth" in login else "")
        challenge = self.say(f"n,,{first}")
        told = dict(field.split("=", 1) for field in challenge.split(","))
        salted = hashlib.pbkdf2_hmac(digest, login["password"].encode(), base64.b64decode(told["s"]), int(told["i"]))
        key, last = hmac.digest(salted, b"Client Key", digest), f"c=biws,r={told['r']}"
        stored = hashlib.new(digest, key).digest()
        SECRETS.update({salted: "a salted password", stored: "a stored key of SCRAM"})
        signature = hmac.digest(stored, f"{first},{challenge},{last}".encode(), digest)
        proof = base64.b64encode(bytes(a ^ b for a, b in zip(key, signature))).decode()
        self.say(f"{last},p={secret('a proof of SCRAM', proof)}")

    def create_topic(self, name: str) -> int:
        """The error code."""
        topic = string(name) + struct.pack(">ihii", 1, 3, 0, 0)
        answer = self.ask(CREATE_TOPICS, 2, struct.pack(">i", 1) + topic + struct.pack(">i?", DEADLINE_S * 1000, False))
        _throttle, _count, _name = answer.number(4), answer.number(4), answer.string()
        return answer.number(2)

    def create_token(self, life_ms: int = -1) -> tuple:
        """The login, and the second at which it expires."""
        answer = self.ask(CREATE_TOKEN, 1, struct.pack(">iq", 0, life_ms))
        expect("CreateDelegationToken", answer.number(2), 0)
        _type, _owner = answer.string(), answer.string()
        _issued, expiry_ms, _latest = answer.number(8), answer.number(8), answer.number(8)
        return token_login(answer.string(), answer.sized()), expiry_ms / 1000

    def expire_token(self, login: dict) -> None:
        answer = self.ask(EXPIRE_TOKEN, 1, sized(base64.b64decode(login["password"])) + struct.pack(">q", -1))
        expect("ExpireDelegationToken", answer.number(2), 0)
