"""The requests and uploads that a cluster makes to its object store."""

import os
import re
import signal
import time
from zlib import crc32

from confluent_kafka import Producer
from klamm_harness import DEADLINE_S, wait_for
from zoned_cluster import BROKER_IDS, PARTITIONS, running, stored

from clients import create_topic, new_producer, send

NO_ZONES = {"klamm.zone.subnets": "", "klamm.zone.listeners": ""}
RESERVE_PIECE_BYTES = 4 << 20


def test_default_budget_bounds_the_puts_of_many_shards() -> None:
    """Without a budget, each broker would make a put for each of its 12 shards in each round."""
    shards, rounds, burst, puts_per_second, margin = 36, 16, 60, 4, 20
    with running({"klamm.shards.per.broker": str(shards // len(BROKER_IDS))}) as cluster:
        create_topic(cluster, "wide", shards)
        wait_for("all brokers own partitions", lambda: set(cluster.owners("wide").values()) == set(BROKER_IDS.values()))
        # With idempotence, librdkafka would have only five partitions in flight.
        producer = Producer(cluster.client())

        def produce(numbers: range) -> None:
            for number in numbers:
                for index in range(shards):
                    producer.produce("wide", str(number), partition=index)
                assert not producer.flush(DEADLINE_S)

        # A shard's takeover and its link to the bundle log are direct puts, which do not wait for the budget.
        produce(range(2))
        started, before = time.monotonic(), cluster.puts()
        produce(range(2, rounds))
        puts = [after - earlier for after, earlier in zip(cluster.puts(), before, strict=True)]
        assert 0 < max(puts) <= burst + puts_per_second * (time.monotonic() - started) + margin
        assert list(map(set, stored(cluster, "wide", shards))) == [{b"%d" % number for number in range(rounds)}] * shards
        assert any("/blob/bundles/" in key for key in cluster.server.keys())


def test_frequent_checkpoints_share_their_listings() -> None:
    checkpoints, listings_per_minute, margin = 20, 3, 15
    with running(NO_ZONES | {"klamm.journal.file.bytes": "1MiB"}) as cluster:
        create_topic(cluster, "busy", 1)
        producer, lists = new_producer(cluster), 'klamm_store_requests_total{.*request="list".*}'

        def write_until_segments(count: int) -> None:
            def write_and_count() -> bool:
                send(producer, "busy", [{"value": bytes(600_000)}] * 2)
                segments.update(key for key in cluster.server.keys() if "/segments/" in key)
                return len(segments) >= count

            wait_for(f"{count} files are sealed", write_and_count)

        segments: set[str] = set()
        write_until_segments(3)
        started, before = time.monotonic(), cluster.counter(lists)
        write_until_segments(3 + checkpoints)
        listed = max(after - earlier for after, earlier in zip(cluster.counter(lists), before, strict=True))
        assert listed <= listings_per_minute * (time.monotonic() - started) / 60 + margin
        wait_for("superseded markers are deleted", lambda: sum("/head/" in key for key in cluster.server.keys()) < checkpoints / 2)


def test_a_thousand_requests_of_one_connection_wait_for_the_same_put() -> None:
    """librdkafka sends a request for each partition, every 5 ms."""
    with running(NO_ZONES) as cluster:
        create_topic(cluster, "deep", 1)
        producer, value = Producer(cluster.client(batch_num_messages=1)), bytes(1000)
        send(producer, "deep", [{"value": value}])
        expected = sum(cluster.counter("klamm_received_bytes_total")) + 1000 * len(value)
        cluster.server.process.send_signal(signal.SIGSTOP)
        try:
            for _ in range(1000):
                producer.produce("deep", value)
            wait_for("the broker reads all requests", lambda: sum(cluster.counter("klamm_received_bytes_total")) >= expected, 30)
        finally:
            cluster.server.process.send_signal(signal.SIGCONT)
        assert not producer.flush(DEADLINE_S)


def test_longer_interval_consolidates_the_shards_until_the_load_grows() -> None:
    with running(NO_ZONES | {"klamm.balance.interval.ms": "1000"}) as cluster:
        create_topic(cluster, "light", PARTITIONS)
        producer, values = new_producer(cluster), []

        def write_and_count_owners() -> int:
            values.append(b"%01000d" % len(values))
            for index in range(PARTITIONS):
                producer.produce("light", values[-1], partition=index)
            assert not producer.flush(DEADLINE_S)
            owners = set(cluster.owners("light").values())
            return 0 if -1 in owners else len(owners)

        wait_for("the shards are spread", lambda: write_and_count_owners() == 3)
        cluster.klamm("config", "set", "klamm.put.interval.ms=260")
        wait_for("one broker owns all shards", lambda: write_and_count_owners() == 1)
        with cluster.killed(cluster.owners("light")[0]):
            wait_for("another broker owns all shards", lambda: write_and_count_owners() == 1)
        cluster.klamm("config", "set", "klamm.consolidate.bytes=100")
        wait_for("the load spreads the shards", lambda: write_and_count_owners() == 3)
        assert stored(cluster, "light") == [values] * PARTITIONS


def test_large_entries_are_uploaded_once_and_deleted_with_their_topic() -> None:
    settings = {"klamm.journal.file.bytes": "8MiB", "message.max.bytes": "6000000", "klamm.tail.bytes": "1MiB"}
    with running(settings) as cluster:
        index, values = cluster.create_proxied("large"), [os.urandom(5_000_000) for _ in range(6)]
        producer = new_producer(cluster, client_id="klamm_zone=c", message_max_bytes=6_000_000)
        # The first entry links the bundle log, and so can't be retained.
        values = [b"first", *values, b"last"]
        for value in values:
            send(producer, "large", [{"value": value}], index)

        def large_objects() -> list[str]:
            return re.findall(r"<Key>([^<]*)</Key>(?:(?!<Key>).)*<Size>\d{7,}<", cluster.server.request("GET", "").decode())

        def uploads_besides_the_reserve() -> int:
            uploaded = sum(cluster.counter('klamm_store_bytes_total{.*request="put".*}'))
            return uploaded - RESERVE_PIECE_BYTES * sum("/reserve/" in key for key in cluster.server.keys())

        wait_for("a checkpoint is complete", lambda: any("/head/" in key for key in cluster.server.keys()))
        # A shard that moves while the cluster starts can cost one more link.
        wait_for("the records were uploaded once", lambda: uploads_besides_the_reserve() < 1.4 * sum(map(len, values)))
        with cluster.killed(BROKER_IDS["c"]):
            send(producer, "large", [{"value": b"after"}], index)
        assert list(map(crc32, stored(cluster, "large")[index])) == list(map(crc32, [*values, b"after"]))
        retained = min(key for key in large_objects() if "/entry/" in key)
        cluster.klamm("topic", "delete", "large")
        wait_for("the retained entries are deleted", lambda: retained not in large_objects())
