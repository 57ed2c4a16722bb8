"""What keeps a promotion from happening, and how clients go on after it."""

import concurrent.futures
import os
import re
import threading

import pytest
from clusters import LEVELS, assert_equal, numbered, receive, send
from confluent_kafka import KafkaError
from klamm_harness import eventually


def is_read_only(cluster, topic):
    (outcome,) = send(cluster.producer(), topic, [b"probe"])
    return isinstance(outcome, KafkaError) and outcome.code() == KafkaError.POLICY_VIOLATION


def test_members_and_producers_at_the_source_are_obstacles(kafka, target, mirror, name):
    kafka.create(name)
    kafka.produce(name, numbered(3))
    kafka.commit(name, name, 0)
    mirror.start()
    mirror.catch_up()
    enough = threading.Event()

    def write():
        producer = kafka.producer()
        while not enough.wait(0.1):
            send(producer, name, [b"more"])

    # The member also keeps the topic from being promoted if a busy machine holds up the producer.
    with kafka.consumer(name) as member, concurrent.futures.ThreadPoolExecutor() as threads:
        member.subscribe([name])
        receive(member, 1)
        writer = threads.submit(write)
        try:
            eventually(lambda: set(re.findall("members|still written", mirror.obstacles())), {"members", "still written"})
        finally:
            enough.set()
        writer.result()
    assert is_read_only(target, name)
    assert mirror.promote()["promoted"] == [name]
    assert_equal(kafka, target, name)


def test_an_open_transaction_is_an_obstacle_for_its_topic_only(kafka, target, mirror, name):
    quiet = f"{name}-quiet"
    for topic in [name, quiet]:
        kafka.create(topic)
    producer = kafka.transactional(name)
    producer.begin_transaction()
    send(producer, name, numbered(2))
    mirror.start()
    mirror.sync()
    assert "open transaction" in mirror.obstacles()
    assert is_read_only(target, quiet)
    assert mirror.promote("--topics", quiet)["promoted"] == [quiet]
    assert target.produce(quiet, [b"ours"]) == [0]
    kafka.produce(quiet, [b"theirs"] * 2)
    producer.commit_transaction()
    assert_equal(kafka, target, name)
    assert is_read_only(target, name)
    assert (mirror.status()["state"], mirror.topic(quiet)["state"], target.values(quiet)) == ("running", "promoted", [b"ours"])


def test_lag_is_an_obstacle_and_force_says_what_is_missing(kafka, target, mirror, name):
    kafka.create(name)
    producer = kafka.producer()
    for _ in range(12):
        send(producer, name, [os.urandom(900_000)])
    mirror.start("--throttle", "1KiB")
    mirror.sync()
    assert "lag" in mirror.obstacles()
    promotion = mirror.json("promote", "--force")
    ((_, end),) = target.bounds(name)
    assert promotion["missing"] == [{"topic": name, "partition": 0, "from": end, "source_end": 12}]
    assert target.produce(name, [b"next"]) == [end]


def test_a_stopped_mirror_copies_nothing_and_can_be_resumed(source, target, mirror_of, name):
    source.create(name)
    source.produce(name, numbered(3))
    mirror = mirror_of(source)
    mirror.start()
    mirror.catch_up()
    mirror.stop()
    source.produce(name, numbered(3, "later"))
    assert "stopped" in mirror.obstacles()
    assert (mirror.status()["state"], is_read_only(target, name), target.bounds(name)) == ("stopped", True, [(0, 3)])
    mirror.start()
    assert_equal(source, target, name)
    mirror.stop()
    assert mirror.json("promote", "--force")["promoted"] == [name]
    assert target.produce(name, [b"next"]) == [6]
    # Another attempt at the move.
    target.delete(name)
    mirror.start()
    assert_equal(source, target, name)
    assert is_read_only(target, name)


def test_a_lost_source_is_an_obstacle_but_for_force(start, target, mirror_of, name):
    source = start()
    source.create(name)
    source.produce(name, numbered(5))
    source.commit(name, name, 3)
    producer = source.transactional(name)
    producer.begin_transaction()
    send(producer, name, numbered(2, "undecided"))
    mirror = mirror_of(source)
    mirror.start()
    eventually(lambda: (mirror.topic(name).get("lag"), target.committed(name)), (2, {(name, 0): (3, "")}))
    source.kill()
    assert source.address in mirror.obstacles()
    promotion = mirror.json("promote", "--force")
    assert promotion["promoted"] == [name]
    assert promotion["missing"] == [{"topic": name, "partition": 0, "from": 5, "source_end": 7}]
    assert target.produce(name, [b"next"]) == [5]
    with target.consumer(name) as member:
        member.subscribe([name])
        assert [message.value() for message in receive(member, 3)] == [b"record-3", b"record-4", b"next"]


def test_consumers_go_on_at_the_next_record(kafka, target, mirror, name):
    """No comparison comes between their last commit and the promotion."""
    protocols = {"classic": 4, "consumer": 10}
    kafka.create(name)
    kafka.produce(name, numbered(10))
    mirror.start(interval="1h")
    mirror.catch_up()
    for protocol, count in protocols.items():
        with kafka.consumer(f"{name}-{protocol}", group_protocol=protocol, auto_offset_reset="earliest") as member:
            member.subscribe([name])
            member.commit(receive(member, count)[-1], asynchronous=False)
    promotion = mirror.promote()
    assert (promotion["promoted"], promotion["missing"], mirror.status()["state"]) == ([name], [], "promoted")
    assert mirror.json("verify")["differences"] == []
    target.produce(name, [b"next"])
    for protocol, count in protocols.items():
        with target.consumer(f"{name}-{protocol}", group_protocol=protocol) as member:
            member.subscribe([name])
            assert [message.offset() for message in receive(member, 11 - count)] == list(range(count, 11))
    mirror.stop()
    assert target.request("GET", mirror.path)[0] == 404
    target.grow(name, 2)
    target.configure(name, retention_ms=-1)


@pytest.mark.parametrize("origin", ["kafka", "klamm"])
def test_producers_go_on_whatever_ids_and_epochs_the_source_had(origin, request, start, mirror_of, name):
    """Two new Klamms give out the same producer ids. Restarts raise the source's leader epoch above the target's."""
    source, target = request.getfixturevalue("kafka") if origin == "kafka" else start(), start()

    def write(cluster, prefix, outcomes):
        producer = cluster.transactional(name)
        for outcome in outcomes:
            producer.begin_transaction()
            send(producer, name, [f"{prefix} {outcome}".encode()])
            getattr(producer, f"{outcome}_transaction")()
        cluster.produce(name, [f"{prefix} idempotent".encode()], enable_idempotence=True)
        cluster.produce(name, [f"{prefix} plain".encode()])

    source.create(name)
    for _ in range(3 if origin == "klamm" else 0):
        source.restart()
    write(source, "old", ["commit", "abort"])
    with source.consumer(name, auto_offset_reset="earliest") as member:
        member.subscribe([name])
        member.commit(receive(member, 2)[-1], asynchronous=False)
    mirror = mirror_of(source, target)
    mirror.start()
    mirror.promote()
    write(target, "new", ["commit", "abort"])
    expected = [f"{prefix} {kind}".encode() for prefix in ["old", "new"] for kind in ["commit", "idempotent", "plain"]]
    eventually(lambda: target.values(name), expected)
    with target.consumer(name) as member:
        member.subscribe([name])
        assert [message.value() for message in receive(member, 4)] == expected[2:]
    before = [target.read(name, level) for level in LEVELS]
    target.restart()
    assert [target.read(name, level) for level in LEVELS] == before
    assert target.produce(name, [b"next"], enable_idempotence=True) == [12]
