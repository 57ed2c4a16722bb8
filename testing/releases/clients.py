"""Writing, reading and waiting with librdkafka, for the workload and for the tests."""

from collections.abc import Callable, Iterable, Mapping
from contextlib import closing
from typing import Any

from cluster import Cluster
from confluent_kafka import OFFSET_BEGINNING, Consumer, IsolationLevel, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic, OffsetSpec, ResourceType
from klamm_harness import DEADLINE_S, PASSWORD, poll, wait_for

Partition = tuple[str, int]
# A whole minute, long ago.
BEGIN_MS = 1_700_000_040_000
# The names of background work whose owner is revoked begin with this.
HALTED = "halted"
# While shards move between brokers.
TRANSIENT = [
    KafkaError.LEADER_NOT_AVAILABLE,
    KafkaError.NOT_LEADER_FOR_PARTITION,
    KafkaError.FENCED_LEADER_EPOCH,
    KafkaError.UNKNOWN_LEADER_EPOCH,
    KafkaError.OFFSET_NOT_AVAILABLE,
    KafkaError.UNKNOWN_TOPIC_OR_PART,
    KafkaError.COORDINATOR_LOAD_IN_PROGRESS,
    KafkaError.COORDINATOR_NOT_AVAILABLE,
    KafkaError.NOT_COORDINATOR,
    KafkaError._NOENT,  # librdkafka's error for a request whose partitions have no leader yet
]


def retried[T](request: Callable[..., T], *arguments: object, **keywords: object) -> T:
    """For the requests that librdkafka does not repeat by itself."""

    def attempt() -> Any:
        try:
            return request(*arguments, **keywords)
        except KafkaException as error:
            if error.args[0].code() not in TRANSIENT:
                raise
            return error

    result: T = poll("the error passes", attempt, lambda outcome: not isinstance(outcome, KafkaException), pause_s_max=0.2)
    return result


def results(futures: Mapping[Any, Any]) -> list[Any]:
    return [future.result(DEADLINE_S) for future in futures.values()]


def topics(cluster: Cluster) -> dict[str, int]:
    """The number of partitions of each stored topic."""
    listed = cluster.admin.list_topics(timeout=DEADLINE_S).topics
    return {name: len(topic.partitions) for name, topic in listed.items() if name != "__consumer_offsets"}


def create_topic(cluster: Cluster, name: str, partitions: int = 1, config: dict[str, str] | None = None) -> None:
    results(cluster.admin.create_topics([NewTopic(name, partitions, config=config or {})]))
    wait_for(f"topic {name} is listed", lambda: name in topics(cluster))


def set_topic_config(cluster: Cluster, topic: str, key: str, value: str) -> None:
    change = ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET)
    results(cluster.admin.incremental_alter_configs([ConfigResource(ResourceType.TOPIC, topic, incremental_configs=[change])]))


def delete_records(cluster: Cluster, topic: str, partition: int, before: int) -> None:
    retried(lambda: results(cluster.admin.delete_records([TopicPartition(topic, partition, before)])))


def new_producer(cluster: Cluster, **settings: object) -> Any:
    # With sparse connections, librdkafka waits half a second before it asks for a producer id.
    settings |= {"enable_sparse_connections": False}
    return Producer(cluster.client(enable_idempotence=True, topic_metadata_refresh_interval_ms=1000, **settings))


def send(producer: Any, topic: str, records: Iterable[dict[str, Any]], partition: int = 0) -> None:
    """Returns when all are acknowledged. Each record is the keyword arguments of `produce`."""
    errors = []
    for record in records:
        producer.produce(topic, partition=partition, on_delivery=lambda error, _: errors.append(error), **record)
    if producer.flush(DEADLINE_S) or any(errors):
        raise RuntimeError(f"not all records were written to {topic}: {errors}")


def write_error(producer: Any, topic: str, value: bytes, partition: int = 0) -> int | None:
    """Writes one record, and returns the code of its error."""
    errors: list[int | None] = []
    producer.produce(topic, value, partition=partition, on_delivery=lambda error, _: errors.append(error and error.code()))
    if producer.flush(DEADLINE_S):
        raise TimeoutError(f"the write to {topic} got no response")
    return errors[0]


def write_as(cluster: Cluster, user: str, mechanism: str, topic: str) -> int | None:
    """The error code of a write by a user."""
    login = {"security_protocol": "SASL_PLAINTEXT", "sasl_mechanism": mechanism, "sasl_username": user, "sasl_password": PASSWORD}
    return write_error(Producer(cluster.client(bootstrap_servers=",".join(cluster.sasl), **login)), topic, user.encode(), partition=2)


def commit(cluster: Cluster, group: str, positions: list[Any]) -> None:
    with closing(Consumer(cluster.client(group_id=group))) as consumer:
        for position in positions:
            retried(consumer.commit, offsets=[position], asynchronous=False)


def group_offsets(cluster: Cluster, group: str, partitions: Iterable[Partition]) -> list[Any]:
    """A consumer asks, because librdkafka's admin client crashes if the coordinator moves (its issue 5040)."""
    settings = cluster.client(group_id=group, isolation_level="read_uncommitted", enable_sparse_connections=False)
    with closing(Consumer(settings)) as consumer:
        positions = retried(consumer.committed, [TopicPartition(*partition) for partition in partitions], DEADLINE_S)
    return [position for position in positions if position.offset >= 0]


def offsets(cluster: Cluster, partitions: Iterable[Partition], spec: Any, committed: bool = False) -> dict[Partition, int]:
    wanted = {TopicPartition(*partition): spec for partition in partitions}
    level = IsolationLevel.READ_COMMITTED if committed else IsolationLevel.READ_UNCOMMITTED

    def ask() -> dict[Partition, int]:
        # librdkafka keeps a cached leader epoch, also after the broker has fenced it.
        topics(cluster)
        futures = cluster.admin.list_offsets(wanted, isolation_level=level)
        return {(each.topic, each.partition): future.result(DEADLINE_S).offset for each, future in futures.items()}

    return retried(ask)


def unstable(cluster: Cluster, names: Iterable[str]) -> set[str]:
    """The topics whose first partition has an open transaction."""
    partitions = [(name, 0) for name in names]
    stable, ends = (offsets(cluster, partitions, OffsetSpec.latest(), committed) for committed in (True, False))
    return {name for name, index in partitions if stable[name, index] != ends[name, index]}


def read(cluster: Cluster, partitions: Iterable[Partition], isolation: str = "read_committed") -> dict[Partition, list[Any]]:
    """All messages that a consumer gets."""
    messages: dict[Partition, list[Any]] = {partition: [] for partition in partitions}
    unfinished = set(messages)
    settings = {"enable_auto_commit": False, "enable_partition_eof": True, "check_crcs": True, "fetch_wait_max_ms": 20}
    # Retention may delete the first offset before it is fetched. By default, the consumer would then skip to the end.
    config = cluster.client(group_id="reader", isolation_level=isolation, auto_offset_reset="earliest", **settings)
    with closing(Consumer(config)) as consumer:
        # Without the leaders at hand, librdkafka asks for the offsets only after half a second.
        consumer.list_topics(timeout=DEADLINE_S)
        consumer.assign([TopicPartition(*partition, OFFSET_BEGINNING) for partition in messages])
        while unfinished:
            message = consumer.poll(DEADLINE_S)
            if message is None:
                raise TimeoutError(f"these partitions were not read to their ends: {sorted(unfinished)}")
            partition = (message.topic(), message.partition())
            if not message.error():
                messages[partition].append(message)
            elif message.error().code() == KafkaError._PARTITION_EOF:
                unfinished.discard(partition)
            else:
                raise KafkaException(message.error())
    return messages


def values(cluster: Cluster, topic: str) -> list[bytes | None]:
    """The committed values of the first partition."""
    return [message.value() for message in read(cluster, [(topic, 0)])[topic, 0]]


def static_member(cluster: Cluster, group: str, topic: str) -> Any:
    """A static member does not leave its group when it is closed, so it is stored with its assignment."""
    settings = {"group_instance_id": "member-1", "session_timeout_ms": 1_800_000, "max_poll_interval_ms": 1_800_000}
    consumer = Consumer(cluster.client(group_id=group, enable_auto_commit=False, auto_offset_reset="earliest", **settings))
    consumer.subscribe([topic])
    return consumer


def views_have_read_all(cluster: Cluster) -> bool:
    views = [view for view in cluster.sql("SHOW QUERIES") if not view["name"].startswith(HALTED)]
    return {(view["state"], view["lag"]) for view in views} == {("running", 0)}
