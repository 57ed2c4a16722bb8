"""What the tests do with a broker, by librdkafka."""

import secrets

from confluent_kafka import Consumer, KafkaException, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from klamm_harness import DEADLINE_S, wait_for

Config = dict[str, str]


def brokers(config: Config) -> set[str]:
    admin = AdminClient(config)
    return {f"{broker.host}:{broker.port}" for broker in admin.list_topics(timeout=DEADLINE_S).brokers.values()}


def create_topic(config: Config, topic: str, partitions: int) -> None:
    admin = AdminClient(config)
    admin.create_topics([NewTopic(topic, partitions)], request_timeout=DEADLINE_S)[topic].result()


def produce(config: Config, topic: str, values: list[str]) -> None:
    """Sends the first value to partition 0, the second to partition 1, and so on."""
    producer, errors = Producer(config | {"enable.idempotence": "true"}), []
    for partition, value in enumerate(values):
        producer.produce(topic, value, partition=partition, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(DEADLINE_S) == 0 and not any(errors), errors


def consume(config: Config, topic: str, count: int, group: str = "") -> list[str]:
    """Reads so many values in a group, and commits."""
    own = {"group.id": group or secrets.token_hex(4), "auto.offset.reset": "earliest", "enable.auto.commit": "false"}
    consumer, values = Consumer(config | own), []

    def poll() -> bool:
        for message in consumer.consume(count, 0.1):
            if message.error():
                raise KafkaException(message.error())
            values.append((message.value() or b"").decode())
        return len(values) >= count

    try:
        consumer.subscribe([topic])
        wait_for(f"{count} records of {topic} arrive", poll)
        consumer.commit(asynchronous=False)
    finally:
        consumer.close()
    return sorted(values)
