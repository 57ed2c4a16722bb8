"""The load on a queue with a share group, and its judge, through confluent-kafka.

    share_queue.py ADDRESSES TOPIC HISTORY RECORDS RATE STALLED_S

Writes the numbers below RECORDS to TOPIC. Workers (`share_worker.py`) take them, and append what they do to the file HISTORY,
whose lines are so in the order of time. The judge finds a record that no worker went on to accept, a record that is delivered after
its acceptance was confirmed, and two deliveries of a record with the same count.

A library may hold back what it has fetched, so the judge goes by delivery counts: a delivery came after a confirmation if its count
is above all that were reported before. Such a delivery may have come first only if the confirmed worker itself was holding it,
because an acknowledgement does not say which delivery it is for. So that worker's next few polls are excused, and counted.

It speaks as `pipeline.py` does, and now and then says how many records the workers have taken. It is done after "end" on stdin, or
when they take none for STALLED_S seconds. Its figures go to a file beside HISTORY, with the suffix ".summary".
"""

import json
import os
import sys
import threading
import time
from array import array
from collections import Counter
from pathlib import Path

from confluent_kafka import KafkaError, Message, Producer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic, ResourceType

PARTITIONS = 6
# Each kill may cost a record one delivery.
DELIVERIES_MAX = 25
LOCK_S = 5
PENDING_MAX = 20_000
POLLS_EXCUSED = 3
SHOWN_MAX = 20
FAST = {"reconnect.backoff.ms": 20, "reconnect.backoff.max.ms": 200, "log_level": 0}


class Judge:
    def __init__(self, records: int) -> None:
        self.refused = self.taken = self.excused = self.repeated = 0
        # For each record: a bit for each delivery count that was seen, and whether a worker went on to accept it.
        self.counts = array("I", [0]) * records
        self.is_taken = bytearray(records)
        # The first confirmation of each record: the worker, its polls until then, and the highest count until then.
        self.confirmations: list[tuple[str, int, int] | None] = [None] * records
        self.polls: Counter[str] = Counter()
        self.confirmed: Counter[str] = Counter()

    def refuse(self, what: str) -> None:
        self.refused += 1
        if self.refused <= SHOWN_MAX:
            print(json.dumps({"event": "refused", "what": f"queue: {what}"}), flush=True)

    def tell(self, line: str) -> None:
        # A kill may have cut the line.
        if not line.endswith(" ."):
            return
        kind, worker, *words, _ = line.split()
        if kind == "got":
            self.polls[worker] += 1
            for word in words:
                number, _, count = word.partition(":")
                self.delivered(worker, int(number), int(count))
        elif kind == "accepting":
            for each in map(int, words):
                self.taken += not self.is_taken[each]
                self.is_taken[each] = True
        else:
            self.confirmed[worker.rpartition("-")[0]] += len(words)
            for each in map(int, words):
                if self.confirmations[each] is None:
                    self.confirmations[each] = (worker, self.polls[worker], self.counts[each].bit_length() - 1)

    def delivered(self, worker: str, number: int, count: int) -> None:
        if not 1 <= count <= DELIVERIES_MAX or self.counts[number] >> count & 1:
            self.refuse(f"{worker} got record {number} with the count {count}, which is out of range or was used before")
            return
        self.repeated += count > 1
        self.counts[number] |= 1 << count
        if confirmation := self.confirmations[number]:
            accepter, polls, highest = confirmation
            if count > highest and worker == accepter and self.polls[worker] <= polls + POLLS_EXCUSED:
                self.excused += 1
            elif count > highest:
                self.refuse(f"{worker} got record {number} with the count {count}, after {accepter} had its acceptance confirmed")

    def finish(self) -> str:
        """Refuses the records that are lost. Returns the figures."""
        lost = [number for number, is_taken in enumerate(self.is_taken) if not is_taken]
        if lost:
            never = sum(self.counts[number] == 0 for number in lost)
            self.refuse(f"{len(lost)} records were not accepted, and {never} of them never delivered; the first are {lost[:10]}")
        confirmed = ", ".join(f"{count} to {library}" for library, count in sorted(self.confirmed.items()))
        return f"acceptances confirmed: {confirmed}; {self.repeated} repeated deliveries, {self.excused} excused after a confirmation"


class Filler:
    def __init__(self, addresses: str, topic: str, judge: Judge) -> None:
        self.topic, self.judge, self.sent, self.began = topic, judge, 0, time.monotonic()
        servers = {"bootstrap.servers": addresses} | FAST
        admin = AdminClient(servers)
        values = {
            "share.auto.offset.reset": "earliest",
            "share.delivery.count.limit": DELIVERIES_MAX,
            "share.record.lock.duration.ms": LOCK_S * 1000,
        }
        entries = [ConfigEntry(key, str(value), incremental_operation=AlterConfigOpType.SET) for key, value in values.items()]
        # The group has the topic's name. It is configured first, so that no broker knows the topic without that.
        group = ConfigResource(ResourceType.GROUP, topic, incremental_configs=entries)
        admin.incremental_alter_configs([group])[group].result(60)
        admin.create_topics([NewTopic(topic, PARTITIONS)])[topic].result(60)
        more = {"enable.idempotence": True, "message.timeout.ms": 0, "request.timeout.ms": 3000, "socket.timeout.ms": 5000}
        self.producer = Producer(servers | more | {"batch.num.messages": 200, "delivery.report.only.error": True})

    def failed(self, error: KafkaError, _: Message) -> None:
        self.judge.refuse(f"a record was given up: {error}")

    def fill(self, records: int, rate: int) -> None:
        self.producer.poll(0)
        due = min(records, int((time.monotonic() - self.began) * rate), self.sent + PENDING_MAX - len(self.producer))
        while self.sent < due:
            self.producer.produce(self.topic, b"%d" % self.sent, partition=self.sent % PARTITIONS, on_delivery=self.failed)
            self.sent += 1


def listen(ending: threading.Event) -> None:
    for _ in sys.stdin:
        ending.set()
    os._exit(0)


def main(addresses: str, topic: str, path: Path, records: int, rate: int, stalled_s: int) -> None:
    ending = threading.Event()
    threading.Thread(target=listen, args=[ending], daemon=True).start()
    judge = Judge(records)
    filler = Filler(addresses, topic, judge)
    path.touch()
    print('{"load": 0}', flush=True)
    rest, reported, deadline = "", 0, time.monotonic() + stalled_s
    with path.open() as history:
        while time.monotonic() < deadline:
            time.sleep(0.05)
            filler.fill(records, rate)
            *lines, rest = (rest + history.read()).split("\n")
            for line in lines:
                judge.tell(line)
            if judge.taken > reported:
                reported, deadline = judge.taken, time.monotonic() + stalled_s
                print(f'{{"load": {reported}}}', flush=True)
            if reported == records and ending.is_set():
                # What the brokers still take for locked comes again within this time.
                deadline = min(deadline, time.monotonic() + LOCK_S + 3)
    path.with_suffix(".summary").write_text(judge.finish())
    print('{"load": "done"}', flush=True)
    os._exit(0)


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], Path(sys.argv[3]), int(sys.argv[4]), int(sys.argv[5]), int(sys.argv[6]))
