"""The command loop and connection settings that the Python clients share in `--secured` mode. See README.md."""

import logging
import os
import re
import signal
import ssl
import sys
import urllib.parse

COMMAND_TIMEOUT_S = 120


def run_commands(client, ca_file: str) -> None:
    """Runs each command from stdin and prints its result. `client` is a module with one function per action."""
    for line in sys.stdin:
        command = dict(urllib.parse.parse_qsl(line.strip()), authority=ca_file)
        if command["action"] == "load":
            print(*execute(client, command).split(), flush=True)
        # A rejected client may retry forever, so the command runs in a child process that can simply exit.
        elif child := os.fork():
            os.waitpid(child, 0)
        else:
            signal.alarm(COMMAND_TIMEOUT_S)
            logging.root.addHandler(handler := RejectionHandler())
            handler.print_and_exit(execute(client, command))


def execute(client, command: dict) -> str:
    try:
        return f"done {getattr(client, command['action'])(command) or ''}"
    except Exception as error:  # the caller checks which error occurred
        return f"error {type(error).__name__} {error}"


class RejectionHandler(logging.Handler):
    """A log handler that reports a TLS, authentication or authorization failure as the result and exits.

    kafka-python and aiokafka only log some of these failures and do not raise them.
    """

    def emit(self, record: logging.LogRecord) -> None:
        causes = [part.__cause__ for part in record.args or () if isinstance(part, Exception)]
        text = f"{record.getMessage()} {causes}"
        if re.search("ALERT|AuthenticationFailed|not authorized", text):
            self.print_and_exit(f"error {text}")

    def print_and_exit(self, text: str) -> None:
        with self.lock:
            print(*text.split(), flush=True)
            os._exit(0)


def librdkafka_settings(command: dict) -> dict:
    settings = {"bootstrap.servers": command["bootstrap"], "ssl.ca.location": command["authority"]}
    if file := command.get("certificate"):
        return settings | {"security.protocol": "SSL", "ssl.certificate.location": file, "ssl.key.location": file}
    settings |= {"security.protocol": "SASL_SSL", "sasl.mechanisms": command["mechanism"]}
    if command["mechanism"] != "OAUTHBEARER":
        return settings | {"sasl.username": command["user"], "sasl.password": command["password"]}
    if "endpoint" not in command:
        claims = f"principal={command['user']}"
        return settings | {"enable.sasl.oauthbearer.unsecure.jwt": "true", "sasl.oauthbearer.config": claims}
    return settings | {
        "sasl.oauthbearer.method": "oidc",
        "sasl.oauthbearer.token.endpoint.url": command["endpoint"],
        "sasl.oauthbearer.client.id": command["user"],
        "sasl.oauthbearer.client.secret": command["password"],
    }


def python_settings(command: dict, token_provider) -> dict:
    """Returns the connection settings for kafka-python and aiokafka, which use the same setting names."""
    context = ssl.create_default_context(cafile=command["authority"])
    settings = {"bootstrap_servers": command["bootstrap"], "ssl_context": context}
    if file := command.get("certificate"):
        context.load_cert_chain(file)
        return settings | {"security_protocol": "SSL"}
    settings |= {"security_protocol": "SASL_SSL", "sasl_mechanism": command["mechanism"]}
    if "jwt" in command:
        return settings | {"sasl_oauth_token_provider": token_provider(command["jwt"])}
    return settings | {"sasl_plain_username": command["user"], "sasl_plain_password": command["password"]}
