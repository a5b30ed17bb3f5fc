"""A client for the HTTP API and its event streams."""

import base64
import contextlib
import http.client
import json
import ssl
import time
import urllib.parse
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from typing import Any

from system.harness.process import TIMEOUT_S, wait_until

BASE_PATH = "/api/v1"


def path(*segments: str, **params: Any) -> str:
    """Returns an encoded path and query. A parameter that is `None` is left out."""
    texts = {name: json.dumps(value) if isinstance(value, bool) else value for name, value in params.items()}
    query = urllib.parse.urlencode({name: value for name, value in texts.items() if value is not None}, doseq=True)
    return "".join(f"/{urllib.parse.quote(segment, safe='')}" for segment in segments) + (f"?{query}" if query else "")


def payload_bytes(payload: dict | None) -> bytes | None:
    if payload is None:
        return None
    data = base64.b64decode(payload["data"]) if payload["encoding"] == "base64" else payload["data"].encode()
    assert len(data) == payload["bytes"]
    return data


@dataclass
class Response:
    status: int
    headers: http.client.HTTPMessage
    body: Any
    """The parsed JSON, or the text of any other content."""


@dataclass(frozen=True)
class Api:
    """A caller of one node's API. Each request uses a new connection."""

    address: str
    tls: ssl.SSLContext | None = None
    headers: dict[str, str] = field(default_factory=dict)
    source_ip: str = ""

    def with_headers(self, headers: dict[str, str]) -> "Api":
        return replace(self, headers=self.headers | headers)

    def with_login(self, login: dict) -> "Api":
        """Returns a caller that sends a login's password or token with each request."""
        if "jwt" in login:
            return self.with_headers({"Authorization": f"Bearer {login['jwt']}"})
        pair = base64.b64encode(f"{login['user']}:{login['password']}".encode()).decode()
        return self.with_headers({"Authorization": f"Basic {pair}"})

    def log_in(self, login: dict) -> "Api":
        """Returns a caller with a new session's cookie and CSRF token."""
        body = {"password": login["jwt"]} if "jwt" in login else {key: login[key] for key in ("user", "password")}
        response = self.send("POST", "/session", body)
        assert response.status == 200, response.body
        cookie = response.headers["Set-Cookie"].split(";")[0]
        return self.with_headers({"Cookie": cookie, "X-CSRF-Token": response.body["user"]["csrf_token"]})

    def connect(self) -> contextlib.closing[http.client.HTTPConnection]:
        source = (self.source_ip, 0) if self.source_ip else None
        options: dict[str, Any] = {"timeout": TIMEOUT_S, "source_address": source}
        if self.tls:
            return contextlib.closing(http.client.HTTPSConnection(self.address, context=self.tls, **options))
        return contextlib.closing(http.client.HTTPConnection(self.address, **options))

    def send_on(self, connection: http.client.HTTPConnection, method: str, target: str, body: Any = None) -> Response:
        """Sends a request. `body` is encoded as JSON unless it is `bytes`."""
        content = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        headers = ({} if body is None else {"Content-Type": "application/json"}) | self.headers
        connection.request(method, BASE_PATH + target, content, headers)
        response = connection.getresponse()
        text, is_json = response.read().decode(), response.headers["Content-Type"] == "application/json"
        return Response(response.status, response.headers, json.loads(text) if is_json else text)

    def send(self, method: str, target: str, body: Any = None) -> Response:
        with self.connect() as connection:
            return self.send_on(connection, method, target, body)

    def call(self, method: str, target: str, body: Any = None) -> Any:
        """Returns the body of a response, which must be successful."""
        response = self.send(method, target, body)
        assert response.status // 100 == 2, f"{method} {target} returned {response.status}: {response.body}"
        return response.body

    def get(self, *segments: str, **params: Any) -> Any:
        return self.call("GET", path(*segments, **params))

    def items(self, *segments: str, **params: Any) -> list[Any]:
        """Returns a list, which must fit on one page."""
        page = self.get(*segments, limit=1000, **params)
        assert page["total"] == len(page["items"])
        return page["items"]

    def column(self, name: str, /, *segments: str, **params: Any) -> list[Any]:
        return [item[name] for item in self.items(*segments, **params)]

    def error(self, method: str, target: str, body: Any = None) -> tuple[int, str]:
        """Returns the status and the name of an error."""
        response = self.send(method, target, body)
        assert response.status >= 400 and response.body["message"], f"{method} {target} returned {response.body}"
        return response.status, response.body["error"]

    def wait_for(self, target: str, condition: Callable[[Any], object]) -> Any:
        """Returns the first successful response that meets a condition, for figures that can be a second old."""
        responses: list[Response] = []

        def is_met() -> object:
            responses[:] = [self.send("GET", target)]
            return responses[0].status == 200 and condition(responses[0].body)

        wait_until(lambda: f"{target} meets the condition; it is {responses[0].body}", is_met, interval_s=0.1)
        return responses[0].body

    def produce(self, topic: str, *records: dict) -> list[dict]:
        return self.call("POST", path("topics", topic, "records"), {"records": records})["records"]

    @contextlib.contextmanager
    def stream(self, target: str) -> Iterator["EventStream"]:
        with self.connect() as connection:
            connection.request("GET", BASE_PATH + target, headers=self.headers)
            with connection.getresponse() as response:
                assert (response.status, response.headers["Content-Type"]) == (200, "text/event-stream"), (
                    response.read()
                )
                yield EventStream(response)

    def watch(self, *targets: str) -> contextlib.AbstractContextManager["EventStream"]:
        return self.stream(path("events", watch=targets))

    @contextlib.contextmanager
    def tail(self, topic: str, **params: Any) -> Iterator["EventStream"]:
        """Yields a tail that has started, and so receives all later records."""
        with self.stream(path("topics", topic, "tail", **params)) as stream:
            assert stream.next("records")["records"] == []
            yield stream


class EventStream:
    def __init__(self, response: http.client.HTTPResponse):
        self.response = response

    def next(self, name: str, condition: Callable[[Any], object] = lambda _: True) -> Any:
        """Returns the data of the next event that has this name and meets the condition."""
        deadline, fields = time.monotonic() + TIMEOUT_S, {}
        while time.monotonic() < deadline and (line := self.response.readline()):
            if line.strip():
                key, _, value = line.decode().partition(":")
                fields[key] = value.strip()
            elif fields["event"] == name and condition(data := json.loads(fields["data"])):
                return data
        raise AssertionError(f"no matching {name} event arrived; the last event was {f'{fields}'[:2000]}")

    def end(self) -> str:
        """Waits until the node ends the stream, and returns the name of the error."""
        error = self.next("end")["error"]
        assert self.response.read() == b""
        return error
