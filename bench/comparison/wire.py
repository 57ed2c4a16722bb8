"""Kafka requests over a plain socket, where a client's threads or backoff would be in the way."""

import socket
import struct
import time

from brokers.errors import BenchError

PRODUCE, FETCH, API_VERSIONS = 0, 1, 18
# The clients' default for `max.partition.fetch.bytes`.
FETCH_BYTES = 1 << 20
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


def replay(connection: socket.socket, topic: str, partition: int) -> int:
    """Fetches a partition from offset 0 to its end, and returns the bytes of its batches."""
    one_partition = struct.pack(">i", 1) + string(topic) + struct.pack(">ii", 1, partition)
    offset, end, total = 0, 1, 0
    while offset < end:
        body = struct.pack(">iiiib", -1, 0, 1, FETCH_BYTES, 0) + one_partition + struct.pack(">qi", offset, FETCH_BYTES)
        response = call(connection, FETCH, 4, body)
        error, end, _, _, size = struct.unpack_from(">hqqii", response, 4 + len(one_partition))
        if error or size <= 0:
            raise BenchError(f"a fetch of partition {partition} at offset {offset} returned no records, with the error code {error}")
        at = len(response) - size
        # Kafka cuts the last batch off at the limit.
        while at + (length := 12 + int.from_bytes(response[at + 8 : at + 12])) <= len(response):
            base_offset, last_delta = struct.unpack_from(">q15xi", response, at)
            offset, total, at = base_offset + last_delta + 1, total + length, at + length
    return total
