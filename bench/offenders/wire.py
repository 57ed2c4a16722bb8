"""The few Kafka requests that the benchmark needs, as bytes. A client library would build each request anew, on the broker's cores."""

import socket
import struct
from collections.abc import Sequence

from brokers.errors import BenchError

TIMEOUT_S = 60
ACKS_ALL = -1
GZIP = 1
INVALID_RECORD = 87


def unsigned_varint(value: int) -> bytes:
    return bytes([value]) if value < 0x80 else bytes([value & 0x7F | 0x80]) + unsigned_varint(value >> 7)


def varint(value: int) -> bytes:
    return unsigned_varint(value << 1 ^ value >> 63)


def string(text: str) -> bytes:
    return struct.pack(">h", len(text.encode())) + text.encode()


def compact_string(text: str) -> bytes:
    return unsigned_varint(len(text.encode()) + 1) + text.encode()


def crc32c(data: bytes) -> int:
    table = list(range(256))
    for _ in range(8):
        table = [entry >> 1 ^ 0x82F63B78 * (entry & 1) for entry in table]
    crc = 0xFFFFFFFF
    for byte in data:
        crc = table[(crc ^ byte) & 0xFF] ^ crc >> 8
    return crc ^ 0xFFFFFFFF


def record(value: bytes, offset_delta: int = 0) -> bytes:
    """A record without key and headers."""
    body = b"\0" + varint(0) + varint(offset_delta) + varint(-1) + varint(len(value)) + value + varint(0)
    return varint(len(body)) + body


def batch(records: bytes, timestamp_ms: int, count: int = 1, codec: int = 0) -> bytes:
    """A batch without a producer id, so it can be sent repeatedly. The caller compresses `records`."""
    checked = struct.pack(">hiqqqhii", codec, count - 1, timestamp_ms, timestamp_ms, -1, -1, -1, count) + records
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked


def frame(api_key: int, version: int, body: bytes, client_id: str = "bench") -> bytes:
    """The body of a flexible version must begin with the header's tagged fields."""
    request = struct.pack(">hhi", api_key, version, 0) + string(client_id) + body
    return struct.pack(">i", len(request)) + request


def produce(topic: str, batches: Sequence[bytes], acks: int = 1) -> bytes:
    """Produce v3, with one batch for each of the first partitions."""
    body = struct.pack(">hhii", -1, acks, TIMEOUT_S * 1000, 1) + string(topic) + struct.pack(">i", len(batches))
    return frame(0, 3, body + b"".join(struct.pack(">ii", index, len(each)) + each for index, each in enumerate(batches)))


def produce_errors(response: bytes) -> list[int]:
    """The error code of each partition."""
    (topic_bytes,) = struct.unpack_from(">h", response, 4)
    return [error for _, error, _, _ in struct.iter_unpack(">ihqq", response[10 + topic_bytes : -4])]


def fetch(topic: str, client_id: str) -> bytes:
    """Fetch v4, of partition 0 from its beginning."""
    body = struct.pack(">iiiibi", -1, TIMEOUT_S * 1000, 1, 50 << 20, 0, 1) + string(topic) + struct.pack(">iiqi", 1, 0, 0, 50 << 20)
    return frame(1, 4, body, client_id)


def init_producer_id(transactional_id: str) -> bytes:
    """InitProducerId v0."""
    return frame(22, 0, string(transactional_id) + struct.pack(">i", TIMEOUT_S * 1000))


def list_transactions(pattern: str) -> bytes:
    """ListTransactions v2, with no filter but the pattern."""
    return frame(66, 2, b"\0\1\1" + struct.pack(">q", -1) + compact_string(pattern) + b"\0")


def join_by_pattern(group: str, pattern: str) -> bytes:
    """ConsumerGroupHeartbeat v1 of a new member."""
    member = compact_string(group) + compact_string("m") + struct.pack(">ibbi", 0, 0, 0, TIMEOUT_S * 1000)
    return frame(68, 1, b"\0" + member + b"\0" + compact_string(pattern) + b"\0\1\0")


def assigned_topic_count(response: bytes) -> int | None:
    """The number of topics, below 127, in the response to `join_by_pattern`. None if it has an error or no assignment."""
    if response[5:10] != b"\0\0\0" + compact_string("m") or response[18] != 1:
        return None
    return response[19] - 1


class Connection:
    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), TIMEOUT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def read(self, size: int) -> bytes:
        data = bytearray()
        while len(data) < size:
            if not (piece := self.socket.recv(size - len(data))):
                raise BenchError("the broker closed a connection")
            data += piece
        return bytes(data)

    def receive(self) -> bytes:
        """The next response, after its correlation id."""
        return self.read(int.from_bytes(self.read(4)))[4:]

    def call(self, request: bytes) -> bytes:
        self.socket.sendall(request)
        return self.receive()

    def close(self) -> None:
        self.socket.close()
