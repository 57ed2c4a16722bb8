"""A stand-in for an old Kafka. A Klamm behind it has the metadata and the offsets, and the stand-in itself responds to fetches."""

import contextlib
import gzip
import io
import socket
import socketserver
import struct
import threading
import time
import zlib
from typing import NamedTuple

FETCH, API_VERSIONS = 1, 18
FETCH_VERSION = 8
GZIP, LOG_APPEND_TIME = 1, 8
THROTTLE_TIME_MS = 50


class Entry(NamedTuple):
    """A message or a batch of the log."""

    last_offset: int
    encoded: bytes


def message(magic: int, offset: int, key: bytes | None, value: bytes | None, timestamp: int = -1, attributes: int = 0) -> Entry:
    body = struct.pack(">bb", magic, attributes) + (struct.pack(">q", timestamp) if magic else b"")
    for field in [key, value]:
        body += struct.pack(">i", -1) if field is None else struct.pack(">i", len(field)) + field
    return Entry(offset, struct.pack(">qiI", offset, 4 + len(body), zlib.crc32(body)) + body)


def wrapper(magic: int, last_offset: int, inner: list[Entry], timestamp: int = -1, attributes: int = 0) -> Entry:
    return message(magic, last_offset, None, gzip.compress(b"".join(each.encoded for each in inner)), timestamp, attributes | GZIP)


class OldKafka(socketserver.ThreadingTCPServer):
    """It serves `log` as the only partition. Like Kafka, it withholds each response that has more than `quota_bytes` of records."""

    daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Connection)
        self.address = f"127.0.0.1:{self.server_address[1]}"
        self.backend_port = 0
        self.log: list[Entry] = []
        self.quota_bytes = 1 << 30
        self.requests_while_throttled = 0
        # Byte strings of equal length that replace each other in the Klamm's responses.
        self.replacements: dict[bytes, bytes] = {}
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()


class Connection(socketserver.StreamRequestHandler):
    server: OldKafka
    throttled_until = 0.0

    def handle(self) -> None:
        backend_address = ("127.0.0.1", self.server.backend_port)
        with contextlib.suppress(OSError), socket.create_connection(backend_address) as backend, backend.makefile("rb") as responses:
            while length := self.rfile.read(4):
                request = self.rfile.read(int.from_bytes(length))
                self.server.requests_while_throttled += time.monotonic() < self.throttled_until
                api = int.from_bytes(request[:2])
                if api == FETCH:
                    response = self.fetch(io.BytesIO(request))
                else:
                    backend.sendall(length + request)
                    response = responses.read(int.from_bytes(responses.read(4)))
                    for old, new in self.server.replacements.items():
                        response = response.replace(old, new)
                if api == API_VERSIONS and (position := response.find(struct.pack(">hh", FETCH, 4), 6)) >= 0:
                    response = response[: position + 4] + struct.pack(">h", FETCH_VERSION) + response[position + 6 :]
                self.wfile.write(struct.pack(">i", len(response)) + response)

    def fetch(self, request: io.BytesIO) -> bytes:
        correlation_id, client_id_bytes = struct.unpack(">4x ih", request.read(10))
        request.read(client_id_bytes)
        bytes_max, topic_bytes = struct.unpack(">12x i 13x h", request.read(31))
        topic = request.read(topic_bytes)
        (offset,) = struct.unpack(">8x q", request.read(16))
        log = self.server.log
        unread = [each.encoded for each in log if each.last_offset >= offset]
        records = b"".join(unread)[: max(bytes_max, len(unread[0]))] if unread else b""
        if len(records) > self.server.quota_bytes:
            self.throttled_until = time.monotonic() + THROTTLE_TIME_MS / 1000
            return struct.pack(">iihii", correlation_id, THROTTLE_TIME_MS, 0, 0, 0)
        if not records:
            time.sleep(0.05)  # A short long poll.
        end = log[-1].last_offset + 1
        head = struct.pack(f">iihii h{topic_bytes}s i", correlation_id, 0, 0, 0, 1, topic_bytes, topic, 1)
        return head + struct.pack(">ihqqqii", 0, 0, end, end, 0, 0, len(records)) + records
