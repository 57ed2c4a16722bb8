"""The topics, and the clients that work on Kafka and then on Klamm: producers, consumers and a Kafka Streams application."""

import itertools
import random
import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from brokers.processes import Server
from brokers.tools import CACHE, ROOT
from confluent_kafka import Consumer, KafkaException, Producer
from sides import DEADLINE_S, REQUEST_S, Failure, Partition, Side, wait_for

COMPACT = {"cleanup.policy": "compact", "segment.ms": "3000"}
# Partitions and configuration.
TOPICS: dict[str, tuple[int, dict[str, str]]] = {
    # A backlog, which keeps the throttled mirror behind during the first kills.
    "history": (3, {}),
    # Written by idempotent producers. The start of `audit` is deleted again and again.
    "orders": (3, {}),
    "audit": (2, {"message.timestamp.type": "LogAppendTime"}),
    "profiles": (2, COMPACT),
    # Written in transactions.
    "lines": (3, {}),
    "payments": (3, {}),
    "balances": (2, COMPACT),
    # The application counts the words of `lines`.
    "counts": (3, {}),
}
# What the groups and the application read.
INPUTS = ("orders", "lines", "payments")
APPLICATION = "count-lines"
REPARTITION = f"{APPLICATION}-counts-repartition"
COMPACTED = ("profiles", "balances", f"{APPLICATION}-counts-changelog")
# Each group's topic and protocol.
GROUPS = {"billing": ("orders", "classic"), "accounting": ("payments", "consumer")}
BACKLOG_RECORDS = 20_000
KEYS = 50
PAUSE_S = 0.25
ABORTED_SHARE = 0.25


@dataclass
class Ledger:
    """What the producers were told, by topic and value. A transaction that ended with an error is in neither set."""

    acknowledged: set[tuple[str, bytes]] = field(default_factory=set)
    aborted: set[tuple[str, bytes]] = field(default_factory=set)
    # Each record has its own.
    numbers: itertools.count[int] = field(default_factory=itertools.count)


class Worker:
    """Runs a client in a thread until `stop`, which raises the client's error."""

    def __init__(self, work: Callable[[threading.Event], None]) -> None:
        self.stopping, self.errors = threading.Event(), list[Exception]()

        def run() -> None:
            try:
                work(self.stopping)
            except Exception as error:
                self.errors.append(error)

        self.thread = threading.Thread(target=run, daemon=True)
        self.thread.start()

    def stop(self) -> None:
        self.stopping.set()
        self.thread.join(DEADLINE_S)
        if self.errors or self.thread.is_alive():
            raise Failure(f"a client failed: {self.errors[0]!r}" if self.errors else f"a client did not stop within {DEADLINE_S} s")


def fill(side: Side, topic: str, records: int, rng: random.Random) -> None:
    producer = Producer(side.config(enable_idempotence=True, batch_size=16384))
    for number in range(records):
        producer.produce(topic, rng.randbytes(1000), str(number))
    if producer.flush(DEADLINE_S):
        raise Failure(f"{side.name} did not take the records of {topic}")


def produce(side: Side, ledger: Ledger, rng: random.Random, stopping: threading.Event) -> None:
    errors = []

    def delivered(error: Any, message: Any) -> None:
        if error:
            errors.append(error)
        elif message.topic() == "orders":
            ledger.acknowledged.add((message.topic(), message.value()))

    settings = {"enable_idempotence": True, "compression_type": "zstd", "topic_metadata_refresh_interval_ms": 5000}
    producer = Producer(side.config(**settings) | {"on_delivery": delivered})
    while not stopping.wait(PAUSE_S):
        for number in itertools.islice(ledger.numbers, 8):
            value, key = f"record {number} ".ljust(100, "."), f"key-{rng.randrange(KEYS)}"
            timestamp = int(time.time() * 1000) - rng.randrange(2000)
            producer.produce("orders", value, key, headers={"number": str(number)}, timestamp=timestamp)
            producer.produce("audit", value, key)
            producer.produce("profiles", None if rng.random() < 0.1 else value, key)
        producer.poll(0)
    if producer.flush(DEADLINE_S) or errors:
        raise Failure(f"{side.name} did not acknowledge all records: {errors[:1]}")


def transact(name: str, side: Side, ledger: Ledger, rng: random.Random, stopping: threading.Event) -> None:
    """A line has a word of its own, and one that many have. After an error, a new producer ends the open transaction."""

    def new_producer() -> Any:
        producer = Producer(side.config(transactional_id=name, compression_type="lz4"))
        producer.init_transactions(REQUEST_S)
        return [producer]  # a producer with an empty queue is false

    def one(producer: Any) -> None:
        written = []
        producer.begin_transaction()
        for number in itertools.islice(ledger.numbers, rng.randint(1, 6)):
            key = f"key-{rng.randrange(KEYS)}"
            value = f"line-{number} {key}".encode()
            for topic in ("lines", "payments", "balances"):
                producer.produce(topic, value, key)
            written += [("lines", value), ("payments", value)]
        # The records reach the log, and stay undecided for a while.
        producer.flush(REQUEST_S)
        time.sleep(rng.uniform(0, 2 * PAUSE_S))
        if rng.random() < ABORTED_SHARE:
            ledger.aborted.update(written)
            producer.abort_transaction(REQUEST_S)
        else:
            producer.commit_transaction(REQUEST_S)
            ledger.acknowledged.update(written)

    while True:
        (producer,) = wait_for(f"{side.name} accepts the transactional id {name}", new_producer)
        try:
            while not stopping.is_set():
                one(producer)
            return
        except KafkaException:
            producer.purge()


def producers(side: Side, ledger: Ledger, seed: int) -> list[Worker]:
    kinds: list[Callable[..., None]] = [produce, partial(transact, "writer-1"), partial(transact, "writer-2")]
    return [Worker(partial(kind, side, ledger, random.Random(f"{seed} {side.name} {index}"))) for index, kind in enumerate(kinds)]


class Member:
    """The only member of a group. It commits after each batch, and knows nothing of its predecessor."""

    def __init__(self, side: Side, group: str) -> None:
        self.side, self.group, self.topic = side, group, GROUPS[group][0]
        # The offsets that it got, in order.
        self.delivered: dict[Partition, list[int]] = {partition: [] for partition in side.partitions(self.topic)}
        self.leaving, self.finished = threading.Event(), threading.Event()
        self.worker = Worker(self.consume)

    def consume(self, stopping: threading.Event) -> None:
        settings = {"enable_auto_commit": False, "auto_offset_reset": "earliest", "isolation_level": "read_committed"}
        with closing(Consumer(self.side.config(group_id=self.group, group_protocol=GROUPS[self.group][1], **settings))) as consumer:
            consumer.subscribe([self.topic])
            last = {}
            while not self.leaving.is_set() and not stopping.is_set():
                for message in (message for message in consumer.consume(1000, 0.5) if not message.error()):
                    self.delivered[message.topic(), message.partition()].append(message.offset())
                    last[message.partition()] = message
                with suppress(KafkaException):  # the next commit makes up for it
                    consumer.commit(asynchronous=False)
            for message in last.values():
                wait_for(f"{self.group} commits", partial(consumer.commit, message, asynchronous=False))
            self.finished.set()
            stopping.wait()

    def finish(self) -> None:
        """Stops reading and commits, but stays in the group until `worker.stop`."""
        self.leaving.set()
        wait_for(f"{self.group} finishes", lambda: self.finished.is_set() or not self.worker.thread.is_alive(), 0.1)

    def has_reached(self, offsets: dict[Partition, int]) -> bool:
        return all(delivered and delivered[-1] >= offsets[partition] for partition, delivered in self.delivered.items())


def count_words(side: Side, folder: Path, stopping: threading.Event) -> None:
    """Kafka Streams with exactly_once_v2. It is started again if it gives up, and ends by SIGKILL."""
    environment = {"KLAMM_CACHE": str(CACHE), "JAVA_TOOL_OPTIONS": f"-Djava.io.tmpdir={folder}"}
    command: list[str | Path] = [ROOT / "testing/conformance/client", "word-count", side.bootstrap, "lines", "counts"]
    application = Server(command, folder / f"streams-{side.name}.log", environment)
    try:
        while not stopping.wait(0.2):
            if application.process.poll() is not None:
                print(f"the application ended on {side.name}, and is started again", flush=True)
                application.start()
    finally:
        application.kill()
