"""A source that goes away, loses records or changes behind the mirror's back. What was copied is never overwritten."""

import os
import time

import pytest
from clusters import assert_equal, numbered, result
from klamm_harness import eventually


def test_the_copy_goes_on_after_a_kill_of_the_source(start, target, mirror_of, name):
    source = start()
    source.create(name)
    source.produce(name, numbered(3))
    mirror = mirror_of(source)
    mirror.start()
    mirror.catch_up()
    source.kill()
    eventually(lambda: source.address in (mirror.status()["error"] or ""))
    assert mirror.run("status", "--wait", "300ms").returncode == 1
    assert target.values(name) == numbered(3)
    source.start()
    source.produce(name, numbered(3, "later"))
    assert_equal(source, target, name)
    eventually(lambda: (mirror.status()["error"], mirror.topic(name)["error"]), (None, None))


@pytest.mark.parametrize(("written_again", "reason"), [(0, "truncated"), (5, "differs"), (8, "differs")])
def test_a_source_that_lost_records_fails_the_topic(written_again, reason, start, target, mirror_of, name):
    """The source is shorter than the copy, as long, or longer. The other topic goes on."""
    source, sound = start(), f"{name}-sound"
    for topic in [name, sound]:
        source.create(topic)
        source.produce(topic, numbered(5))
    source.save()
    source.produce(name, numbered(5, "lost"))
    mirror = mirror_of(source)
    mirror.start()
    assert_equal(source, target, name)
    copied = target.read(name)

    if written_again:
        mirror.stop()  # Else it would see the source while that is shorter.
    source.return_to_saved()
    if written_again:
        source.produce(name, numbered(written_again, "other"))
        mirror.start()
    assert reason in mirror.failure(name)
    source.produce(name, numbered(10, "more"))
    source.produce(sound, numbered(5))
    assert_equal(source, target, sound)
    assert target.read(name) == copied
    assert mirror.run("status", "--wait", "60s").returncode == 1
    assert [(each["topic"], each["partition"]) for each in mirror.json("verify", exits_with=1)["differences"]] == [(name, 0)]
    if not written_again:
        assert name in mirror.obstacles()
    # The remedy.
    result(target.admin.delete_topics([name]))
    mirror.sync()
    assert_equal(source, target, name)


@pytest.mark.parametrize("origin", ["kafka", "source"])
def test_a_topic_that_was_deleted_stays_and_one_created_anew_fails(origin, request, target, mirror_of, name):
    source = request.getfixturevalue(origin)
    source.create(name)
    source.produce(name, numbered(3))
    mirror = mirror_of(source)
    mirror.start()
    assert_equal(source, target, name)
    source.delete(name)
    eventually(lambda: "no longer has" in (mirror.topic(name)["error"] or ""))
    source.create(name, 2, retention_ms=1000_000)
    source.produce(name, numbered(6, "anew"))
    source.commit(name, name, 1)
    assert "created anew" in mirror.failure(name)
    mirror.start()
    mirror.sync()
    assert "created anew" in mirror.failure(name)
    assert (target.values(name), target.partitions(name), target.committed(name)) == (numbered(3), 1, {})
    assert target.topic_configs(name, "retention.ms") != ["1000000"]


def test_another_cluster_at_the_address_is_not_copied(start, target, mirror_of, name):
    source, other = start(), start()
    for cluster, count in [(source, 3), (other, 6)]:
        cluster.create(name)
        cluster.produce(name, numbered(count))
    other.create(f"{name}-foreign")
    other.save()
    mirror = mirror_of(source)
    mirror.start()
    mirror.catch_up()
    refused = mirror_of(other).run("start", *mirror_of(other).flags())
    assert refused.returncode == 1 and "cluster" in refused.stderr
    (other.folder / "saved").rename(source.folder / "saved")
    source.return_to_saved()
    eventually(lambda: other.admin.list_topics(timeout=60).cluster_id in (mirror.status()["error"] or ""))
    assert (target.values(name), target.partitions(f"{name}-foreign")) == (numbered(3), 0)


def test_both_gates_find_a_difference_before_the_last_batch(start, mirror_of, name):
    """The mirror itself compares only the last batch, which is the same again."""
    source, target, now_ms = start(), start(), int(time.time() * 1000)
    source.create(name, 2)
    source.save()
    mirror = mirror_of(source, target)

    def write(second):
        for value in [b"first", second, b"last"]:
            source.produce(name, [{"value": value, "timestamp": now_ms}], 1)

    write(b"this")
    mirror.start()
    mirror.catch_up()
    assert mirror.json("verify")["differences"] == []
    mirror.stop()
    source.return_to_saved()
    write(b"that")
    mirror.start()
    eventually(lambda: f"records:{name}" in mirror.obstacles())
    (difference,) = mirror.json("verify", exits_with=1)["differences"]
    assert (difference["topic"], difference["partition"]) == (name, 1)
    assert "offset 1" in difference["reason"]
    assert mirror.json("verify", "--accept", f"records:{name}")["differences"] == []
    target.restart()
    eventually(lambda: f"records:{name}" in mirror.obstacles())
    target.restart()
    assert [each["name"] for each in mirror.promote("--accept", "unverified:*")["accepted"]] == [f"unverified:{name}"]


def test_both_gates_find_a_tombstone_that_expired_before_it_was_copied(source, target, mirror_of, name):
    compaction = {"segment_ms": 1, "max_compaction_lag_ms": 1, "min_cleanable_dirty_ratio": 0, "delete_retention_ms": 0}
    source.create(name, cleanup_policy="compact", **compaction)
    source.produce(name, [{"key": "erased", "value": "old"}])
    source.produce(name, [{"key": "kept", "value": "kept"}])
    mirror = mirror_of(source)
    mirror.start()
    mirror.catch_up()
    mirror.stop()
    source.produce(name, [{"key": "erased", "value": None}])
    source.produce(name, [{"key": "last", "value": "last"}])
    eventually(lambda: source.values(name), [b"kept", b"last"])
    mirror.start()
    eventually(lambda: target.values(name), [b"old", b"kept", b"last"])
    eventually(lambda: f"records:{name}" in mirror.obstacles())
    assert [each["topic"] for each in mirror.json("verify", exits_with=1)["differences"]] == [name]


def test_the_throttle_slows_the_copy_and_can_be_lifted(source, target, mirror_of, name):
    source.create(name, 2)
    for partition in [0, 1]:
        source.produce(name, [os.urandom(10_000)] * 100, partition, batch_num_messages=1)
    mirror, began = mirror_of(source), time.monotonic()
    mirror.start("--throttle", "500KiB")
    mirror.catch_up()
    assert time.monotonic() - began > 2  # 4 s, less a burst
    mirror.start("--throttle", "1KiB")
    assert mirror.status()["throttle"] == 1024
    source.produce(name, [os.urandom(10_000)] * 300, batch_num_messages=1)
    mirror.start()
    assert mirror.status()["throttle"] is None
    assert_equal(source, target, name)
