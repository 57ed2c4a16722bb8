"""A worker of a queue: a member of the share group that has the topic's name, through confluent-kafka.

    share_worker.py ADDRESSES TOPIC HISTORY

A record's value is a number in decimal. The worker releases every hundredth number at its first delivery, and accepts all else. For
each poll with records it appends three lines to the file HISTORY, each with one write, and between two newlines:

    got LIBRARY-PID NUMBER:COUNT ... .    the records and their delivery counts
    accepting LIBRARY-PID NUMBER ... .    after its work, before the acknowledgements leave
    accepted LIBRARY-PID NUMBER ... .     those that the broker has confirmed

It works until it is killed. The same exists for Java's client and for franz-go (testing/conformance/clients: ShareWorker.java,
share_worker.go). `share_queue.py` is the judge.
"""

import os
import signal
import sys
import time
from collections.abc import Iterable

from confluent_kafka import AcknowledgeType, ShareConsumer

RELEASED_ONE_IN = 100
# Kills are to find it with records.
WORK_S = 0.02
STUCK_S = 20
FAST = {"reconnect.backoff.ms": 20, "reconnect.backoff.max.ms": 200, "log_level": 0}


def report(history: int, kind: str, words: Iterable[object]) -> None:
    os.write(history, f"\n{kind} librdkafka-{os.getpid()} {' '.join(map(str, words))} .\n".encode())


def main(addresses: str, topic: str, path: str) -> None:
    history = os.open(path, os.O_WRONLY | os.O_APPEND)
    config = {"bootstrap.servers": addresses, "group.id": topic, "share.acknowledgement.mode": "explicit"}
    consumer = ShareConsumer(config | FAST)
    consumer.subscribe([topic])
    while True:
        # A worker that hangs is ended, and starts again.
        signal.alarm(STUCK_S)
        messages = [each for each in consumer.poll(1.0) if not each.error()]
        if not messages:
            continue
        report(history, "got", (f"{int(each.value())}:{each.delivery_count()}" for each in messages))
        time.sleep(WORK_S)
        accepting = []
        for each in messages:
            number = int(each.value())
            if number % RELEASED_ONE_IN == 0 and each.delivery_count() == 1:
                consumer.acknowledge(each, AcknowledgeType.RELEASE)
            else:
                consumer.acknowledge(each, AcknowledgeType.ACCEPT)
                accepting.append((each.partition(), number))
        report(history, "accepting", (number for _, number in accepting))
        confirmed = {place.partition for place, failure in consumer.commit_sync(10.0).items() if failure is None}
        report(history, "accepted", (number for partition, number in accepting if partition in confirmed))


if __name__ == "__main__":
    main(*sys.argv[1:4])
