"""Maintenance, the topic's retention, and the start and end of an export."""

import shutil
from contextlib import suppress

import fastavro
import pyarrow.parquet
import pytest
from cluster import Backend
from confluent_kafka import KafkaException
from klamm_harness import DEADLINE_S, wait_for
from lake import local, running
from pyiceberg.table import StaticTable
from topic import COMPACTION, Topic, record

from clients import delete_records, new_producer, results, send, set_topic_config


def test_expiry_and_orphans(lake, topic):
    location = topic.create(partitioning="none").commit([b"first"])["location"]
    first = topic.table().current_snapshot().snapshot_id
    files = {local(url): local(url).read_bytes() for folder in ("data", "manifests") for url in lake.files(f"{location}/{folder}")}
    topic.compact([b"later"])
    assert topic.table().scan(snapshot_id=first).to_arrow()["value"].to_pylist() == [b"first"]
    topic.check_files()
    # A crash between the expiry of a snapshot and the deletion of its files would leave these.
    orphans = [path for path in files if not path.exists()]
    assert orphans
    for path in orphans:
        path.write_bytes(files[path])
    copy = local(shutil.copy(orphans[0], f"{orphans[0]}.bak"))
    lake.crash(1)
    wait_for("the orphans are deleted", lambda: not any(path.exists() for path in orphans))
    copy.unlink()
    topic.check_files()
    topic.check()


def test_purge_removes_a_deleted_key_from_all_files(lake, topic):
    def holds_secret(path):
        with path.open("rb") as file:
            if path.suffix == ".parquet":
                return "secret" in str(pyarrow.parquet.read_table(path).to_pylist()) or b"secret" in file.read()
            return "secret" in str(list(fastavro.reader(file)) if path.suffix == ".avro" else file.read())

    # The key is the largest, so the bounds in the manifests may have it too.
    topic.create("upsert").commit({"key": str(key), "value": str(key)} for key in ["secret", *range(50)])
    location = topic.commit([{"key": "secret"}])["location"]
    assert any(holds_secret(local(url)) for url in topic.data_files())
    topic.configure(purge_interval_ms=1000)
    topic.wait(state="running", delete_files=0)
    topic.check_files()
    assert not [url for url in lake.files(location) if holds_secret(local(url))]
    topic.check()


def pause(topic):
    """Exports one record, and pauses the export before four more of the same key. Returns all five."""
    number = topic.avro(record(amount="long"))
    topic.create().commit([{"key": "k", "value": number({"amount": 1})}])
    text = topic.avro(record(amount="string"), lambda value: {"amount_2": value["amount"]})
    topic.send({"key": "k", "value": text({"amount": letter})} for letter in "abcd")
    topic.wait(state="paused")
    return topic.messages()


@pytest.mark.parametrize("config", [{"retention.ms": "1"}, COMPACTION], ids=["retention", "compaction"])
def test_cleanup_waits_for_the_export(lake, topic, config):
    messages = pause(topic)
    for key, value in config.items():
        set_topic_config(lake, topic.name, key, value)
    control = Topic(lake, f"{topic.name}_control").create("off", config=config)
    control.send([{"key": "k", "value": "v"}] * 5)
    wait_for("a topic without an export is cleaned", lambda: len(control.messages()) <= 1)
    assert [message.offset() for message in topic.messages()][-4:] == [1, 2, 3, 4]
    topic.configure(incompatible_schema="add-column")
    wait_for("the exported records are cleaned", lambda: len(topic.messages()) <= 1)
    topic.check(messages)
    assert topic.status()["gap_offsets"] == 0


@pytest.mark.parametrize(("cause", "end"), [("delete_records", 3), ("retention", 5)])
def test_gap_is_reported(lake, topic, cause, end):
    messages = pause(topic)
    if cause == "retention":
        topic.configure(retention_wait_ms=200)
        set_topic_config(lake, topic.name, "retention.ms", "1")
        wait_for("retention stops waiting", lambda: not topic.messages())
    else:
        with pytest.raises(KafkaException, match="POLICY_VIOLATION"):
            delete_records(lake, topic.name, 0, end)
        topic.configure(retention_wait_ms=0)
        delete_records(lake, topic.name, 0, end)
    topic.configure(incompatible_schema="add-column")
    topic.wait(gap_offsets=end - 1, gaps=[{"partition": 0, "from": 1, "to": end}])
    topic.wait_for_metric("gap_offsets", end - 1)
    topic.check(messages[:1] + messages[end:])


@pytest.mark.parametrize("cause", ["off", "paused"])
@pytest.mark.parametrize("later_keys", ["", "c"], ids=["last", "inner"])
def test_expired_tombstone_is_a_gap(topic, cause, later_keys):
    number = topic.avro(record(amount="long"))
    topic.create("upsert", config=COMPACTION | {"delete.retention.ms": "0"}).commit([{"key": "a", "value": number({"amount": 1})}])
    if cause == "off":
        topic.switch_off()
    topic.configure(retention_wait_ms=200)
    incompatible = topic.avro(record(amount="string"))({"amount": "one"})
    topic.send([{"key": "b", "value": incompatible}])
    topic.send([{"key": "a"}])
    topic.send({"key": key, "value": incompatible} for key in later_keys)
    wait_for("the tombstone expires", lambda: b"a" not in [message.key() for message in topic.messages()])
    topic.configure(incompatible_schema="add-column", mode="upsert")
    status = topic.caught_up()
    assert (status["gap_offsets"], status["gaps"]) == (1, [{"partition": 0, "from": 2, "to": 3}])


def test_delete_records_waits_for_the_export(lake, topic):
    topic.create(commit_interval_ms=3_600_000).commit([b"first"])
    topic.send([b"click"] * 99)
    delete_records(lake, topic.name, 0, 100)
    topic.wait(rows=100, gap_offsets=0)


def test_transactions_leave_no_gap(lake, topic):
    topic.create("upsert", config={"delete.retention.ms": "0"}).commit([{"key": "first", "value": "v"}])
    producer = new_producer(lake, transactional_id=topic.name)
    producer.init_transactions(DEADLINE_S)
    for end in (producer.abort_transaction, producer.commit_transaction):
        producer.begin_transaction()
        send(producer, topic.name, [{"key": end.__name__, "value": "v"}] * 3)
        end(DEADLINE_S)
    assert topic.wait(rows=2, lag=0)["gaps"] == []


def test_mode_changes(topic):
    location = topic.create("upsert").commit({"key": key, "value": "1"} for key in "abcde")["location"]
    topic.switch_off()
    topic.send([{"key": "a", "value": "2"}, {"key": "b"}])
    for mode, is_resumed in [("upsert", True), ("append", False)]:
        topic.configure(mode=mode)
        topic.check()
        assert (topic.status()["location"] == location) == is_resumed
    topic.switch_off()
    shutil.rmtree(local(location))
    topic.configure(mode="upsert")
    topic.check()


def test_higher_generation_rebuilds_the_table(lake, topic):
    location = topic.create().commit([b"deleted", b"kept"])["location"]
    delete_records(lake, topic.name, 0, 1)
    topic.configure(generation=1)
    assert len(topic.check(warnings=["had deleted its first records"])) == 1
    assert topic.status()["location"] != location
    assert StaticTable.from_metadata(location).scan().to_arrow().num_rows == 2


def test_deleted_topic_leaves_all_records_in_its_table(lake, topic):
    location = topic.create(partitions=2, commit_interval_ms=3_600_000).commit([b"first"])["location"]
    for partition in range(2):
        topic.send([b"later"] * 500, partition)
    results(lake.admin.delete_topics([topic.name]))
    assert StaticTable.from_metadata(location).scan().to_arrow().num_rows == 1001


def test_deletion_of_a_topic_waits_for_the_records_behind_an_open_transaction(lake, topic):
    location = topic.create().commit([b"first"])["location"]
    producer = new_producer(lake, transactional_id=topic.name, transaction_timeout_ms=600_000)
    producer.init_transactions(DEADLINE_S)
    producer.begin_transaction()
    send(producer, topic.name, [{"value": b"aborted"}])
    topic.send([b"behind"])
    deletion = lake.admin.delete_topics([topic.name])
    with pytest.raises(TimeoutError):
        deletion[topic.name].result(1)
    producer.abort_transaction(DEADLINE_S)
    results(deletion)
    assert StaticTable.from_metadata(location).scan().to_arrow().num_rows == 2


def test_deletion_of_a_topic_waits_for_its_producers(lake, topic):
    location = topic.create(commit_interval_ms=3_600_000).commit([b"first"])["location"]
    topic.send([b"second"])
    deletion = lake.admin.delete_topics([topic.name])
    producer, rows = new_producer(lake, message_timeout_ms=3000, linger_ms=0), 2
    with suppress(KafkaException, RuntimeError):  # on a slow machine, the deletion can win
        while rows < 200:
            send(producer, topic.name, [{"value": b"during the deletion"}])
            rows += 1
    if deletion[topic.name].exception(DEADLINE_S):  # or be refused
        results(lake.admin.delete_topics([topic.name]))
    assert StaticTable.from_metadata(location).scan().to_arrow().num_rows >= rows


@pytest.mark.parametrize("remedy", [{"mode": "off"}, {"retention_wait_ms": 0}], ids=["off", "no_wait"])
def test_paused_export_refuses_the_deletion_of_its_topic(lake, topic, remedy):
    pause(topic)
    with pytest.raises(KafkaException, match="POLICY_VIOLATION"):
        results(lake.admin.delete_topics([topic.name]))
    with pytest.raises(RuntimeError, match="lacks records.*amount"):  # librdkafka's request version has no message
        lake.klamm("topic", "delete", topic.name)
    assert len(topic.messages()) == 5
    topic.configure(**remedy)
    results(lake.admin.delete_topics([topic.name]))


def test_recreated_topic_gets_a_new_table(topic):
    location = topic.create().commit([b"old"] * 3)["location"]
    metadata = topic.table().metadata_location
    topic.delete()
    assert topic.create().commit([b"new"])["location"] != location
    topic.check()
    assert StaticTable.from_metadata(metadata).scan().to_arrow().num_rows == 3


def test_fork_does_not_inherit_the_mode(lake, topic):
    topic.create().commit([b"shared"])
    fork = Topic(lake, "forked")
    lake.klamm("topic", "fork", topic.name, fork.name)
    assert ("topics", fork.name) not in lake.pyiceberg.catalog.list_tables("topics")
    fork.configure(commit_interval_ms=200, mode="append")
    fork.send([b"own"])
    assert (len(topic.check()), len(fork.check())) == (1, 2)


def test_restored_topic_builds_a_table_of_its_own(tmp_path):
    backend = Backend(settings={"iceberg.store": str(tmp_path / "tables")})
    with running(backend) as source, running(backend) as target:
        original, restored = Topic(source, "saved").create("upsert"), Topic(target, "saved")
        encode = original.avro(record(number="long"))
        location = original.commit([{"key": b"%d" % (number % 3), "value": encode({"number": number})} for number in range(5)])["location"]
        source.klamm("backup", "create", str(tmp_path / "backup"))
        target.klamm("restore", str(tmp_path / "backup"))
        restored.mode, restored.decoders = original.mode, original.decoders
        assert restored.commit([{"key": b"0", "value": None}])["location"] != location
        assert (len(original.check()), len(restored.check())) == (3, 2)


def test_backup_fails_for_rows_that_only_the_table_has(tmp_path):
    with running(Backend()) as lake:
        topic = Topic(lake, "saved").create()
        topic.commit([b"trimmed", b"kept"])
        delete_records(lake, topic.name, 0, 1)
        with pytest.raises(RuntimeError, match="saved.*--without-iceberg"):
            lake.klamm("backup", "create", str(tmp_path / "backup"))
        lake.klamm("backup", "create", str(tmp_path / "backup"), "--without-iceberg")


def test_broker_in_memory_removes_its_tables_at_shutdown():
    with running(Backend(settings={"store": "memory:"})) as lake:
        folder = local(Topic(lake, "temporary").create().commit([b"value"])["location"]).parent
        assert folder.exists()
        lake.stop()
        assert not folder.exists()


def test_another_store_gives_a_gap(tmp_path):
    with running(Backend(settings={"iceberg.store": str(tmp_path / "old")})) as lake:
        topic = Topic(lake, "moved").create()
        topic.commit([b"value"] * 5)
        delete_records(lake, topic.name, 0, 3)
        lake.brokers[0].configs["iceberg.store"] = str(tmp_path / "new")
        lake.crash(1)
        topic.wait(gap_offsets=3, gaps=[{"partition": 0, "from": 0, "to": 3}])
        assert len(topic.check(warnings=["had deleted its first records"])) == 2


def test_restored_disk_pauses_the_export_until_a_rebuild(tmp_path):
    with running(Backend(settings={"iceberg.store": str(tmp_path / "tables")})) as lake:
        topic, disk = Topic(lake, "restored").create(), lake.folder / "disks"
        topic.commit([b"early"] * 10)
        lake.crash(1, lambda: shutil.copytree(disk, tmp_path / "copy"))
        topic.commit([b"lost"] * 100)
        del topic.producer
        lake.crash(1, lambda: (shutil.rmtree(disk), shutil.move(tmp_path / "copy", disk)))
        topic.wait(state="paused")
        # The partition is now longer than the table, and the restart makes the export decide again.
        topic.send([b"new"] * 150)
        lake.crash(1)
        assert "klamm.iceberg.generation" in topic.wait(state="paused", rows=110)["message"]
        with pytest.raises(KafkaException, match="POLICY_VIOLATION"):
            results(lake.admin.delete_topics([topic.name]))
        topic.configure(generation=1)
        assert len(topic.check()) == 160
        # The first table stays paused once the topic has deleted the record that shows the difference.
        delete_records(lake, topic.name, 0, 120)
        topic.configure(generation=0)
        topic.wait(state="paused", rows=110)


def test_commit_of_another_engine_pauses_the_export_and_loses_no_file(lake, topic):
    location = topic.create(partitioning="none").commit([b"first"])["location"]
    table = topic.table()
    change, own = table.transaction(), local(table.metadata_location)
    change.append(pyarrow.Table.from_pylist([{"kafka_partition": 0, "kafka_offset": 99}], table.schema().as_arrow()))
    foreign = own.with_name(f"v{int(own.name[1:].split('.')[0]) + 1}.metadata.json")
    foreign.write_text(change.table_metadata.model_dump_json())
    files = lake.files(location)
    topic.send([b"second"])
    assert foreign.name in topic.wait(state="paused")["message"]
    for retention_ms in range(25):  # each change of a setting causes a retry
        topic.configure(snapshot_retention_ms=retention_ms)
    assert lake.files(location) >= files
    assert lake.files(f"{location}/metadata") <= files
    foreign.unlink()
    topic.configure(snapshot_retention_ms=3_600_000)
    assert len(topic.check()) == 2
