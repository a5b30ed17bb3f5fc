"""The adapter for kcat, which runs the command as a user would from a shell.

kcat has no admin API, so topics are auto-created with the broker's defaults: one partition and a size limit of about
1 MiB. It cannot set timestamps, and it takes headers as command-line arguments, so they cannot be binary.
"""

import itertools
import json
import subprocess
import threading
from collections.abc import Generator, Mapping
from dataclasses import replace
from typing import IO

from system.clients import adapters
from system.clients.adapters import TIMEOUT_S, Command, Consumed
from system.clients.dataset import LINGER_MS, MIB, TEXT_RECORDS, TOPIC_LIMIT, Record

END_OF_KEY = "<end-of-key>"
END_OF_RECORD = "<end-of-record>"
MAX_VALUE_BYTES = 1_048_000
"""The maximum value size, chosen so that the whole batch stays under the default `max.message.bytes`."""
EARLIEST = {"auto.offset.reset": "earliest"}


def kcat(settings: Mapping[str, object], *arguments: str, stdin: bytes = b"") -> str:
    """Runs kcat and returns its stdout. Raises an error that contains its stderr if it fails."""
    command = ["kcat", *(word for name, value in settings.items() for word in ("-X", f"{name}={value}")), *arguments]
    result = subprocess.run(command, input=stdin, capture_output=True, timeout=TIMEOUT_S, check=False)
    if result.returncode != 0:
        error = result.stderr.decode(errors="replace").strip()
        raise (adapters.RecordTooLargeError if "Message size too large" in error else RuntimeError)(error)
    return result.stdout.decode()


class Adapter(adapters.Client):
    partitions = 1

    def run(self, *arguments: str) -> str:
        return kcat({}, "-b", self.bootstrap, *arguments)

    def adapt(self, record: Record) -> Record:
        key, value = record.key, record.value
        if key == b"" and value is None:
            key = b"-Z would make an empty key null too"
        if key is None and not value:
            value = b"an empty line is skipped"
        if value and len(value) == MIB:
            value = value[:MAX_VALUE_BYTES]
        headers = [(name, data and data.hex().encode()) for name, data in record.headers]
        return replace(record, key=key, value=value, headers=headers, timestamp=None)

    def topics(self) -> dict[str, int]:
        listed = json.loads(self.run("-L", "-J"))["topics"]
        return {topic["topic"]: sum(p["leader"] >= 0 for p in topic["partitions"]) for topic in listed}

    def produce(self, topic: str, records: list[Record], codec: str = "none", acks: str = "all") -> None:
        limits = {"message.max.bytes": TOPIC_LIMIT, "message.timeout.ms": TIMEOUT_S * 1000}
        settings = {"acks": acks, "enable.idempotence": str(acks == "all").lower(), **limits}
        # These properties are command-line arguments, so they are equal for all records of one invocation.
        invocations = itertools.groupby(records, lambda r: (r.partition, r.key is None, r.value is None, r.headers))
        for (partition, null_key, null_value, headers), group in invocations:
            arguments = ["-b", self.bootstrap, "-P", "-t", topic, "-p", f"{partition}", "-z", codec]
            arguments += ["-D", END_OF_RECORD] + ["-Z"] * null_value + ["-K", END_OF_KEY] * (not null_key)
            for name, value in headers:
                arguments += ["-H", name if value is None else f"{name}={value.decode()}"]
            separator = b"" if null_key else END_OF_KEY.encode()
            lines = ((r.key or b"") + separator + (r.value or b"") + END_OF_RECORD.encode() for r in group)
            kcat(settings, *arguments, stdin=b"".join(lines))

    def produce_text(self, topic: str, records: list[Record], codec: str) -> None:
        # kcat does not flush at the end of its input, so the last batch must be full too.
        settings = {"linger.ms": LINGER_MS, "batch.num.messages": TEXT_RECORDS // 2}
        lines = b"".join(b"%s\n" % record.value for record in records if record.value)
        kcat(settings, "-b", self.bootstrap, "-P", "-t", topic, "-z", codec, stdin=lines)

    def fetch(self, topic: str, partition: int, start: int) -> Generator[Consumed, None, None]:
        command = ["kcat", "-b", self.bootstrap, "-q", "-C", "-u", "-t", topic, "-p", f"{partition}", "-o", f"{start}"]
        command += ["-X", "check.crcs=true", "-f", "%p %o %T %K %S\n%h\n%k%s"]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
            timer = threading.Timer(TIMEOUT_S, process.kill)
            timer.start()
            try:
                while process.stdout:
                    yield [next_record(process.stdout)]
            finally:
                timer.cancel()
                process.kill()

    def query(self, topic: str, partition: int, timestamp: int) -> int:
        return int(self.run("-Q", "-t", f"{topic}:{partition}:{timestamp}").split()[-1])

    def watermarks(self, topic: str, partition: int) -> tuple[int, int]:
        return self.query(topic, partition, -2), self.query(topic, partition, -1)

    def offset_for_time(self, topic: str, partition: int, timestamp: int) -> int | None:
        return offset if (offset := self.query(topic, partition, timestamp)) >= 0 else None

    @staticmethod
    def first_record(bootstrap: str, topic: str) -> None:
        kcat({}, "-b", bootstrap, "-P", "-t", topic, stdin=b"first\n")
        assert kcat(EARLIEST, "-b", bootstrap, "-c", "1", "-G", f"{topic}-group", topic) == "first\n"
        print("record", flush=True)

    @staticmethod
    def secured_produce(command: Command) -> None:
        line = f"{command['value']}\n".encode()
        kcat(adapters.librdkafka_settings(command), "-P", "-t", command["topic"], stdin=line)

    @staticmethod
    def secured_consume(command: Command) -> str:
        settings = adapters.librdkafka_settings(command) | EARLIEST
        return kcat(settings, "-c", "1", "-G", command["group"], command["topic"]).strip()


def next_record(stream: IO[bytes]) -> tuple[int, Record]:
    numbers = stream.readline().split()
    assert len(numbers) == 5, f"kcat exited, or received no record within {TIMEOUT_S} s"
    partition, offset, timestamp, key_length, value_length = map(int, numbers)
    pairs = [header.partition("=") for header in stream.readline().decode().rstrip("\n").split(",") if header]
    headers = [(name, None if value == "NULL" else value.encode()) for name, _, value in pairs]
    key, value = (None if length < 0 else stream.read(length) for length in (key_length, value_length))
    return offset, Record(partition, key, value, headers, timestamp)
