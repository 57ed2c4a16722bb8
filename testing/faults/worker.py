"""A worker of a pipeline: copies records of a topic to the same partitions of another one, exactly once, through confluent-kafka.

    worker.py ADDRESSES FROM TO TRANSACTIONAL_ID

It works until it is killed. The same exists for Java's client and for franz-go (testing/conformance/clients: Worker.java, worker.go).
"""

import signal
import sys

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

BATCH_MAX = 500
STUCK_S = 15
FAST = {"reconnect.backoff.ms": 20, "reconnect.backoff.max.ms": 200, "log_level": 0}


def insist(step, *arguments):
    """Repeats a step for as long as the client says that it may still succeed."""
    while True:
        try:
            return step(*arguments)
        except KafkaException as problem:
            if not problem.args[0].retriable():
                raise


class Worker:
    def __init__(self, addresses, source, target, name):
        self.source, self.target, self.batch = source, target, []
        servers = {"bootstrap.servers": addresses} | FAST
        self.producer = Producer(servers | {"transactional.id": name, "transaction.timeout.ms": 10000})
        insist(self.producer.init_transactions)
        more = {"group.id": target, "auto.offset.reset": "earliest", "isolation.level": "read_committed"}
        more |= {"enable.auto.commit": False, "session.timeout.ms": 6000, "heartbeat.interval.ms": 1000}
        self.consumer = Consumer(servers | more | {"partition.assignment.strategy": "range"})
        self.subscribe()

    def subscribe(self):
        # What was read before the partitions went is the next owner's.
        forget = lambda *_: self.batch.clear()
        self.consumer.subscribe([self.source], on_assign=forget, on_revoke=forget, on_lost=forget)

    def read(self):
        self.batch.clear()
        while len(self.batch) < BATCH_MAX and (message := self.consumer.poll(0.02 if self.batch else 1)):
            if not message.error():
                self.batch.append(message)
            elif message.error().code() == KafkaError.NOT_COORDINATOR:
                # librdkafka does not retry an OffsetFetch that reached the old coordinator: docs/use/groups.md.
                self.batch.clear()
                self.consumer.unsubscribe()
                self.subscribe()

    def offsets(self, messages, more):
        places = {message.partition(): message.offset() + more for message in messages}
        return [TopicPartition(self.source, part, offset) for part, offset in places.items()]

    def copy(self):
        self.producer.begin_transaction()
        for message in self.batch:
            self.producer.produce(self.target, message.value(), partition=message.partition())
        group = self.consumer.consumer_group_metadata()
        insist(self.producer.send_offsets_to_transaction, self.offsets(self.batch, 1), group)
        insist(self.producer.commit_transaction)

    def undo(self):
        insist(self.producer.abort_transaction)
        for first in self.offsets(reversed(self.batch), 0):
            try:
                self.consumer.seek(first)
            except KafkaException:
                pass  # the partition is another worker's by now

    def run(self):
        while True:
            # send_offsets_to_transaction can hang for ever after a broker came back, whatever its timeout
            # (github.com/confluentinc/librdkafka/issues/5456). Whoever hangs is ended, and starts again.
            signal.alarm(STUCK_S)
            self.read()
            if not self.batch:
                continue
            try:
                self.copy()
            except KafkaException as problem:
                if not problem.args[0].txn_requires_abort():
                    raise
                self.undo()


Worker(*sys.argv[1:5]).run()
