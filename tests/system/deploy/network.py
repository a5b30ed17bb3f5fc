"""The network of a container platform: addresses that are never reused, a DNS server and published ports."""

import contextlib
import itertools
import os
import select
import socket
import socketserver
import struct
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Self

import pytest

from system.harness.network import CLIENT_IP, Bridge, inside, ip
from system.harness.process import Unsupported

Address = tuple[str, int]
BRIDGE_MAC = "02:00:00:00:00:fe"
DNS_HEADER = struct.Struct("!2sHHHHH")
DNS_RESPONSE, DNS_NAME_ERROR = 0x8580, 3
DNS_TYPE_A = b"\0\1"
DNS_RECORD_A = b"\xc0\x0c" + DNS_TYPE_A + struct.pack("!HIH", 1, 0, 4)
"""An A record for the name in the question, with a TTL of 0, up to its address."""


class ContainerNetwork:
    """A bridge that the calling thread is on during a `with` block. `resolve` returns the addresses of a name."""

    def __init__(self, work: Path, resolve: Callable[[str], list[str]], search: str = ""):
        self.resolve, self.numbers, self.bridge = resolve, itertools.count(1), Bridge([])
        self.resolv_conf = work / "resolv.conf"
        self.resolv_conf.write_text(f"nameserver {CLIENT_IP}\n" + (search and f"search {search}\noptions ndots:5\n"))
        self.cleanup = contextlib.ExitStack()

    def __enter__(self) -> Self:
        try:
            self.cleanup.enter_context(self.bridge)
        except Unsupported as reason:
            pytest.skip(f"{reason}")
        # By default, a bridge has the lowest MAC address of its ports, so a new container could change it.
        ip(f"link set bridge address {BRIDGE_MAC}")
        self.serve(socketserver.UDPServer((CLIENT_IP, 53), self.answer))
        return self

    def __exit__(self, *_: object) -> None:
        self.cleanup.close()

    @property
    def client_launcher(self) -> list[str]:
        """A command that runs its arguments with the DNS settings of a container."""
        return ["unshare", "--mount", "sh", "-ec", f'mount --bind {self.resolv_conf} /etc/resolv.conf; exec "$@"', "sh"]

    @contextlib.contextmanager
    def attach(self) -> Iterator[tuple[str, int]]:
        """Yields a new IP address and the file descriptor of its namespace."""
        number = next(self.numbers)
        with inside(None) as namespace:
            self.bridge.namespaces[number] = namespace
        try:
            self.bridge.connect(number)
            yield f"10.0.0.{number}", namespace
            ip(f"link delete node{number}")
        finally:
            os.close(namespace)

    def publish(self, address: Address, target: Callable[[], Address | None]) -> None:
        """Forwards each connection to the address that `target` returns at that time."""

        def forward(client: socket.socket, *_: object) -> None:
            if not (destination := target()):
                return
            with contextlib.suppress(OSError), socket.create_connection(destination, 5) as server:
                while data := (source := select.select([client, server], [], [])[0][0]).recv(1 << 16):
                    (server if source is client else client).sendall(data)

        server = socketserver.ThreadingTCPServer(address, forward)  # type: ignore[arg-type]
        server.daemon_threads = True
        self.serve(server)

    def serve(self, server: socketserver.BaseServer) -> None:
        self.cleanup.enter_context(server)
        threading.Thread(target=server.serve_forever, args=[0.1], daemon=True).start()
        self.cleanup.callback(server.shutdown)

    def answer(self, request, client: Address, _server: object):
        """Responds to a DNS query (RFC 1035, section 4.1)."""
        query, connection = request
        labels, position = [], DNS_HEADER.size
        while length := query[position]:
            labels.append(query[position + 1 : position + 1 + length].decode().lower())
            position += 1 + length
        question, addresses = query[DNS_HEADER.size : position + 5], self.resolve(".".join(labels))
        records = [DNS_RECORD_A + socket.inet_aton(each) for each in addresses if question[-4:-2] == DNS_TYPE_A]
        flags = DNS_RESPONSE | (0 if addresses else DNS_NAME_ERROR)
        connection.sendto(
            DNS_HEADER.pack(query[:2], flags, 1, len(records), 0, 0) + question + b"".join(records), client
        )
