"""The bulk of a soak: large records for topics with different retention, from clients and topics that come and go.

    bulk.py ADDRESSES

After each round it prints {"load": MEGABYTES}, the sum of what was acknowledged. A record that is given up is a `refused` event of
the checker. It writes until it is killed.
"""

import contextlib
import itertools
import json
import os
import sys
from concurrent.futures import Future

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer
from confluent_kafka.admin import AdminClient, NewTopic

PARTITIONS = 6
VALUE_BYTES = 50_000
RECORDS_PER_ROUND = 2000
KEYS = 500
# Each round has a new producer. After so many rounds, the consumer and one topic are replaced, too.
ROUNDS_PER_TOPIC = 10
ADMIN_TIMEOUT_S = 20
# Each topic's configuration, and its share of the records.
TOPICS = {
    "by-time": ({"retention.ms": "10000"}, 8),
    "by-size": ({"retention.bytes": "30000000"}, 8),
    "compacted": ({"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.1"}, 1),
}
BRIEF_SHARE = 3


def has_ended(future: Future[None], harmless: int) -> bool:
    """Whether an administrative request has succeeded, now or in an earlier try."""
    try:
        future.result()
    except KafkaException as error:
        return bool(error.args[0].code() == harmless)
    return True


def create(admin: AdminClient, topic: str, config: dict[str, str]) -> None:
    new = [NewTopic(topic, PARTITIONS, config=config)]
    while not has_ended(admin.create_topics(new, request_timeout=ADMIN_TIMEOUT_S)[topic], KafkaError.TOPIC_ALREADY_EXISTS):
        pass


def delete(admin: AdminClient, topic: str) -> None:
    gone = KafkaError.UNKNOWN_TOPIC_OR_PART
    while not has_ended(admin.delete_topics([topic], request_timeout=ADMIN_TIMEOUT_S)[topic], gone):
        pass


def report(error: KafkaError | None, message: Message) -> None:
    if error:
        print(json.dumps({"event": "refused", "what": f"refused a record for {message.topic()}: {error.str()}"}), flush=True)


def write_round(config: dict[str, str], topics: list[str], consumer: Consumer) -> None:
    settings = {"enable.idempotence": "true", "message.timeout.ms": "0", "delivery.report.only.error": True}
    producer, value = Producer(config | settings), os.urandom(VALUE_BYTES)
    for number, topic in zip(range(RECORDS_PER_ROUND), itertools.cycle(topics)):
        producer.produce(topic, value, key=str(number % KEYS), on_delivery=report)
    while producer.flush(0.05):
        consumer.consume(500, 0)


def main(addresses: str) -> None:
    config = {"bootstrap.servers": addresses, "log_level": "0"}
    admin, rounds = AdminClient(dict(config)), 0
    for topic, (topic_config, _) in TOPICS.items():
        create(admin, topic, topic_config)
    lasting = [topic for topic, (_, share) in TOPICS.items() for _ in range(share)]
    for generation in itertools.count():
        brief = f"brief-{generation}"
        create(admin, brief, {})
        with contextlib.closing(Consumer(config | {"group.id": brief, "auto.offset.reset": "earliest"})) as consumer:
            consumer.subscribe([brief, "by-size"])
            for _ in range(ROUNDS_PER_TOPIC):
                write_round(config, lasting + [brief] * BRIEF_SHARE, consumer)
                rounds += 1
                print(json.dumps({"load": rounds * RECORDS_PER_ROUND * VALUE_BYTES // 1_000_000}), flush=True)
        delete(admin, brief)


if __name__ == "__main__":
    main(sys.argv[1])
