"""Apache Kafka and Klamm as librdkafka sees them. It judges whether two logs are equal, without the mirror's help."""

import contextlib
import pathlib
import shutil
import socket
import struct
import subprocess
import time
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Any, NamedTuple

from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, IsolationLevel, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewPartitions, NewTopic, OffsetSpec
from klamm_harness import DEADLINE_S, ENVIRONMENT, KLAMM, Broker, eventually

# librdkafka's pauses, which would be most of the tests' time.
PROMPT = {"retry.backoff.ms": 10, "retry.backoff.max.ms": 100, "reconnect.backoff.ms": 10, "reconnect.backoff.max.ms": 100}
LEVELS = ["read_committed", "read_uncommitted"]


class Record(NamedTuple):
    partition: int
    offset: int
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]] | None
    timestamp: tuple[int, int]  # its type, and milliseconds


class Batch(NamedTuple):
    base_offset: int
    codec: int
    checked: bytes  # the checksum and all that it covers, which the leader epoch is not part of


def result(futures: dict[Any, Any]) -> Any:
    """That of an admin client's call about one thing."""
    (future,) = futures.values()
    return future.result(DEADLINE_S)


def numbered(count: int, prefix: str = "record") -> list[bytes]:
    return [f"{prefix}-{number}".encode() for number in range(count)]


def send(producer: Any, topic: str, values: Iterable[bytes | dict[str, Any]], partition: int = 0) -> list[Any]:
    """Sends values, or the arguments of `produce`, as one batch. Returns each record's offset, or its error."""
    outcomes: list[Any] = []
    producer.list_topics(topic, timeout=DEADLINE_S)
    for value in values:
        fields = value if isinstance(value, dict) else {"value": value}
        producer.produce(topic, partition=partition, on_delivery=lambda error, sent: outcomes.append(error or sent.offset()), **fields)
    assert producer.flush(DEADLINE_S) == 0
    return outcomes


def receive(consumer: Any, count: int) -> list[Any]:
    messages: list[Any] = []
    until = time.monotonic() + DEADLINE_S
    while len(messages) < count:
        assert time.monotonic() < until, f"{len(messages)} of {count} records came"
        if (message := consumer.poll(0.1)) is not None:
            assert not message.error(), message.error()
            messages.append(message)
    return messages


class Cluster:
    """Changes return when they can be seen: Kafka's brokers learn of them after its controller has responded."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.admin: Any = AdminClient(self.settings())

    def client(self) -> dict[str, object]:
        return {"bootstrap.servers": self.address}

    def settings(self, **more: object) -> dict[str, object]:
        """Keywords have `_` for the dots of librdkafka's keys."""
        return self.client() | PROMPT | {"log_level": 2} | {key.replace("_", "."): value for key, value in more.items()}

    def partitions(self, topic: str) -> int:
        """0 if there is no such topic, or if it is so new that a partition has no leader."""
        found = self.admin.list_topics(timeout=DEADLINE_S).topics.get(topic)
        return len(found.partitions) if found and all(each.leader >= 0 for each in found.partitions.values()) else 0

    def create(self, topic: str, partitions: int = 1, **configs: object) -> None:
        config = {key.replace("_", "."): str(value) for key, value in configs.items()}
        result(self.admin.create_topics([NewTopic(topic, partitions, config=config)]))
        eventually(lambda: self.partitions(topic), partitions)

    def grow(self, topic: str, partitions: int) -> None:
        result(self.admin.create_partitions([NewPartitions(topic, partitions)]))
        eventually(lambda: self.partitions(topic), partitions)

    def delete(self, topic: str) -> None:
        result(self.admin.delete_topics([topic]))
        eventually(lambda: self.partitions(topic), 0)

    def topic_configs(self, topic: str, *keys: str) -> list[str]:
        described = result(self.admin.describe_configs([ConfigResource("topic", topic)]))
        return [described[key].value for key in keys]

    def configure(self, topic: str, **configs: object) -> None:
        """None returns a key to its default."""
        entries = [
            ConfigEntry(key.replace("_", "."), None, incremental_operation=AlterConfigOpType.DELETE)
            if value is None
            else ConfigEntry(key.replace("_", "."), str(value), incremental_operation=AlterConfigOpType.SET)
            for key, value in configs.items()
        ]
        result(self.admin.incremental_alter_configs([ConfigResource("topic", topic, incremental_configs=entries)]))

    def delete_records(self, topic: str, before: int, partition: int = 0) -> None:
        result(self.admin.delete_records([TopicPartition(topic, partition, before)]))

    def producer(self, **more: object) -> Any:
        """It creates no topics: one that outlives its use would bring a deleted topic back, whenever it next asks for metadata."""
        return Producer(self.settings(**{"linger_ms": 10_000, "allow_auto_create_topics": False, **more}))

    def produce(self, topic: str, values: Iterable[bytes | dict[str, Any]], partition: int = 0, **more: object) -> list[int]:
        offsets = send(self.producer(**more), topic, values, partition)
        assert all(isinstance(offset, int) for offset in offsets), offsets
        return offsets

    def transactional(self, transactional_id: str) -> Any:
        producer = self.producer(transactional_id=transactional_id, transaction_timeout_ms=600_000)
        producer.list_topics(timeout=DEADLINE_S)  # Without a connection, it would look for its coordinator half a second later.
        producer.init_transactions(DEADLINE_S)
        return producer

    @contextlib.contextmanager
    def consumer(self, group: str = "unused", **more: object) -> Iterator[Any]:
        usual = {"enable_auto_commit": False, "auto_offset_reset": "error", "fetch_wait_max_ms": 50, "check_crcs": True}
        with contextlib.closing(Consumer(self.settings(group_id=group, **usual | more))) as consumer:
            yield consumer

    def bounds(self, topic: str, level: str = "read_uncommitted") -> list[tuple[int, int]]:
        """The start and the end of each partition. Under read_committed, an open transaction is beyond the end."""
        partitions = [TopicPartition(topic, each) for each in range(self.partitions(topic))]
        if not partitions:
            return []

        def offsets(at: Any) -> list[int]:
            found = self.admin.list_offsets(dict.fromkeys(partitions, at), isolation_level=IsolationLevel[level.upper()])
            return [found[each].result(DEADLINE_S).offset for each in partitions]

        return list(zip(offsets(OffsetSpec.earliest()), offsets(OffsetSpec.latest()), strict=True))

    def read(self, topic: str, level: str = "read_committed") -> list[Record]:
        bounds = self.bounds(topic)
        records, unread = [], set(range(len(bounds)))
        until = time.monotonic() + DEADLINE_S
        with self.consumer(isolation_level=level, enable_partition_eof=True) as consumer:
            consumer.list_topics(topic, timeout=DEADLINE_S)
            consumer.assign([TopicPartition(topic, each, bounds[each][0]) for each in unread])
            while unread:
                assert time.monotonic() < until, f"the end of {topic} {unread} did not come"
                if (each := consumer.poll(0.1)) is None:
                    continue
                if not each.error():
                    records.append(Record(each.partition(), each.offset(), each.key(), each.value(), each.headers(), each.timestamp()))
                elif each.error().code() == KafkaError._PARTITION_EOF:
                    unread.discard(each.partition())
                else:
                    raise KafkaException(each.error())
        return sorted(records, key=lambda record: record[:2])

    def values(self, topic: str, level: str = "read_committed") -> list[bytes | None]:
        return [record.value for record in self.read(topic, level)]

    def batches(self, topic: str, partition: int = 0) -> list[Batch]:
        """Those of one Fetch of version 4. librdkafka shows no batches."""
        name, size = topic.encode(), 1 << 24
        request = struct.pack(">hhih iiiib", 1, 4, 0, 0, -1, 0, 0, size, 0)
        request += struct.pack(f">ih{len(name)}s iiqi", 1, len(name), name, 1, partition, 0, size)
        host, port = self.address.split(":")
        with socket.create_connection((host, int(port)), DEADLINE_S) as connection, connection.makefile("rb") as reader:
            connection.sendall(struct.pack(">i", len(request)) + request)
            response = reader.read(int.from_bytes(reader.read(4)))
        head = struct.Struct(f">12x {2 + len(name)}x 8x h 16x i")
        error, aborted = head.unpack_from(response)
        assert error == 0
        rest, batches = response[head.size + 16 * max(aborted, 0) + 4 :], []
        while rest:
            base_offset, length, attributes = struct.unpack_from(">qi 9x h", rest)
            batches.append(Batch(base_offset, attributes & 7, rest[17 : 12 + length]))
            rest = rest[12 + length :]
        return batches

    def commit(self, group: str, topic: str, offset: int, metadata: str = "", partition: int = 0) -> None:
        with self.consumer(group) as consumer:
            (committed,) = consumer.commit(offsets=[TopicPartition(topic, partition, offset, metadata)], asynchronous=False)
            assert not committed.error

    def committed(self, group: str) -> dict[tuple[str, int], tuple[int, str]]:
        """By topic and partition, the offset and its metadata."""
        found = result(self.admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)])).topic_partitions
        return {(each.topic, each.partition): (each.offset, each.metadata or "") for each in found or []}


class Klamm(Broker, Cluster):
    def __init__(self, folder: pathlib.Path, *configs: str, **more: Any) -> None:
        Broker.__init__(self, folder, "group.initial.rebalance.delay.ms=0", *configs, **more)

    def start(self, wait: bool = True) -> None:
        super().start(wait)
        Cluster.__init__(self, self.address)

    def kill(self) -> None:
        self.admin = None  # It would go on connecting.
        super().kill()

    def save(self) -> None:
        """Copies the data directory, between a kill and a start."""
        self.kill()
        shutil.copytree(self.folder / "klamm-data", self.folder / "saved")
        self.start()

    def return_to_saved(self) -> None:
        """Loses all that came after `save`."""
        self.kill()
        shutil.rmtree(self.folder / "klamm-data")
        (self.folder / "saved").rename(self.folder / "klamm-data")
        self.start()


class Dev(Klamm):
    """A broker in memory."""

    def start(self, wait: bool = True) -> None:
        self.arguments = ["dev", "--listen", self.address]
        super().start(wait)


def klamm(cluster: Cluster, *arguments: object, **environment: str) -> subprocess.CompletedProcess[str]:
    """Runs the command line, which may fail."""
    login = getattr(cluster, "login", None)
    command = [str(KLAMM), "-b", cluster.address, *(["--as", login] if login else []), *map(str, arguments)]
    return subprocess.run(command, env=ENVIRONMENT | environment, stdin=subprocess.DEVNULL, text=True, capture_output=True, check=False)


def assert_equal(source: Cluster, target: Cluster, topic: str) -> None:
    """Waits until the source has no open transaction and the target has caught up. Then consumers see the same on both."""
    eventually(lambda: source.bounds(topic, "read_committed") == source.bounds(topic))
    bounds = source.bounds(topic)
    assert bounds, f"the source has no topic {topic}"
    for level in LEVELS:
        eventually(partial(target.bounds, topic, level), bounds)
        assert target.read(topic, level) == source.read(topic, level)
