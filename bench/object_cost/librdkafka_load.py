"""The load by librdkafka. loads.py describes the interface."""

import json
import os
import sys
import threading
import time
import zlib
from collections import Counter
from functools import partial
from typing import Any

from confluent_kafka import Consumer, Producer

POOL = os.urandom(8_000_009)


def fail(error: object) -> None:
    print(error, file=sys.stderr, flush=True)
    os._exit(1)


class Load:
    def __init__(self, bootstrap: str, client_id: str, topic: str) -> None:
        self.config, self.topic = {"bootstrap.servers": bootstrap, "client.id": client_id}, topic
        self.lock = threading.Lock()
        self.pending = self.checksum = 0
        self.latencies_ms = Counter[int]()
        self.consumers: list[list[int]] = []
        self.stopped = self.closed = False

    def acknowledge(self, sent_at: float, error: object, message: Any) -> None:
        if error:
            fail(error)
        latency_ms, checksum = round((time.monotonic() - sent_at) * 1000), zlib.crc32(message.value())
        with self.lock:
            self.latencies_ms[latency_ms] += 1
            self.checksum += checksum

    def produce(self, rate: float, record_bytes: int, batch_bytes: int) -> None:
        producer = Producer(self.config | ({"batch.size": str(batch_bytes)} if batch_bytes else {}))
        started_at, sent = time.monotonic(), 0
        while not self.stopped:
            if rate and (wait_s := started_at + sent / rate - time.monotonic()) > 0:
                producer.poll(wait_s + 0.001)  # poll rounds down to milliseconds
                continue
            start = sent * record_bytes % (len(POOL) - record_bytes)
            try:
                producer.produce(self.topic, POOL[start : start + record_bytes], on_delivery=partial(self.acknowledge, time.monotonic()))
                sent += 1
            except BufferError:
                producer.poll(0.1)
            if sent % 100 == 0:
                producer.poll(0)
        producer.flush()
        with self.lock:
            self.pending -= 1

    def transact(self, partitions: int, record_bytes: int) -> None:
        producer, value = Producer(self.config | {"transactional.id": "bench"}), POOL[:record_bytes]
        producer.init_transactions()
        while not self.stopped:
            started_at = time.monotonic()
            producer.begin_transaction()
            for partition in range(partitions):
                producer.produce(self.topic, value, partition=partition)
            producer.commit_transaction()
            with self.lock:
                self.latencies_ms[round((time.monotonic() - started_at) * 1000)] += partitions
                self.checksum += partitions * zlib.crc32(value)
        with self.lock:
            self.pending -= 1

    def consume(self, group: str, totals: list[int]) -> None:
        def assign(_consumer: object, partitions: list[object]) -> None:
            totals[2] = len(partitions)

        consumer = Consumer(self.config | {"group.id": group, "auto.offset.reset": "earliest"})
        consumer.subscribe([self.topic], on_assign=assign, on_revoke=lambda each, _: assign(each, []))
        while not self.closed:
            values = []
            for message in consumer.consume(10_000, 0.1):
                if message.error():
                    fail(message.error())
                values.append(message.value())
            totals[:2] = totals[0] + len(values), totals[1] + sum(map(zlib.crc32, values))
        consumer.close()

    def serve(self) -> None:
        for line in sys.stdin:
            with self.lock:
                match line.split():
                    case ["produce", rate, record_bytes, batch_bytes]:
                        self.pending += 1
                        threading.Thread(target=self.produce, args=(float(rate), int(record_bytes), int(batch_bytes))).start()
                    case ["transact", partitions, record_bytes]:
                        self.pending += 1
                        threading.Thread(target=self.transact, args=(int(partitions), int(record_bytes))).start()
                    case ["consume", group]:
                        self.consumers.append([0, 0, 0])
                        threading.Thread(target=self.consume, args=(group, self.consumers[-1])).start()
                    case ["stop"]:
                        self.stopped = True
                status = json.dumps({name: getattr(self, name) for name in ("pending", "checksum", "latencies_ms", "consumers")})
            print(status, flush=True)
        self.stopped = self.closed = True


if __name__ == "__main__":
    threading.excepthook = lambda failure: fail(failure.exc_value)
    Load(*sys.argv[1:]).serve()
