"""One side of the migration, as real clients see it. Nothing here uses Klamm's own client."""

from collections.abc import Callable, Iterable, Mapping
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple

import kafka
from confluent_kafka import OFFSET_BEGINNING, Consumer, IsolationLevel, KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, NewPartitions, NewTopic, OffsetSpec
from klamm_harness import WaitTimeout, poll

DEADLINE_S = 180
REQUEST_S = 10
Partition = tuple[str, int]


class Failure(Exception):
    """The migration went wrong, or the run did not show what it should."""


class Record(NamedTuple):
    key: bytes | None
    value: bytes | None
    # Its type, and milliseconds.
    timestamp: tuple[int, int]
    headers: list[tuple[str, bytes]] | None


# The records of each partition, by offset, in the order of their delivery.
Logs = dict[Partition, dict[int, Record]]


def wait_for[T](what: str, condition: Callable[[], T | None], pause_s: float = 0.5) -> T:
    """Returns the first result that is true. An error of the client counts as false: brokers come and go."""

    def attempt() -> Any:
        try:
            return condition()
        except KafkaException as error:
            return error

    try:
        result: T = poll(what, attempt, lambda outcome: outcome and not isinstance(outcome, KafkaException), DEADLINE_S, pause_s)
    except WaitTimeout as timeout:
        raise Failure(str(timeout)) from None
    return result


def results(futures: Mapping[Any, Any]) -> dict[Any, Any]:
    return {key: future.result() for key, future in futures.items()}


@dataclass(frozen=True)
class Side:
    name: str
    bootstrap: str

    def config(self, **settings: object) -> dict[str, object]:
        """In keywords, underscores stand for dots."""
        common = {"bootstrap.servers": self.bootstrap, "log_level": 0, "reconnect.backoff.max.ms": 500, "retry.backoff.max.ms": 500}
        return common | {key.replace("_", "."): value for key, value in settings.items()}

    def ask[T](self, what: str, request: Callable[[Any], T]) -> T:
        """Each attempt has a new client: librdkafka's admin keeps a leader that it has cached."""
        return wait_for(f"{self.name}: {what}", lambda: [request(AdminClient(self.config()))])[0]

    def create(self, topic: str, partitions: int, config: dict[str, str]) -> None:
        new = NewTopic(topic, partitions, config=config)
        self.ask(f"create {topic}", lambda admin: results(admin.create_topics([new], request_timeout=DEADLINE_S)))

    def delete(self, topic: str) -> None:
        self.ask(f"delete {topic}", lambda admin: results(admin.delete_topics([topic], request_timeout=DEADLINE_S)))

    def delete_group(self, group: str) -> None:
        """By kafka-python, because librdkafka's admin can crash while it looks for a coordinator."""
        with closing(kafka.KafkaAdminClient(bootstrap_servers=self.bootstrap)) as admin:
            admin.delete_groups([group])
        wait_for(f"{self.name} deletes {group}", lambda: not self.committed(group))

    def commit(self, group: str, partition: Partition, offset: int) -> None:
        wanted = [TopicPartition(*partition, offset)]
        with closing(Consumer(self.config(group_id=group))) as consumer:
            wait_for(f"{group} commits on {self.name}", lambda: not consumer.commit(offsets=wanted, asynchronous=False)[0].error)

    def grow(self, topic: str, partitions: int) -> None:
        new = NewPartitions(topic, partitions)
        self.ask(f"grow {topic}", lambda admin: results(admin.create_partitions([new], request_timeout=DEADLINE_S)))

    def trim(self, starts: dict[Partition, int]) -> None:
        wanted = [TopicPartition(*partition, start) for partition, start in starts.items()]
        self.ask("delete records", lambda admin: results(admin.delete_records(wanted, request_timeout=REQUEST_S)))

    def metadata(self) -> Any:
        return self.ask("metadata", lambda admin: admin.list_topics(timeout=REQUEST_S))

    def partitions(self, *topics: str) -> list[Partition]:
        """Of these topics, or of all but Kafka's internal ones."""
        listed = self.metadata().topics
        names = [name for name in listed if (name in topics if topics else not name.startswith("__"))]
        return sorted((name, index) for name in names for index in listed[name].partitions)

    def offsets(self, spec: Any, topics: Iterable[str], isolation: Any = IsolationLevel.READ_UNCOMMITTED) -> dict[Partition, int]:
        wanted = {TopicPartition(*partition): spec for partition in self.partitions(*topics)}
        options = {"isolation_level": isolation, "request_timeout": REQUEST_S}
        found = self.ask("list offsets", lambda admin: results(admin.list_offsets(wanted, **options))) if wanted else {}
        return {(each.topic, each.partition): result.offset for each, result in found.items()}

    def starts(self, *topics: str) -> dict[Partition, int]:
        return self.offsets(OffsetSpec.earliest(), topics)

    def ends(self, *topics: str) -> dict[Partition, int]:
        return self.offsets(OffsetSpec.latest(), topics)

    def wait_until_decided(self, *topics: str) -> None:
        """Until the markers of all transactions are written, which is after the producer has its response."""
        stable = partial(self.offsets, OffsetSpec.latest(), topics, IsolationLevel.READ_COMMITTED)
        wait_for(f"no transaction is open on {self.name}", lambda: stable() == self.ends(*topics))

    def wait_for_input(self, offsets: int, *topics: str) -> None:
        before = self.ends(*topics)
        wait_for(f"{self.name} takes records", lambda: all(end > before[each] + offsets for each, end in self.ends(*topics).items()))

    def committed(self, group: str) -> dict[Partition, int]:
        """By a consumer, because librdkafka's admin can crash while it looks for a coordinator."""
        wanted = [TopicPartition(*partition) for partition in self.partitions()]
        with closing(Consumer(self.config(group_id=group, isolation_level="read_uncommitted"))) as consumer:
            found = wait_for(f"{self.name}: the offsets of {group}", lambda: consumer.committed(wanted, REQUEST_S))
        return {(each.topic, each.partition): each.offset for each in found if each.offset >= 0}

    def committed_with_metadata(self, group: str) -> dict[Partition, tuple[int, str]]:
        """By kafka-python, because librdkafka's binding reads beyond the end of the metadata."""
        with closing(kafka.KafkaConsumer(bootstrap_servers=self.bootstrap, group_id=group, enable_auto_commit=False)) as consumer:
            found = {each: consumer.committed(kafka.TopicPartition(*each), metadata=True) for each in self.committed(group)}
        return {partition: (each.offset, each.metadata) for partition, each in found.items()}

    def read(self, isolation: str, *topics: str) -> Logs:
        logs: Logs = {partition: {} for partition in self.partitions(*topics)}
        unfinished = set(logs)
        settings = {"enable_auto_commit": False, "enable_partition_eof": True, "check_crcs": True, "fetch_wait_max_ms": 50}
        with closing(Consumer(self.config(group_id="reader", isolation_level=isolation, **settings))) as consumer:
            consumer.assign([TopicPartition(*partition, OFFSET_BEGINNING) for partition in logs])
            while unfinished:
                if (message := consumer.poll(DEADLINE_S)) is None:
                    raise Failure(f"{self.name}: these partitions were not read to their ends: {sorted(unfinished)}")
                partition = (message.topic(), message.partition())
                if not message.error():
                    if message.offset() <= next(reversed(logs[partition]), -1):
                        raise Failure(f"{self.name}: {partition} delivered offset {message.offset()} again, or out of order")
                    logs[partition][message.offset()] = Record(message.key(), message.value(), message.timestamp(), message.headers())
                elif message.error().code() == KafkaError._PARTITION_EOF:
                    unfinished.discard(partition)
                else:
                    raise Failure(f"{self.name}: reading {partition}: {message.error()}")
        return logs
