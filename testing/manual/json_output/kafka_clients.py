"""What librdkafka's clients keep open while the scenario looks at a broker, and the deletion of records."""

from collections.abc import Iterator
from contextlib import contextmanager

from confluent_kafka import OFFSET_END, Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from klamm_harness import DEADLINE_S, wait_for


@contextmanager
def group_member(address: str, group: str, topic: str) -> Iterator[None]:
    consumer = Consumer({"bootstrap.servers": address, "group.id": group, "enable.auto.commit": False})
    try:
        consumer.subscribe([topic])
        wait_for("a member reads", lambda: (message := consumer.poll(0.05)) is not None and not message.error())
        yield
    finally:
        consumer.close()


@contextmanager
def open_transaction(address: str, transaction: str, topic: str) -> Iterator[None]:
    producer = Producer({"bootstrap.servers": address, "transactional.id": transaction, "transaction.timeout.ms": 900_000})
    producer.init_transactions(DEADLINE_S)
    producer.begin_transaction()
    producer.produce(topic, b"pending")
    wait_for("the transaction's record is written", lambda: producer.flush(0.05) == 0)
    yield
    producer.abort_transaction(DEADLINE_S)


def delete_records(address: str, topic: str) -> None:
    admin = AdminClient({"bootstrap.servers": address})
    for future in admin.delete_records([TopicPartition(topic, 0, OFFSET_END)]).values():
        future.result(DEADLINE_S)
