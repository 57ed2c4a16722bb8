"""Kafka requests over a plain socket, where a client's threads or backoff would be in the way."""

import socket
import struct
import time

from .errors import BenchError

PRODUCE, API_VERSIONS = 0, 18
TIMEOUT_S = 60
# Length, attributes, timestamp delta, offset delta, no key, an empty value, no headers.
EMPTY_RECORD = bytes([12, 0, 0, 0, 1, 0, 0])


def connect(address: str, source: str = "127.0.0.1") -> socket.socket:
    host, _, port = address.partition(":")
    return socket.create_connection((host, int(port)), TIMEOUT_S, (source, 0))


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def call(connection: socket.socket, key: int, version: int, body: bytes = b"") -> bytes:
    """Returns the body of the response."""
    request = struct.pack(">hhi", key, version, 0) + string("bench") + body
    connection.sendall(len(request).to_bytes(4) + request)
    with connection.makefile("rb") as stream:
        size = int.from_bytes(stream.read(4))
        response = stream.read(size)
    if not size or len(response) < size:
        raise BenchError("the broker closed a connection")
    return response[4:]


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def produce_empty_record(connection: socket.socket, topic: str, partition: int) -> bool:
    """Whether the record was acknowledged, with `acks=all`."""
    now_ms = int(time.time() * 1000)
    checked = struct.pack(">hiqqqhii", 0, 0, now_ms, now_ms, -1, -1, -1, 1) + EMPTY_RECORD
    batch = struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked
    one_partition = struct.pack(">i", 1) + string(topic) + struct.pack(">ii", 1, partition)
    body = struct.pack(">hhi", -1, -1, TIMEOUT_S * 1000) + one_partition + len(batch).to_bytes(4) + batch
    return call(connection, PRODUCE, 7, body).startswith(one_partition + bytes(2))
