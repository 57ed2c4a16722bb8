"""Real clients that write and read all the time, and record a history for testing/checker."""

import json
import struct
import threading
import time
import traceback
from collections import Counter
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from .processes import program, run
from .waiting import wait

WRITERS = 2
PAUSE_SECONDS = 0.05
GROUP_MEMBER, LAST_READER = 0, 1
VALUE = struct.Struct(">II")
CLIENT = {"log_level": 0, "reconnect.backoff.max.ms": 1000, "topic.metadata.refresh.interval.ms": 5000}


class Load:
    def __init__(self, bootstrap: str, folder: Path, config: dict[str, Any], topic: str, partitions: int, replicas: int) -> None:
        self.topic = topic
        self.history = folder / f"{topic}.jsonl"
        self.verdict = ""
        self._config = {"bootstrap.servers": bootstrap, **CLIENT, **config}
        self._parts = range(partitions)
        self._events: list[dict[str, Any]] = []
        self._errors: list[str] = []
        self._acked_end = [0] * partitions
        self._consumed_end = [0] * partitions
        self._longest_seconds = 0.0
        self._writing, self._open = True, True
        self._create_topic(replicas)
        self._writers = [self._start(partial(self._write, writer)) for writer in range(WRITERS)]
        self._reader = self._start(self._read)

    def _create_topic(self, replicas: int) -> None:
        admin = AdminClient(self._config)

        def is_created() -> bool:
            try:
                admin.create_topics([NewTopic(self.topic, len(self._parts), replicas)], request_timeout=30)[self.topic].result()
            except KafkaException as error:
                self._errors = [str(error)]
                return bool(error.args[0].code() == KafkaError.TOPIC_ALREADY_EXISTS)
            return True

        try:
            wait(f"the creation of topic {self.topic}", is_created)
        except AssertionError as late:
            raise AssertionError(f"{late}: {self._errors}") from None
        self._errors = []

    def _start(self, work: Callable[[], None]) -> threading.Thread:
        def guarded() -> None:
            try:
                work()
            except Exception:
                self._errors.append(traceback.format_exc())

        thread = threading.Thread(target=guarded, daemon=True)
        thread.start()
        return thread

    def _write(self, writer: int) -> None:
        producer = Producer({**self._config, "enable.idempotence": True, "message.timeout.ms": 0})
        sent = 0
        while self._writing:
            number, part = divmod(sent, len(self._parts))
            values = {"part": part, "writer": writer, "first": number, "count": 1}
            self._events.append({"event": "send_invoke", **values})
            producer.produce(self.topic, VALUE.pack(writer, number), partition=part, on_delivery=partial(self._delivered, values))
            sent += 1
            time.sleep(PAUSE_SECONDS)
            producer.poll(0)
        while self._open and producer.flush(0.5):
            pass

    def _delivered(self, values: dict[str, int], error: Any, message: Any) -> None:
        if error:
            self._errors.append(f"{values} was not acknowledged: {error}")
        # librdkafka knows no offset if the broker called a retry a duplicate.
        if error or message.offset() is None or message.offset() < 0:
            self._events.append({"event": "send_info", **values})
            return
        self._events.append({"event": "send_ok", **values, "offset": message.offset()})
        self._acked_end[values["part"]] = max(self._acked_end[values["part"]], message.offset() + 1)
        self._longest_seconds = max(self._longest_seconds, message.latency() or 0)

    def _consumer(self) -> Any:
        return Consumer({**self._config, "group.id": f"{self.topic}-readers", "auto.offset.reset": "earliest", "fetch.wait.max.ms": 200})

    def _poll(self, consumer: Any, reader: int, ends: list[int]) -> None:
        for message in consumer.consume(500, 0.2):
            if error := message.error():
                if error.fatal():
                    raise KafkaException(error)
                if reader == GROUP_MEMBER and error.code() == KafkaError.NOT_COORDINATOR:
                    # librdkafka does not retry an OffsetFetch that reached the old coordinator: docs/use/groups.md.
                    consumer.unsubscribe()
                    self._subscribe(consumer)
                continue
            records = [[message.offset(), VALUE.unpack(message.value())]]
            poll = {"part": message.partition(), "consumer": reader, "last": reader == LAST_READER, "records": records}
            self._events.append({"event": "poll", **poll})
            ends[message.partition()] = message.offset() + 1

    def _subscribe(self, consumer: Any) -> None:
        def assigned(_: Any, partitions: list[Any]) -> None:
            self._events.extend({"event": "seek", "consumer": GROUP_MEMBER, "part": each.partition} for each in partitions)

        consumer.subscribe([self.topic], on_assign=assigned)

    def _read(self) -> None:
        consumer = self._consumer()
        self._subscribe(consumer)
        try:
            while self._open:
                self._poll(consumer, GROUP_MEMBER, self._consumed_end)
        finally:
            consumer.close()

    def _wait(self, what: str, condition: Callable[[], bool]) -> None:
        try:
            wait(what, lambda: bool(self._errors) or condition())
        except AssertionError as late:
            raise AssertionError(f"{late}; acknowledged up to {self._acked_end}, consumed up to {self._consumed_end}") from None
        assert not self._errors, "\n".join(self._errors[:5])

    def progress(self) -> None:
        """Waits until new records were acknowledged and consumed on every partition."""
        before = list(map(max, self._acked_end, self._consumed_end, strict=False))
        acked, consumed = self._acked_end, self._consumed_end
        self._wait("new records on every partition", lambda: all(min(acked[p], consumed[p]) > before[p] for p in self._parts))

    def check(self) -> None:
        """Stops the load, reads all partitions again, and has the checker judge the history."""
        self.progress()
        self._writing = False
        self._wait("all records to be acknowledged", lambda: not any(writer.is_alive() for writer in self._writers))
        self._wait("the group to consume all records", lambda: all(self._consumed_end[p] >= self._acked_end[p] for p in self._parts))
        self.close()
        self._last_read()
        self.history.write_text("".join(json.dumps(event) + "\n" for event in self._events))
        verdict = run([program("KLAMM_CHECK_HISTORY"), self.history], {}, self.history.parent).stdout.strip()
        acked = Counter(event["event"] for event in self._events)["send_ok"]
        self.verdict = f"{acked} records acknowledged, the slowest after {self._longest_seconds:.1f} s; {verdict}"

    def _last_read(self) -> None:
        consumer = self._consumer()
        ends = [0] * len(self._parts)

        def has_all() -> bool:
            self._poll(consumer, LAST_READER, ends)
            return all(ends[part] >= self._consumed_end[part] for part in self._parts)

        try:
            consumer.assign([TopicPartition(self.topic, part, 0) for part in self._parts])
            self._wait("the last read", has_all)
        finally:
            consumer.close()

    def close(self) -> None:
        self._writing, self._open = False, False
        for thread in [*self._writers, self._reader]:
            thread.join(60)
