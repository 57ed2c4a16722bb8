"""Clients that reach their partitions through a proxy in their zone."""

import re
import signal
import socket
import struct
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from confluent_kafka import AcknowledgeType, Consumer, KafkaError, Producer, ShareConsumer, TopicPartition
from confluent_kafka.admin import OffsetSpec
from klamm_harness import DEADLINE_S, ENVIRONMENT, PASSWORD, wait_for
from zoned_cluster import BROKER_IDS, KLAMM, PARTITIONS, ZonedCluster, running, stored

from clients import BEGIN_MS, delete_records, new_producer, offsets, send, write_error


@pytest.fixture(scope="module")
def cluster() -> Iterator[ZonedCluster]:
    with running({"klamm.put.interval.ms": "20", "klamm.shards.min": str(PARTITIONS)}) as cluster:
        yield cluster


def test_metadata_names_leaders_in_the_clients_zone(cluster: ZonedCluster) -> None:
    cluster.create_proxied("leaders")
    cluster.await_leader("leaders", "a")
    cluster.await_leader("leaders", "b", **cluster.login("analyst"))
    cluster.await_leader("leaders", "c", client_id="app,klamm_zone=c")
    cluster.await_leader("leaders", "c", client_id="klamm_zone=c", **cluster.login("analyst"))
    wait_for("an empty zone gets the owners", lambda: cluster.leaders("leaders", client_id="klamm_zone=d") == cluster.owners("leaders"))


def test_proxy_lists_offsets_deletes_records_and_reports_out_of_range(cluster: ZonedCluster) -> None:
    index = cluster.create_proxied("offsets")
    partition = ("offsets", index)
    send(new_producer(cluster), "offsets", [{"value": str(number), "timestamp": BEGIN_MS + number} for number in range(10)], index)
    for spec, offset in [(OffsetSpec.earliest(), 0), (OffsetSpec.latest(), 10), (OffsetSpec.for_timestamp(BEGIN_MS + 7), 7)]:
        assert offsets(cluster, [partition], spec) == {partition: offset}
    delete_records(cluster, "offsets", index, 4)
    assert offsets(cluster, [partition], OffsetSpec.earliest()) == {partition: 4}

    def first_value(offset: int) -> bytes:
        with closing(Consumer(cluster.client(group_id="reset", enable_auto_commit=False, auto_offset_reset="earliest"))) as consumer:
            consumer.assign([TopicPartition(*partition, offset)])
            return consumer.poll(DEADLINE_S).value()

    assert first_value(1000) == b"4"
    # The proxy's read replica may learn of the deletion later than the owner.
    wait_for("a deleted offset is reset", lambda: first_value(1) == b"4")


def test_first_fetch_reports_all_acknowledged_records(cluster: ZonedCluster) -> None:
    index, proxy = cluster.create_proxied("ends"), cluster.processes[0]
    producer = new_producer(cluster, client_id="klamm_zone=c", bootstrap_servers=cluster.plain[2])
    send(producer, "ends", [{"value": "first"}], index)
    # This starts the read replica.
    assert stored(cluster, "ends")[index] == [b"first"]
    host, port = cluster.plain[0].split(":")
    for offset in range(1, 11):
        # Fetch v4 without a wait. A client library could not send its first fetch to a paused broker.
        header = struct.pack(">hhih3s", 1, 4, 0, 3, b"app")
        request = header + struct.pack(">iiiibih4siiqi", -1, 0, 1, 1000, 0, 1, 4, b"ends", 1, index, offset, 1000)
        with socket.create_connection((host, int(port)), DEADLINE_S) as connection, connection.makefile("rb") as responses:
            proxy.send_signal(signal.SIGSTOP)
            try:
                send(producer, "ends", [{"value": "next"}], index)
                connection.sendall(struct.pack(">i", len(request)) + request)
            finally:
                proxy.send_signal(signal.SIGCONT)
            response = responses.read(*struct.unpack(">i", responses.read(4)))
        *_, error, high_watermark = struct.unpack_from(">iiih4siihq", response)
        assert (error, high_watermark) == (0, offset + 1)


def take_jobs(cluster: ZonedCluster, count: int) -> list[bytes]:
    received = []
    with closing(ShareConsumer(cluster.client(group_id="workers", share_acknowledgement_mode="explicit"))) as consumer:

        def has_all() -> bool:
            for message in consumer.poll(1):
                assert not message.error()
                received.append(message.value())
                consumer.acknowledge(message, AcknowledgeType.ACCEPT)
            assert not any(consumer.commit_sync(DEADLINE_S).values())
            return len(received) >= count

        consumer.subscribe(["jobs"])
        wait_for("all jobs are delivered", has_all)
    return sorted(received)


def test_share_consumer_gets_each_record_once(cluster: ZonedCluster) -> None:
    index, jobs = cluster.create_proxied("jobs"), [b"job %d" % number for number in range(10)]
    cluster.klamm("group", "config", "set", "workers", "share.auto.offset.reset=earliest")
    send(new_producer(cluster), "jobs", [{"value": job} for job in jobs], index)
    assert take_jobs(cluster, len(jobs)) == jobs


def test_share_consumer_is_served_while_the_read_replica_fails() -> None:
    with running({"klamm.put.interval.ms": "20"}) as cluster:
        index = cluster.create_proxied("jobs")
        wait_for("all brokers own partitions", lambda: set(cluster.owners("jobs").values()) == set(BROKER_IDS.values()))
        cluster.klamm("group", "config", "set", "workers", "share.auto.offset.reset=earliest", "share.isolation.level=read_committed")
        producer = new_producer(cluster, transactional_id="jobs")
        producer.init_transactions(DEADLINE_S)
        # No read replica can load a journal with a damaged head marker, but its owner goes on.
        for shard in set(re.findall(r'shard=(\d+) holds="?partitions', "".join(cluster.logs().values()))):
            cluster.server.request("PUT", f"cluster/shard/{shard}/head/00000000ffffffff", body=b"damaged")
        for job in (b"first", b"second"):
            for value, end in [(b"aborted", producer.abort_transaction), (job, producer.commit_transaction)]:
                producer.begin_transaction()
                send(producer, "jobs", [{"value": value}] * 5, index)
                end(DEADLINE_S)
            assert take_jobs(cluster, 5) == [job] * 5
        assert "a read replica failed" in "".join(cluster.logs().values())


def test_proxy_enforces_acls(cluster: ZonedCluster) -> None:
    for user, operation in [("writer", "write"), ("reader", "read")]:
        cluster.klamm("user", "set", user, "--password", PASSWORD)
        cluster.klamm("acl", "allow", user, operation, "topic:secret")
        cluster.klamm("acl", "allow", user, "read", "group:secret")
    index = cluster.create_proxied("secret")
    for user, error in [("reader", KafkaError.TOPIC_AUTHORIZATION_FAILED), ("writer", None)]:
        cluster.await_leader("secret", "b", **cluster.login(user))
        assert write_error(Producer(cluster.client(**cluster.login(user))), "secret", user.encode(), index) == error
    for user, expected in [("reader", b"writer"), ("writer", KafkaError.TOPIC_AUTHORIZATION_FAILED)]:
        with closing(Consumer(cluster.client(group_id="secret", enable_auto_commit=False, **cluster.login(user)))) as consumer:
            consumer.assign([TopicPartition("secret", index, 0)])
            message = consumer.poll(DEADLINE_S)
            assert (message.error().code() if message.error() else message.value()) == expected


def test_proxy_throttles_over_quota(cluster: ZonedCluster) -> None:
    cluster.klamm("quota", "set", "--client", "greedy", "--produce", "10000")
    index, events = cluster.create_proxied("throttled"), []
    producer = Producer(cluster.client(client_id="greedy") | {"throttle_cb": events.append})

    def is_throttled() -> bool:
        assert write_error(producer, "throttled", bytes(40_000), index) is None
        return any(event.throttle_time > 0 for event in events)

    wait_for("the producer is throttled", is_throttled)
    assert {event.broker_id for event in events} == {BROKER_IDS["a"]}


def test_proxy_refuses_invalid_batches(cluster: ZonedCluster) -> None:
    index = cluster.create_proxied("strict", {"cleanup.policy": "compact", "max.message.bytes": "1000"})
    producer = Producer(cluster.client())
    assert write_error(producer, "strict", b"no key", index) == KafkaError.INVALID_RECORD
    with pytest.raises(RuntimeError, match="MSG_SIZE_TOO_LARGE"):
        send(producer, "strict", [{"key": "key", "value": bytes(2000)}], index)
    send(producer, "strict", [{"key": "key", "value": "valid"}], index)
    assert stored(cluster, "strict")[index] == [b"valid"]


@pytest.mark.parametrize("zone", [pytest.param("a", id="proxy"), pytest.param("c", id="owner")])
def test_records_are_exact_and_ordered_through_a_kill(cluster: ZonedCluster, zone: str) -> None:
    plain, atomic, errors = f"idempotent-{zone}", f"transactional-{zone}", []
    producers = {plain: new_producer(cluster, batch_num_messages=10), atomic: new_producer(cluster, transactional_id=atomic)}
    for topic in producers:
        cluster.create_proxied(topic)
    transactional = producers[atomic]

    def values(*phases: str) -> list[bytes]:
        return [f"{phase} {number}".encode() for phase in phases for number in range(30)]

    def produce(phase: str) -> None:
        for topic, producer in producers.items():
            for value in values(phase):
                for index in range(PARTITIONS):
                    producer.produce(topic, value, partition=index, on_delivery=lambda error, _: errors.append(error))

    def flush() -> None:
        assert not any(producer.flush(DEADLINE_S) for producer in producers.values())
        assert not any(errors)

    expected = {plain: values("aborted", "open", "in flight", "down", "back"), atomic: values("open", "in flight", "down", "back")}
    received = {topic: [[] for _ in range(PARTITIONS)] for topic in producers}
    settings = {"enable_auto_commit": False, "auto_offset_reset": "error", "topic_metadata_refresh_interval_ms": 1000}
    with closing(Consumer(cluster.client(group_id="tail", isolation_level="read_committed", **settings))) as consumer:
        # It fetches in the background, also during the kill.
        consumer.assign([TopicPartition(topic, index, 0) for topic in producers for index in range(PARTITIONS)])
        transactional.init_transactions(DEADLINE_S)
        transactional.begin_transaction()
        produce("aborted")
        flush()
        transactional.abort_transaction(DEADLINE_S)
        transactional.begin_transaction()
        produce("open")
        flush()
        produce("in flight")
        producers[plain].poll(DEADLINE_S)
        with cluster.killed(BROKER_IDS[zone]):
            produce("down")
            flush()
            transactional.commit_transaction(DEADLINE_S)
        cluster.await_leader(plain, "a")
        transactional.begin_transaction()
        produce("back")
        flush()
        transactional.commit_transaction(DEADLINE_S)
        for _ in range(PARTITIONS * sum(map(len, expected.values()))):
            message = consumer.poll(DEADLINE_S)
            assert message is not None and not message.error()
            received[message.topic()][message.partition()].append(message.value())
    for topic in producers:
        assert received[topic] == stored(cluster, topic) == [expected[topic]] * PARTITIONS


@pytest.mark.parametrize("value", ["127.0.0.0/33=a", "127.0.0.0/8", "127.0.0.x/8=a"])
def test_invalid_subnets_stop_the_start(tmp_path: Path, value: str) -> None:
    command = [KLAMM, "serve", "--listen=127.0.0.1:0", "--set=http=", "--set=postgres=", f"--set=klamm.zone.subnets={value}"]
    done = subprocess.run(command, cwd=tmp_path, env=ENVIRONMENT, capture_output=True, text=True, timeout=DEADLINE_S)
    assert done.returncode > 0 and "panicked" not in done.stderr
    assert "klamm.zone.subnets" in done.stderr and value.removesuffix("=a") in done.stderr
