"""A paced load of single records by librdkafka, with readers at the tail. loads.py describes the protocol.

The clients stay from `start-steady` until the process ends; each `run-steady` is one round. SteadyLoad.java is the same load in Java."""

import json
import random
import sys
import threading
import time
from collections.abc import Callable
from functools import partial

from confluent_kafka import Consumer, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec

Job = dict[str, str]
Reply = dict[str, float]
TIMEOUT_S = 60
SEQUENCE_BYTES = 8
ANY_PARTITION = -1


class Receipts:
    """When the records of one round were acknowledged to one producer, or reached one reader."""

    def __init__(self, expected: range) -> None:
        self.expected = expected
        self.times: dict[int, float] = {}

    def add(self, sequence: int) -> None:
        if sequence in self.times or sequence not in self.expected:
            raise RuntimeError(f"record {sequence} arrived twice, or at the wrong client")
        self.times[sequence] = time.monotonic()

    def missing(self) -> int:
        return len(self.expected) - len(self.times)


def quantile_ms(receipts: list[Receipts], planned: Callable[[int], float], share: float) -> float:
    ordered = sorted(at - planned(sequence) for each in receipts for sequence, at in each.times.items())
    return ordered[int(len(ordered) * share)] * 1000


class Clients:
    """A value is its sequence number and a fixed filler. Records go to the producers in turn, and to the topics in turn.

    Reader N reads topic N, modulo their number. With `subscribe`, it is the only member of a consumer group."""

    def __init__(self, job: Job) -> None:
        self.topics, self.partitions = job["topic"].split(","), int(job["partitions"])
        self.filler = random.Random(0).randbytes(int(job["record_bytes"]) - SEQUENCE_BYTES)
        self.sent = 0
        self.errors: list[Exception] = []
        self.acknowledged: list[Receipts] = []
        self.read: list[Receipts] = []
        common = {"bootstrap.servers": job["bootstrap"]}
        config = {key.removeprefix("config."): value for key, value in job.items() if key.startswith("config.")} | common
        self.producers = [Producer(config | {"on_delivery": partial(self.delivered, index)}) for index in range(int(job["producers"]))]
        self.readers = [self.reader(common, index, job["subscribe"] == "1") for index in range(int(job["readers"]))]
        for producer in self.producers:
            self.spawn(partial(producer.poll, TIMEOUT_S))
        for index in range(len(self.readers)):
            self.spawn(partial(self.poll_reader, index))

    def reader(self, common: Job, index: int, subscribe: bool) -> Consumer:
        topic = self.topics[index % len(self.topics)]
        consumer = Consumer(common | {"group.id": f"{topic}-{index}", "enable.auto.commit": subscribe, "auto.offset.reset": "earliest"})
        if subscribe:
            consumer.subscribe([topic])
        else:
            admin, latest = AdminClient(common), {TopicPartition(topic, each): OffsetSpec.latest() for each in range(self.partitions)}
            ends = admin.list_offsets(latest, request_timeout=TIMEOUT_S)
            consumer.assign([TopicPartition(topic, each.partition, end.result().offset) for each, end in ends.items()])
        return consumer

    def spawn(self, poll: Callable[[], object]) -> None:
        def work() -> None:
            try:
                while True:
                    poll()
            except Exception as error:
                self.errors.append(error)

        threading.Thread(target=work, daemon=True).start()

    def sequence(self, message: Message) -> int:
        if message.error():
            raise KafkaException(message.error())
        value = message.value()
        if value[SEQUENCE_BYTES:] != self.filler:
            raise RuntimeError(f"partition {message.partition()} has a wrong value at offset {message.offset()}")
        return int.from_bytes(value[:SEQUENCE_BYTES])

    def delivered(self, index: int, _error: object, message: Message) -> None:
        self.acknowledged[index].add(self.sequence(message))

    def poll_reader(self, index: int) -> None:
        if (message := self.readers[index].poll(TIMEOUT_S)) is not None:
            self.read[index].add(self.sequence(message))

    def run(self, records: int, rate: int, round_robin: bool) -> Reply:
        """Returns when all records are acknowledged and have reached their readers. Each is timed from its planned time."""
        sequences, producers, topics = range(self.sent, self.sent + records), len(self.producers), len(self.topics)
        self.sent += records
        self.acknowledged = [Receipts(sequences[index::producers]) for index in range(producers)]
        self.read = [Receipts(sequences[index % topics :: topics]) for index in range(len(self.readers))]
        began, began_cpu_s = time.monotonic(), time.process_time()

        def planned(sequence: int) -> float:
            return began + (sequence - sequences.start) / rate

        for index, sequence in enumerate(sequences):
            if (wait_s := planned(sequence) - time.monotonic()) > 0:
                time.sleep(wait_s)
            partition = sequence // max(producers, topics) % self.partitions if round_robin else ANY_PARTITION
            value = sequence.to_bytes(SEQUENCE_BYTES) + self.filler
            self.producers[index % producers].produce(self.topics[index % topics], value, None, partition)
        self.wait_for_receipts()
        return {
            "seconds": time.monotonic() - began,
            "cpu_s": time.process_time() - began_cpu_s,
            "p50_ms": quantile_ms(self.acknowledged, planned, 0.5),
            "p99_ms": quantile_ms(self.acknowledged, planned, 0.99),
            "read_p99_ms": quantile_ms(self.read, planned, 0.99),
        }

    def wait_for_receipts(self) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while not self.errors:
            unacknowledged, unread = (sum(each.missing() for each in receipts) for receipts in (self.acknowledged, self.read))
            if not unacknowledged and not unread:
                return
            if time.monotonic() > deadline:
                raise RuntimeError(f"{unacknowledged} acknowledgements and {unread} reads are missing after {TIMEOUT_S} s")
            time.sleep(0.005)
        raise self.errors[0]


def main() -> None:
    clients = None
    for line in sys.stdin:
        job = dict(field.split("=", 1) for field in line.rstrip("\n").split("\t"))
        try:
            if clients is None:
                clients, reply = Clients(job), "{}"
            else:
                reply = json.dumps(clients.run(int(job["records"]), int(job["rate"]), job["round_robin"] == "1"))
        except Exception as error:
            reply = json.dumps({"error": f"{job['operation']}: {error}"})
        print(reply, flush=True)


if __name__ == "__main__":
    main()
