"""The soak's inputs, sent by a member of the team `shop`. They use raw requests, because client libraries refuse or split some of them.

Each input is a generator: it prepares, yields, runs, and yields its outcomes. An outcome is a Kafka error's name or an observation."""

import hashlib
import hmac
import json
import os
import random
import socket
import struct
import time
from base64 import b64decode, b64encode
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from io import BytesIO
from operator import xor
from threading import Event

import zstandard
from confluent_kafka import KafkaError
from kafka.record.util import calc_crc32c, encode_varint
from klamm_harness import Broker

MEMBER = "alice:alice-pw"
TIMEOUT_S = 180
PRODUCE, FETCH, SASL_HANDSHAKE, CREATE_TOPICS, SASL_AUTHENTICATE, INCREMENTAL_ALTER_CONFIGS = 0, 1, 17, 19, 36, 44
Steps = Iterator[Counter[str]]


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def array(items: list[bytes]) -> bytes:
    return struct.pack(">i", len(items)) + b"".join(items)


def varint(number: int) -> bytes:
    encoded = bytearray()
    encode_varint(number, encoded.append)
    return bytes(encoded)


def read_int(response: BytesIO, size: int) -> int:
    return int.from_bytes(response.read(size), "big", signed=True)


def read_string(response: BytesIO) -> bytes:
    return response.read(max(read_int(response, 2), 0))


def read_outcome(response: BytesIO) -> str:
    return str(KafkaError(code).name()) if (code := read_int(response, 2)) else "accepted"


def zstd_batch(chunk: bytes, repeats: int = 1) -> bytes:
    """A batch of one record whose value is `chunk` repeated. The value is streamed into the compressor, and never held whole."""
    size, compressor, now_ms = len(chunk) * repeats, zstandard.ZstdCompressor().compressobj(), int(time.time() * 1000)
    head = b"\0\0\0" + varint(-1) + varint(size)
    records = b"".join(map(compressor.compress, [varint(len(head) + size + 1), head, *[chunk] * repeats, b"\0"])) + compressor.flush()
    body: bytes = struct.pack(">hiqqqhii", 4, 0, now_ms, now_ms, -1, -1, -1, 1) + records
    return struct.pack(">qiibI", 0, len(body) + 9, -1, 2, calc_crc32c(body)) + body


@cache
def client_key(password: str, salt: str, iterations: int) -> bytes:
    return hmac.digest(hashlib.pbkdf2_hmac("sha256", password.encode(), b64decode(salt), iterations), b"Client Key", "sha256")


class Connection:
    """A connection on which the member has logged in."""

    def __init__(self, broker: Broker, slow: bool = False) -> None:
        self.socket, self.unread_bytes = socket.socket(), 0
        if slow:  # With loopback's large segments, the kernel would buffer megabytes of each response in the broker's place.
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1400)
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32768)
        self.socket.settimeout(TIMEOUT_S)
        host, port = broker.address.split(":")
        self.socket.connect((host, int(port)))
        self.log_in()

    def log_in(self) -> None:
        """SCRAM (RFC 5802). With PLAIN the broker derives a key for each login, and 3,000 logins take minutes."""
        user, password = MEMBER.split(":")
        self.call(SASL_HANDSHAKE, 1, string("SCRAM-SHA-256"))
        first = f"n={user},r={os.urandom(16).hex()}"
        challenge = self.authenticate(f"n,,{first}")
        nonce, salt, iterations = (field[2:] for field in challenge.split(","))
        key, final = client_key(password, salt, int(iterations)), f"c=biws,r={nonce}"
        signature = hmac.digest(hashlib.sha256(key).digest(), f"{first},{challenge},{final}".encode(), "sha256")
        self.authenticate(f"{final},p={b64encode(bytes(map(xor, key, signature, strict=False))).decode()}")

    def authenticate(self, message: str) -> str:
        response = self.call(SASL_AUTHENTICATE, 0, struct.pack(">i", len(message)) + message.encode())
        outcome, reason = read_outcome(response), read_string(response)
        assert outcome == "accepted", f"the login failed: {reason.decode()}"
        return response.read(read_int(response, 4)).decode()

    def send(self, key: int, version: int, body: bytes, client_id: str = "soak") -> None:
        frame = struct.pack(">hhi", key, version, 1) + string(client_id) + body
        self.socket.sendall(struct.pack(">i", len(frame)) + frame)

    def call(self, key: int, version: int, body: bytes, client_id: str = "soak") -> BytesIO:
        self.send(key, version, body, client_id)
        with self.socket.makefile("rb") as stream:
            if not (size := stream.read(4)):
                raise ConnectionError("the broker closed the connection")
            return BytesIO(stream.read(int.from_bytes(size, "big"))[4:])

    def create(self, names: list[str], partitions: int, *configs: str) -> list[str]:
        settings = array([b"".join(map(string, config.split("="))) for config in configs])
        topics = array([string(name) + struct.pack(">ihi", partitions, -1, 0) + settings for name in names])
        response = self.call(CREATE_TOPICS, 4, topics + struct.pack(">i?", TIMEOUT_S * 1000, False))
        response.seek(8)
        return [(read_string(response), read_outcome(response), read_string(response))[1] for _ in names]

    def produce(self, topic: str, batch: bytes, partition: int = 0) -> list[str]:
        data = array([string(topic) + array([struct.pack(">ii", partition, len(batch)) + batch])])
        response = self.call(PRODUCE, 7, struct.pack(">hhi", -1, -1, TIMEOUT_S * 1000) + data)
        response.seek(4 + len(string(topic)) + 8)
        return [read_outcome(response)]


def prepare_topic(broker: Broker, topic: str, partitions: int, *configs: str, megabytes: int = 0) -> None:
    connection, batch = Connection(broker), zstd_batch(os.urandom(100_000))
    outcomes = connection.create([topic], partitions, *configs)
    for n in range(megabytes * 10):
        outcomes += connection.produce(topic, batch, n % partitions)
    assert set(outcomes) == {"accepted"}, f"preparing {topic}: {Counter(outcomes)}"


def concurrently(broker: Broker, count: int, request: Callable[[Connection, int], list[str]]) -> Counter[str]:
    with ThreadPoolExecutor(count) as pool:
        return Counter(outcome for outcomes in pool.map(lambda n: request(Connection(broker), n), range(count)) for outcome in outcomes)


def consumers(broker: Broker, stop: Event) -> Steps:
    """3,000 consumers fetch with the Java client's default sizes, and read at most 32 KiB a second."""
    prepare_topic(broker, "shop.events", 8, megabytes=140)
    with ThreadPoolExecutor(4) as pool:
        connections = dict(enumerate(pool.map(lambda _: Connection(broker, slow=True), range(3000))))
    outcomes: Counter[str] = Counter()
    yield outcomes

    def fetch(n: int) -> None:
        partitions = array([struct.pack(">iqi", partition, n % 60, 1 << 20) for partition in range(8)])
        connections[n].send(FETCH, 4, struct.pack(">iiiib", -1, 500, 1, 50 << 20, 0) + array([string("shop.events") + partitions]))
        outcomes["fetches"] += 1

    for n, connection in connections.items():
        connection.socket.setblocking(False)
        fetch(n)
    while not stop.wait(1):
        for n, connection in list(connections.items()):
            try:
                if not (data := connection.socket.recv(32768)):
                    raise ConnectionError
                if not connection.unread_bytes:
                    connection.unread_bytes = 4 + int.from_bytes(data[:4], "big")
                    outcomes["responses with records" if connection.unread_bytes > 100_000 else "empty responses"] += 1
                connection.unread_bytes -= len(data)
                if not connection.unread_bytes:
                    fetch(n)
            except BlockingIOError:
                continue
            except ConnectionError:
                outcomes["disconnected"] += 1
                connections.pop(n).socket.close()
    yield outcomes


def partitions(broker: Broker, _stop: Event) -> Steps:
    """Ten CreateTopics requests, each for ten topics of 100,000 partitions."""
    yield Counter()
    yield concurrently(broker, 10, lambda connection, n: connection.create([f"shop.wide{n}-{m}" for m in range(10)], 100_000))


def exports(broker: Broker, stop: Event) -> Steps:
    """30 exported topics each get a zstd record of 200 MB that takes a few kilobytes."""
    for n in range(30):
        prepare_topic(broker, f"shop.export{n}", 1, "klamm.iceberg.mode=append")
    batch = zstd_batch(b"x" * 1_000_000, 200)
    yield Counter()
    outcomes = concurrently(broker, 30, lambda connection, n: connection.produce(f"shop.export{n}", batch))
    deadline = time.monotonic() + TIMEOUT_S
    while outcomes["rows or error rows"] < outcomes["accepted"] and time.monotonic() < deadline and not stop.wait(2):
        tables = broker.call("GET", "/api/v1/iceberg/tables", login=MEMBER)["tables"]
        outcomes["rows or error rows"] = sum((table["rows"] or 0) + (table["error_rows"] or 0) for table in tables)
    yield outcomes


def forks(broker: Broker, _stop: Event) -> Steps:
    """80 forks of a topic of 80 MB into the class `memory`."""
    prepare_topic(broker, "shop.orders", 1, megabytes=80)
    yield Counter()
    configs = "klamm.fork=shop.orders", "klamm.storage.class=memory"
    yield concurrently(broker, 80, lambda connection, n: connection.create([f"shop.fork{n}"], -1, *configs))


def audit(broker: Broker, _stop: Event) -> Steps:
    """Ten requests with a client id of 32 kB each name 1,500 groups, and change nothing."""

    def alter(connection: Connection, n: int) -> list[str]:
        groups = [b"\x20" + string(f"shop.{n}-{m}") + array([]) for m in range(1500)]
        response = connection.call(INCREMENTAL_ALTER_CONFIGS, 0, array(groups) + b"\0", client_id="c" * 32000)
        response.seek(8)
        return [(read_outcome(response), read_string(response), response.read(1), read_string(response))[0] for _ in groups]

    yield Counter()
    yield concurrently(broker, 10, alter)


def validation(broker: Broker, _stop: Event) -> Steps:
    """Ten records of 900 kB are validated against a pattern that takes minutes to match."""
    schema = {"schemaType": "JSON", "schema": json.dumps({"pattern": "[ab]*a[ab]{10000}c"})}
    schema_id = broker.call("POST", "/subjects/shop.validated-value/versions", schema, login=MEMBER)["id"]
    prepare_topic(broker, "shop.validated", 1, "klamm.value.schema.validation=payload")
    batch = zstd_batch(struct.pack(">bi", 0, schema_id) + json.dumps("".join(random.Random(1).choices("ab", k=900_000))).encode())
    yield Counter()
    yield concurrently(broker, 10, lambda connection, _: connection.produce("shop.validated", batch))


# Each input, and the outcomes that prove that it ran. Other errors, such as a denied request, prove nothing.
INPUTS: dict[str, tuple[Callable[[Broker, Event], Steps], set[str]]] = {
    "consumers": (consumers, {"responses with records"}),
    "partitions": (partitions, {"accepted", "POLICY_VIOLATION"}),
    "exports": (exports, {"rows or error rows"}),
    "forks": (forks, {"accepted", "POLICY_VIOLATION"}),
    "audit": (audit, {"accepted", "POLICY_VIOLATION"}),
    "validation": (validation, {"INVALID_RECORD"}),
}
