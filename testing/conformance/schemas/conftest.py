"""One broker for all tests. Each test has subjects and topics of its own."""

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient
from klamm_harness import Broker, Launcher, wait_for


class RegistryBroker(Broker):
    content_type = "application/vnd.schemaregistry.v1+json"

    def registry(self):
        """A client with an empty cache."""
        return SchemaRegistryClient({"url": self.url})

    def produce(self, topic, values, headers=None, **configs):
        """Sends the values as one batch, and returns each one's error."""
        producer, errors = Producer({"bootstrap.servers": self.address, "linger.ms": 5000} | configs), []
        producer.list_topics(topic, timeout=60)
        for value in values:
            producer.produce(topic, value, partition=0, headers=headers, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(60) == 0
        return errors

    def consume(self, topic, count):
        consumer, messages = Consumer({"bootstrap.servers": self.address, "group.id": "unused", "enable.auto.commit": False}), []
        consumer.assign([TopicPartition(topic, 0, 0)])

        def has_all():
            messages.extend(message for message in consumer.consume(count, 0.1) if not message.error())
            return len(messages) >= count

        wait_for(f"{count} records of {topic} arrive", has_all)
        consumer.close()
        assert len(messages) == count
        return messages


@pytest.fixture(scope="session")
def broker(tmp_path_factory):
    with Launcher(tmp_path_factory.mktemp("broker"), RegistryBroker) as start:
        yield start()
