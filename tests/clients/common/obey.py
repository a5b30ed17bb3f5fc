"""What the Python clients share of `--secured`: see the README."""

import logging
import os
import re
import signal
import ssl
import sys
import urllib.parse

LIMIT_S = 120


def obey(client, authority: str) -> None:
    """`client` is a module with a function for each action."""
    for line in sys.stdin:
        order = dict(urllib.parse.parse_qsl(line.strip()), authority=authority)
        if order["action"] == "load":
            print(*answer(client, order).split(), flush=True)
        # A client that is refused tries again and again, until its process ends.
        elif child := os.fork():
            os.waitpid(child, 0)
        else:
            signal.alarm(LIMIT_S)
            logging.root.addHandler(refusals := Refusals())
            refusals.end_with(answer(client, order))


def answer(client, order: dict) -> str:
    try:
        return f"done {getattr(client, order['action'])(order) or ''}"
    except Exception as error:  # which one it is, is what is asked
        return f"error {type(error).__name__} {error}"


class Refusals(logging.Handler):
    """Of some, kafka-python and aiokafka tell in their log alone."""

    def emit(self, record: logging.LogRecord) -> None:
        causes = [part.__cause__ for part in record.args or () if isinstance(part, Exception)]
        text = f"{record.getMessage()} {causes}"
        if re.search("ALERT|AuthenticationFailed|not authorized", text):
            self.end_with(f"error {text}")

    def end_with(self, text: str) -> None:
        with self.lock:
            print(*text.split(), flush=True)
            os._exit(0)


def librdkafka_settings(order: dict) -> dict:
    settings = {"bootstrap.servers": order["bootstrap"], "ssl.ca.location": order["authority"]}
    if file := order.get("certificate"):
        return settings | {"security.protocol": "SSL", "ssl.certificate.location": file, "ssl.key.location": file}
    settings |= {"security.protocol": "SASL_SSL", "sasl.mechanisms": order["mechanism"]}
    if order["mechanism"] != "OAUTHBEARER":
        return settings | {"sasl.username": order["user"], "sasl.password": order["password"]}
    if "endpoint" not in order:
        claims = f"principal={order['user']}"
        return settings | {"enable.sasl.oauthbearer.unsecure.jwt": "true", "sasl.oauthbearer.config": claims}
    return settings | {
        "sasl.oauthbearer.method": "oidc",
        "sasl.oauthbearer.token.endpoint.url": order["endpoint"],
        "sasl.oauthbearer.client.id": order["user"],
        "sasl.oauthbearer.client.secret": order["password"],
    }


def python_settings(order: dict, token_provider) -> dict:
    """As kafka-python and aiokafka both name them."""
    context = ssl.create_default_context(cafile=order["authority"])
    settings = {"bootstrap_servers": order["bootstrap"], "ssl_context": context}
    if file := order.get("certificate"):
        context.load_cert_chain(file)
        return settings | {"security_protocol": "SSL"}
    settings |= {"security_protocol": "SASL_SSL", "sasl_mechanism": order["mechanism"]}
    if "jwt" in order:
        return settings | {"sasl_oauth_token_provider": token_provider(order["jwt"])}
    return settings | {"sasl_plain_username": order["user"], "sasl_plain_password": order["password"]}
