"""A companion of the load on clusters: an idempotent producer and a group of two consumers, through confluent-kafka.

    companion.py ADDRESSES TOPIC PARTITIONS RATE HEALED_S

Nobody else writes to the topic, and the records of a partition are numbered from 0. So each record's offset is its number, whatever
happens to the brokers. The same exists for Java's client and for franz-go (testing/conformance/clients: Companion.java, companion.go).

Writes to stdout what no correct broker does (the checker's event "refused"). A line "end" on stdin ends the producing; the end of
stdin ends the process. After that, all must be acknowledged, and read by the group, within HEALED_S seconds. The first line is {"load": 0}, when
the topic is there. The last lines are the number of acknowledged records, {"load": N}, and {"load": "done"}.
"""

import json
import os
import struct
import sys
import threading
import time

from confluent_kafka import Consumer, KafkaError, Producer
from confluent_kafka.admin import AdminClient, NewTopic

PENDING_MAX = 500
FAST = {"reconnect.backoff.ms": 20, "reconnect.backoff.max.ms": 200, "log_level": 0}


def refuse(what):
    print(json.dumps({"event": "refused", "what": f"librdkafka: {what}"}), flush=True)


def listen(ending):
    for _ in sys.stdin:
        ending.set()
    os._exit(0)


class Companion:
    def __init__(self, addresses, topic, partitions):
        self.topic, self.acked = topic, 0
        self.sent, self.read = [0] * partitions, [set() for _ in range(partitions)]
        servers = {"bootstrap.servers": addresses} | FAST
        admin = AdminClient(servers)
        admin.create_topics([NewTopic(topic, partitions)])[topic].result(60)
        more = {"enable.idempotence": True, "message.timeout.ms": 0, "request.timeout.ms": 3000, "socket.timeout.ms": 5000}
        self.producer = Producer(servers | more)
        more = {"group.id": topic, "auto.offset.reset": "earliest", "auto.commit.interval.ms": 500, "session.timeout.ms": 6000}
        self.consumers = [Consumer(servers | more | {"heartbeat.interval.ms": 1000}) for _ in range(2)]
        for consumer in self.consumers:
            consumer.subscribe([topic])

    def send(self, part):
        number = self.sent[part]

        def delivered(error, message):
            if error:
                refuse(f"partition {part}: record {number} was given up: {error}")
            elif message.offset() not in (number, -1):
                refuse(f"partition {part}: record {number} was acknowledged with offset {message.offset()}")
            self.acked += 1

        self.producer.produce(self.topic, struct.pack(">q", number), partition=part, on_delivery=delivered)
        self.sent[part] += 1

    def step(self):
        self.producer.poll(0)
        for consumer in self.consumers:
            for message in consumer.consume(500, 0.02):
                if message.error():
                    if message.error().code() == KafkaError.NOT_COORDINATOR:
                        # librdkafka does not retry an OffsetFetch that reached the old coordinator: docs/use/groups.md.
                        consumer.unsubscribe()
                        consumer.subscribe([self.topic])
                        continue
                    refuse(f"a consumer was told: {message.error()}")
                    continue
                (number,) = struct.unpack(">q", message.value())
                if number != message.offset():
                    refuse(f"partition {message.partition()}: record {number} has offset {message.offset()}")
                self.read[message.partition()].add(number)

    def produce(self, ending, rate):
        began, total = time.monotonic(), 0
        while not ending.is_set():
            due = int((time.monotonic() - began) * rate) - total
            if due > rate:  # a pause is not made up for
                began, total, due = time.monotonic(), 0, 1
            for _ in range(min(due, PENDING_MAX - (sum(self.sent) - self.acked))):
                self.send(total % len(self.sent))
                total += 1
            self.step()

    def settle(self, healed_s):
        deadline = time.monotonic() + healed_s
        while unread := sum(self.sent) - sum(map(len, self.read)) or sum(self.sent) - self.acked:
            if time.monotonic() > deadline:
                return refuse(f"{unread} records are not acknowledged, or not read by the group, after {healed_s} s")
            self.step()


def main(addresses, topic, partitions, rate, healed_s):
    ending = threading.Event()
    threading.Thread(target=listen, args=[ending], daemon=True).start()
    companion = Companion(addresses, topic, partitions)
    print('{"load": 0}', flush=True)
    companion.produce(ending, rate)
    companion.settle(healed_s)
    print(f'{{"load": {companion.acked}}}\n{{"load": "done"}}', flush=True)
    os._exit(0)


main(sys.argv[1], sys.argv[2], *map(int, sys.argv[3:6]))
