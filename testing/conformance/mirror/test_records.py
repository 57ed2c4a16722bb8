"""Logs of every shape arrive with the same records at the same offsets."""

import os
import time

from clusters import LEVELS, assert_equal, numbered, send
from confluent_kafka import TIMESTAMP_LOG_APPEND_TIME, TopicPartition
from klamm_harness import eventually
from mirrors import Mirror

CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
HOUR_MS = 3_600_000


def now_ms():
    return int(time.time() * 1000)


def test_batches_of_every_codec_keep_their_bytes(kafka, target, mirror, name):
    earlier = now_ms() - HOUR_MS
    records = [
        {"key": b"key", "value": b"text " * 500, "headers": [("a", b"1"), ("a", b"2"), ("null", None), ("", b"")], "timestamp": earlier},
        {"key": None, "value": bytes(range(256)), "timestamp": earlier - HOUR_MS},
        {"key": b"", "value": b"", "timestamp": earlier + 5},
        {"key": b"tombstone", "value": None, "timestamp": earlier + 1},
    ]
    kafka.create(name, len(CODECS))
    for partition, codec in enumerate(CODECS):
        kafka.produce(name, records, partition, compression_type=codec)
    assert mirror.start()["topics"] == [{"name": name, "partitions": 5, "offsets": 20}]
    mirror.catch_up()
    for partition, codec in enumerate(CODECS):
        kafka.produce(name, records, partition, compression_type=codec, enable_idempotence=True)
    assert_equal(kafka, target, name)
    for partition in range(len(CODECS)):
        batches = target.batches(name, partition)
        assert batches == kafka.batches(name, partition)
        assert batches[0].codec == partition
    with target.consumer() as consumer:
        assert consumer.offsets_for_times([TopicPartition(name, 1, earlier + 2)], 60)[0].offset == 2
    verification = mirror.json("verify")
    assert [verification[key] for key in ["compared_partitions", "records", "lag", "differences"]] == [5, 40, 0, []]


def test_logs_start_where_the_sources_do(kafka, target, mirror, name):
    """Between batches, inside a batch, and at the end. The last partition was never written."""
    kafka.create(name, 4)
    producer = kafka.producer()
    for partition, start in enumerate([10, 14, 20]):
        for _ in range(2):
            send(producer, name, numbered(10), partition)
        kafka.delete_records(name, start, partition)
    mirror.start()
    assert_equal(kafka, target, name)
    assert target.bounds(name) == [(10, 20), (14, 20), (20, 20), (0, 0)]
    assert mirror.json("verify")["differences"] == []

    send(producer, name, [b"next"], 2)
    kafka.delete_records(name, 17, 0)
    kafka.delete_records(name, 20, 1)
    assert_equal(kafka, target, name)
    assert target.bounds(name) == [(17, 20), (20, 20), (20, 21), (0, 0)]


def test_records_that_the_source_deleted_before_they_were_copied_are_passed(kafka, target, mirror, name):
    kafka.create(name)
    kafka.produce(name, numbered(5))
    mirror.start()
    assert_equal(kafka, target, name)
    mirror.stop()
    kafka.produce(name, numbered(5, "lost"))
    kafka.produce(name, numbered(5, "kept"))
    kafka.delete_records(name, 10)
    mirror.start()
    assert_equal(kafka, target, name)
    assert target.bounds(name) == [(10, 15)]
    eventually(lambda: any(name in warning and "before they were copied" in warning for warning in mirror.status()["warnings"]))


def test_committed_aborted_and_interleaved_transactions(kafka, target, mirror, name):
    kafka.create(name, 2)
    first, second = (kafka.transactional(f"{name}-{each}") for each in "ab")
    first.begin_transaction()
    second.begin_transaction()
    for partition in [0, 1, 0]:
        send(first, name, [b"aborted"], partition)
        send(second, name, [b"committed"], partition)
    first.abort_transaction()
    kafka.produce(name, [b"plain"])
    first.begin_transaction()
    send(first, name, [b"committed"])
    second.commit_transaction()
    first.commit_transaction()
    mirror.start()
    assert_equal(kafka, target, name)
    assert target.values(name) == [b"committed", b"committed", b"plain", b"committed", b"committed"]
    assert target.values(name, "read_uncommitted").count(b"aborted") == 3
    assert target.batches(name) == kafka.batches(name)
    assert mirror.topic(name)["lag"] == 0
    # A consumer that begins inside the aborted transaction has to be told of it, too.
    with target.consumer() as consumer:
        consumer.assign([TopicPartition(name, 0, 2)])
        assert consumer.poll(60).offset() == 3


def test_an_open_transaction_is_copied_when_it_has_ended(kafka, target, mirror, name):
    kafka.create(name)
    early, late = (kafka.transactional(f"{name}-{each}") for each in "ab")
    kafka.produce(name, [b"before"])
    early.begin_transaction()
    send(early, name, [b"aborted"])
    late.begin_transaction()
    send(late, name, [b"committed"])
    send(early, name, [b"aborted"])
    mirror.start()
    eventually(lambda: mirror.topic(name).get("lag"), 3)
    assert [target.values(name, level) for level in LEVELS] == [[b"before"]] * 2

    # Its marker is behind the other transaction, so the copy has an aborted record without one.
    early.abort_transaction()
    eventually(lambda: target.values(name, "read_uncommitted"), [b"before", b"aborted"])
    assert target.values(name) == [b"before"]

    late.commit_transaction()
    assert_equal(kafka, target, name)
    assert target.values(name) == [b"before", b"committed"]


def test_log_append_times_are_those_of_the_source(kafka, target, mirror, name):
    kafka.create(name, message_timestamp_type="LogAppendTime")
    kafka.produce(name, [{"value": b"text " * 100, "timestamp": 1000}] * 3, compression_type="lz4")
    appended_ms = now_ms()
    mirror.start()
    assert_equal(kafka, target, name)
    kind, timestamp_ms = target.read(name)[0].timestamp
    assert kind == TIMESTAMP_LOG_APPEND_TIME and 1000 < timestamp_ms <= appended_ms
    assert target.topic_configs(name, "message.timestamp.type") == ["LogAppendTime"]


def test_limits_on_producers_do_not_hold_up_what_the_source_has(kafka, target, mirror, name):
    """Size, age, codec and keys: each limit came after the records."""
    kafka.create(name, max_message_bytes=5_000_000)
    kafka.produce(name, [os.urandom(3_000_000)], message_max_bytes=5_000_000)
    kafka.produce(name, [{"value": b"text " * 100, "timestamp": now_ms() - HOUR_MS}], compression_type="gzip")
    limits = {"max_message_bytes": 1000, "message_timestamp_before_max_ms": 1000, "compression_type": "zstd"}
    kafka.configure(name, cleanup_policy="compact", min_compaction_lag_ms=24 * HOUR_MS, **limits)
    eventually(lambda: kafka.topic_configs(name, "max.message.bytes"), ["1000"])
    mirror.start()
    assert_equal(kafka, target, name)
    assert target.batches(name) == kafka.batches(name)


def test_the_gaps_of_a_compacted_log_stay(kafka, target, compacted):
    eventually(lambda: [record.offset for record in kafka.read(compacted)], [1, 5, 7, 8, 9])
    mirror = Mirror(compacted, kafka, target)
    mirror.start()
    assert_equal(kafka, target, compacted)
    assert mirror.json("verify")["differences"] == []
    mirror.promote()
    assert target.produce(compacted, [{"key": "a", "value": "next"}]) == [10]


def test_a_compacted_log_of_transactions(source, target, mirror_of, name):
    source.create(name, cleanup_policy="compact", segment_ms=1, max_compaction_lag_ms=1, min_cleanable_dirty_ratio=0)
    producer = source.transactional(name)
    for number, end in enumerate([producer.commit_transaction, producer.commit_transaction, producer.abort_transaction]):
        producer.begin_transaction()
        send(producer, name, [{"key": key, "value": str(number)} for key in ["a", f"only-{number}", "b"]])
        end()
    source.produce(name, [{"key": "b", "value": None}, {"key": "last", "value": "3"}])
    left = [(b"only-0", b"0"), (b"a", b"1"), (b"only-1", b"1"), (b"b", None), (b"last", b"3")]
    eventually(lambda: [(record.key, record.value) for record in source.read(name, "read_uncommitted")], left)
    mirror = mirror_of(source)
    mirror.start()
    assert_equal(source, target, name)
    assert mirror.json("verify")["differences"] == []


def test_the_copy_goes_on_after_a_kill_of_the_target(kafka, start, mirror_of, name):
    target = start()
    kafka.create(name)
    producer = kafka.transactional(name)

    def write():
        for end in [producer.abort_transaction, producer.commit_transaction]:
            producer.begin_transaction()
            send(producer, name, numbered(4))
            end()

    write()
    mirror = mirror_of(kafka, target)
    mirror.start()
    assert_equal(kafka, target, name)
    target.kill()
    write()
    kafka.delete_records(name, 2)  # below where the copy goes on, and inside an aborted transaction
    target.start()
    assert_equal(kafka, target, name)
    assert target.bounds(name) == [(2, 20)]
    assert "POLICY_VIOLATION" in str(send(target.producer(), name, [b"refused"]))
