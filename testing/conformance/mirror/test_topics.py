"""Topics, partitions and configurations follow the source, and clients of the target can't change them."""

import pytest
from clusters import Dev, assert_equal, klamm, numbered, result, send
from confluent_kafka import KafkaError, KafkaException
from klamm_harness import eventually


def test_topics_partitions_and_configurations_follow(kafka, target, mirror, name):
    kafka.create(name, retention_ms=86_400_000, delete_retention_ms=5000, leader_replication_throttled_replicas="0:1")
    kafka.create(f"{name}-left-out")
    mirror.start("--exclude-topics", "*-out")
    mirror.catch_up()
    keys = ["retention.ms", "delete.retention.ms", "leader.replication.throttled.replicas"]
    assert target.topic_configs(name, *keys) == ["86400000", "5000", ""]

    kafka.create(f"{name}.later", 2)
    kafka.produce(f"{name}.later", numbered(3), 1)
    kafka.grow(name, 3)
    kafka.produce(name, numbered(3), 2)
    kafka.configure(name, retention_ms=-1, delete_retention_ms=None, cleanup_policy="compact,delete", min_compaction_lag_ms=3_600_000)
    keys = ["retention.ms", "delete.retention.ms", "cleanup.policy"]
    eventually(lambda: target.topic_configs(name, *keys), ["-1", "86400000", "compact,delete"])
    assert_equal(kafka, target, name)
    assert_equal(kafka, target, f"{name}.later")
    assert [topic["name"] for topic in mirror.status()["topics"]] == [name, f"{name}.later"]
    assert target.partitions(f"{name}-left-out") == 0


def test_the_defaults_of_the_source_come_with_its_topics(start, mirror_of, target, name):
    """Else the target's retention of seven days would delete what the source keeps."""
    source = start("log.retention.ms=-1", "message.max.bytes=5000000")
    source.create(name)
    mirror = mirror_of(source)
    mirror.start()
    mirror.catch_up()
    assert target.topic_configs(name, "retention.ms", "max.message.bytes") == ["-1", "5000000"]


def test_a_dry_run_says_what_would_not_carry_over_and_changes_nothing(kafka, target, mirror, name):
    kafka.create(name, 2)
    kafka.produce(name, numbered(7))
    kafka.commit(name, name, 3)
    kafka.create(f"{name}-both")
    target.create(f"{name}-both")
    plan = mirror.json("start", "--from", kafka.address, "--topics", f"{name}*,no-such-topic", "--dry-run")
    assert (plan["topics"], plan["groups"]) == ([{"name": name, "partitions": 2, "offsets": 7}], 1)
    assert plan["source_cluster_id"] == kafka.admin.list_topics(timeout=60).cluster_id
    for word in [f"{name}-both", "no-such-topic"]:
        assert any(word in warning for warning in plan["warnings"]), plan
    assert (target.partitions(name), target.committed(name), target.request("GET", mirror.path)[0]) == (0, {}, 404)


def test_a_topic_that_the_target_has_is_left_alone(source, target, mirror_of, name):
    source.create(name, 2, retention_ms=86_400_000)
    source.produce(name, numbered(5))
    source.commit(name, name, 1)
    source.create(f"{name}-other")
    target.create(name, retention_ms=-1)
    target.produce(name, [b"ours"])
    mirror = mirror_of(source)
    mirror.start()
    mirror.sync()
    assert any(name in warning for warning in mirror.status()["warnings"])
    target.produce(name, [b"still ours"])
    assert target.values(name) == [b"ours", b"still ours"]
    assert (target.partitions(name), target.topic_configs(name, "retention.ms"), target.committed(name)) == (1, ["-1"], {})


def test_a_mirrored_topic_is_read_only(kafka, target, mirror, name):
    kafka.create(name)
    kafka.produce(name, numbered(3))
    mirror.start()
    mirror.catch_up()
    in_transaction = target.transactional(name)
    in_transaction.begin_transaction()
    errors = [send(producer, name, [b"refused"])[0] for producer in [target.producer(), target.producer(enable_idempotence=True)]]
    assert isinstance(send(in_transaction, name, [b"refused"])[0], KafkaError)
    for change in [lambda: target.delete_records(name, 1), lambda: target.grow(name, 2), lambda: target.configure(name, retention_ms=1)]:
        with pytest.raises(KafkaException) as refusal:
            change()
        errors.append(refusal.value.args[0])
    assert [error.code() for error in errors] == [KafkaError.POLICY_VIOLATION] * 5
    assert "mirror" in errors[-1].str()
    refused = klamm(target, "produce", name, __file__)
    assert refused.returncode == 1 and "promote" in refused.stderr
    assert target.request("POST", f"/api/v1/topics/{name}/records", {"records": [{"value": "refused"}]})[0] >= 400
    assert_equal(kafka, target, name)


def test_a_topic_that_is_deleted_at_the_target_is_copied_again(source, target, mirror_of, name):
    source.create(name)
    source.produce(name, numbered(3))
    source.commit(name, name, 2)
    mirror = mirror_of(source)
    mirror.start()
    mirror.catch_up()
    result(target.admin.delete_topics([name]))
    mirror.sync()
    assert_equal(source, target, name)
    eventually(lambda: target.committed(name), {(name, 0): (2, "")})


def test_a_mirrored_topic_moves_to_another_storage_class(source, target, mirror_of, name):
    source.create(name)
    producer = source.transactional(name)
    producer.begin_transaction()
    send(producer, name, numbered(3, "aborted"))
    producer.abort_transaction()
    source.produce(name, numbered(3))
    source.delete_records(name, 1)
    mirror = mirror_of(source)
    mirror.start()
    mirror.catch_up()
    for storage_class in ["memory", "disk"]:
        target.klamm("topic", "move", name, "--class", storage_class)
        source.produce(name, numbered(3, storage_class))
        mirror.sync()
        assert target.topic_configs(name, "klamm.storage.class") == [storage_class]
        assert_equal(source, target, name)
        assert send(target.producer(), name, [b"refused"])[0].code() == KafkaError.POLICY_VIOLATION


def test_a_restored_backup_of_a_mirrored_topic_is_writable(source, start, mirror_of, name, tmp_path):
    target, restored = start(), start()
    source.create(name)
    source.produce(name, numbered(3))
    mirror = mirror_of(source, target)
    mirror.start()
    mirror.catch_up()
    target.klamm("backup", "create", str(tmp_path / "backups"))
    restored.klamm("restore", str(tmp_path / "backups"))
    assert_equal(source, restored, name)
    assert restored.produce(name, [b"next"]) == [3]


def test_klamm_dev_is_a_target(source, start, mirror_of, name):
    target = start(kind=Dev)
    source.create(name, 2)
    source.produce(name, numbered(5), 1)
    source.delete_records(name, 2, 1)
    source.commit(name, name, 4, partition=1)
    mirror_of(source, target).start()
    assert_equal(source, target, name)
    eventually(lambda: target.committed(name), {(name, 1): (4, "")})


def test_a_mirror_of_a_mirror(source, target, start, mirror_of, name):
    last = start()
    source.create(name)
    mirror_of(source).start()
    mirror_of(target, last).start()
    producer = source.transactional(name)
    for end in [producer.abort_transaction, producer.commit_transaction]:
        producer.begin_transaction()
        send(producer, name, numbered(3))
        end()
    source.commit(name, name, 5, "passed on")
    assert_equal(source, last, name)
    eventually(lambda: last.committed(name), {(name, 0): (5, "passed on")})
