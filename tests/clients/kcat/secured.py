"""The `--secured` commands for kcat. Each command runs one kcat process."""

import subprocess

from secured_mode import librdkafka_settings
from suite import TIMEOUT_S


def run(command, *arguments, stdin=""):
    settings = [word for key, value in librdkafka_settings(command).items() for word in ("-X", f"{key}={value}")]
    argv = ["kcat", *settings, *arguments]
    result = subprocess.run(argv, input=stdin, capture_output=True, text=True, timeout=TIMEOUT_S)
    if result.returncode:
        raise RuntimeError(result.stderr)
    return result.stdout.strip()


def produce(command):
    run(command, "-P", "-t", command["topic"], stdin=f"{command['value']}\n")


def consume(command):
    return run(command, "-X", "auto.offset.reset=earliest", "-c", "1", "-G", command["group"], command["topic"])
