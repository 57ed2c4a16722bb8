"""Acknowledged records, committed offsets and the outcomes of transactions survive kill -9, on one broker and on three."""

from contextlib import ExitStack, closing

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from klamm_harness import DEADLINE_S, KLAMM, BrokerProcess, check_logs, claim_address, run, start_together

PARTITIONS = 4


class Cluster:
    """Its brokers are started as a user would: with flags, and without a subcommand."""

    def __init__(self, stack, folder, size):
        addresses, peers = ([claim_address(stack) for _ in range(size)] for _ in range(2))
        self.config = {"bootstrap.servers": ",".join(addresses), "reconnect.backoff.max.ms": 500}
        self.brokers = {}
        for node, address in enumerate(addresses, 1):
            flags = ["--listen", address, "--http=", "--data", f"data-{node}", "-c", f"node.id={node}"]
            flags += ["-c", "group.initial.rebalance.delay.ms=0", "-c", "klamm.journal.file.bytes=1MiB"]
            flags += ["--cluster", ",".join(peers)] if size > 1 else []
            self.brokers[node] = BrokerProcess(stack, folder / f"{node}.log", arguments=flags)
        start_together(self.brokers.values())
        run(KLAMM, "topic", "create", "orders", "--partitions", str(PARTITIONS), "-b", addresses[0])

    def crash(self):
        for broker in self.brokers.values():
            broker.kill()
        start_together(self.brokers.values())

    def producer(self, **config):
        return Producer(self.config | {"enable.idempotence": True} | config)

    def consumer(self, group, **config):
        return closing(Consumer(self.config | {"group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False} | config))


@pytest.fixture
def cluster(size, tmp_path):
    with ExitStack() as stack:
        yield Cluster(stack, tmp_path, size)
    check_logs(tmp_path.glob("*.log"))


def produce(producer, numbers):
    errors = []
    for number in numbers:
        producer.produce("orders", f"{number:01000}", partition=number % PARTITIONS, on_delivery=lambda error, _: errors.append(error))
    producer.flush(DEADLINE_S)
    assert errors == [None] * len(numbers)


def expect(consumer, numbers):
    """Joins the group, and checks that each partition continues with its share of the numbers, in order."""
    consumer.subscribe(["orders"])
    messages = consumer.consume(len(numbers), DEADLINE_S)
    assert not any(message.error() for message in messages)
    by_partition = sorted(messages, key=lambda message: message.partition())
    assert [int(message.value()) for message in by_partition] == sorted(numbers, key=lambda number: number % PARTITIONS)


@pytest.mark.parametrize("size", [1, 3])
def test_records_survive_a_crash(cluster):
    producer = cluster.producer()
    produce(producer, range(5000))
    cluster.crash()
    produce(producer, range(5000, 6000))
    with cluster.consumer("readers") as consumer:
        expect(consumer, range(6000))


@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_group_resumes_after_a_crash(cluster, protocol):
    produce(cluster.producer(), range(100))
    with cluster.consumer("billing", **{"group.protocol": protocol}) as consumer:
        expect(consumer, range(100))
        consumer.commit(asynchronous=False)
    produce(cluster.producer(), range(100, 200))
    cluster.crash()
    with cluster.consumer("billing", **{"group.protocol": protocol}) as consumer:
        expect(consumer, range(100, 200))


@pytest.mark.parametrize("size", [1, 3])
def test_only_committed_transactions_are_read(cluster):
    def begin(numbers, offset):
        producer = cluster.producer(**{"transactional.id": "checkout"})
        producer.init_transactions(DEADLINE_S)
        producer.begin_transaction()
        produce(producer, numbers)
        if offset:
            with cluster.consumer("source") as source:
                producer.send_offsets_to_transaction([TopicPartition("orders", 0, offset)], source.consumer_group_metadata(), DEADLINE_S)
        return producer

    begin(range(20), offset=1).commit_transaction(DEADLINE_S)
    begin(range(100, 120), offset=2).abort_transaction(DEADLINE_S)
    begin(range(200, 220), offset=3)
    cluster.crash()
    begin(range(20, 40), offset=None).commit_transaction(DEADLINE_S)
    with cluster.consumer("readers") as consumer, cluster.consumer("source") as source:
        expect(consumer, range(40))
        assert source.committed([TopicPartition("orders", 0)], DEADLINE_S)[0].offset == 1


@pytest.mark.parametrize("size", [3])
def test_any_two_brokers_take_writes(cluster):
    producer = cluster.producer()
    for each in (1, 2, 3):
        cluster.brokers[each].kill()
        produce(producer, range(each * 100, (each + 1) * 100))
        cluster.brokers[each].start()
    with cluster.consumer("readers") as consumer:
        expect(consumer, range(100, 400))
