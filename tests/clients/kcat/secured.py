"""The orders of `--secured`, each a run of kcat."""

import subprocess

from obey import librdkafka_settings
from suite import DEADLINE_S


def run(order, *arguments, given=""):
    settings = [word for key, value in librdkafka_settings(order).items() for word in ("-X", f"{key}={value}")]
    command = ["kcat", *settings, *arguments]
    ended = subprocess.run(command, input=given, capture_output=True, text=True, timeout=DEADLINE_S)
    if ended.returncode:
        raise RuntimeError(ended.stderr)
    return ended.stdout.strip()


def produce(order):
    run(order, "-P", "-t", order["topic"], given=f"{order['value']}\n")


def consume(order):
    return run(order, "-X", "auto.offset.reset=earliest", "-c", "1", "-G", order["group"], order["topic"])
