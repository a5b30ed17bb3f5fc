"""Runs a Python client or kcat as a separate program, in the modes that `tests/clients/README.md` describes."""

import argparse
import json
import logging
import os
import re
import signal
import sys
import threading
import urllib.parse
from typing import NoReturn

from system.clients import adapters

COMMAND_TIMEOUT_S = 120


def run_commands(client: type[adapters.Client], ca_file: str) -> None:
    """Runs each `--secured` command from stdin and prints its result."""
    for line in sys.stdin:
        command = dict(urllib.parse.parse_qsl(line.strip()), ca_file=ca_file)
        if command["action"] == "load":
            print(*execute(client, command).split(), flush=True)
        # A rejected client may retry forever, so the command runs in a child process that can simply exit.
        elif child := os.fork():
            os.waitpid(child, 0)
        else:
            signal.alarm(COMMAND_TIMEOUT_S)
            logging.root.addHandler(handler := RejectionHandler())
            handler.print_and_exit(execute(client, command))


def execute(client: type[adapters.Client], command: adapters.Command) -> str:
    try:
        return f"done {getattr(client, 'secured_' + command['action'])(command) or ''}"
    except Exception as error:  # The caller checks which error occurred.
        return f"error {type(error).__name__} {error}"


class RejectionHandler(logging.Handler):
    """A log handler that reports a TLS, authentication or authorization failure as the result and exits.

    kafka-python and aiokafka only log some of these failures and do not raise them.
    """

    exiting = threading.Lock()

    def emit(self, record: logging.LogRecord) -> None:
        causes = [part.__cause__ for part in record.args or () if isinstance(part, Exception)]
        text = f"{record.getMessage()} {causes}"
        if re.search("ALERT|AuthenticationFailed|not authorized", text):
            self.print_and_exit(f"error {text}")

    def print_and_exit(self, text: str) -> NoReturn:
        with self.exiting:
            print(*text.split(), flush=True)
            os._exit(0)


def poll_until_killed(member: adapters.Member) -> NoReturn:
    """Polls forever and prints the assignment as JSON whenever it changes."""
    printed: set[int] = set()
    while True:
        member.poll()
        if (assigned := member.assignment()) != printed:
            printed = assigned
            print(json.dumps(sorted(printed)), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("client", type=adapters.load)
    parser.add_argument("--bootstrap", metavar="HOST:PORT")
    mode = parser.add_mutually_exclusive_group(required=True)
    mode.add_argument("--secured", metavar="CA_FILE", help="run commands from stdin over TLS")
    mode.add_argument("--first-record", metavar="TOPIC", help="produce and consume one record")
    mode.add_argument("--member", nargs=3, metavar=("GROUP", "TOPIC", "PROTOCOL"), help="join a group until killed")
    mode.add_argument("--transactions", metavar="ID", help="confluent only: run transaction commands from stdin")
    mode.add_argument("--teller", metavar="TOPIC", help="confluent only: book transfers until killed")
    parser.add_argument("--ledger", metavar="TOPIC", help="the ledger topic of --teller")
    args = parser.parse_args()
    if args.secured:
        run_commands(args.client, args.secured)
    elif args.transactions or args.teller:
        # The other clients' programs must not load librdkafka, because the benchmarks measure them.
        from system.clients import transactions

        if args.teller:
            transactions.run_teller(args.bootstrap, args.teller, args.ledger)
        else:
            transactions.run_commands(args.bootstrap, args.transactions)
    elif args.first_record:
        print("ready", flush=True)
        sys.stdin.readline()
        args.client.first_record(args.bootstrap, args.first_record)
    else:
        group, topic, protocol = args.member
        poll_until_killed(args.client.join(args.bootstrap, adapters.Subscription(group, topic, protocol=protocol)))


if __name__ == "__main__":
    main()
