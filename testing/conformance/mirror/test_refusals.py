"""What `produce`, copies, redrives, restores and REST do where a plain write would give a wrong result."""

import bz2
import gzip
import json
import lzma
import subprocess
import threading
import time

import pytest
from clusters import klamm, numbered, receive, send
from confluent_kafka.schema_registry import header_schema_id_serializer, record_subject_name_strategy
from klamm_harness import ENVIRONMENT, KLAMM, eventually
from moves import (
    DAY_MS,
    KEYS,
    ORDER,
    PARTITIONERS,
    encoder,
    histories,
    keyed,
    line_schema,
    now_ms,
    refuse,
    register,
    registry,
    run,
    succeed,
    write,
)


@pytest.mark.parametrize("partitioner", PARTITIONERS)
def test_each_writer_follows_the_keys_of_the_topic(source, name, partitioner):
    source.create(name, 6, cleanup_policy="compact")
    write(source, name, keyed("old"), partitioner)
    lines = "".join(f"{key}:new\n" for key in KEYS)
    succeed(source, "produce", name, "-K", ":", lines=lines)
    source.call("POST", f"/api/v1/topics/{name}/records", {"records": keyed("by REST")})
    source.create(f"{name}-fixes")
    succeed(source, "produce", f"{name}-fixes", "-K", ":", lines=lines)
    dump = klamm(source, "consume", f"{name}-fixes", "-e", "--json").stdout
    succeed(source, "produce", name, "--json", "--allow", "overwrite", lines=dump)
    succeed(source, "topic", "copy", f"{name}-fixes", name, "--allow", "overwrite")
    succeed(source, "topic", "redrive", f"{name}-fixes", "--to", name, "--allow", "overwrite")
    assert {len(history) for history in histories(source, name).values()} == {6}


def test_an_unknown_or_unseen_partitioner_must_be_named(source, name):
    source.create(name, 3)
    for partition in range(3):
        source.produce(name, keyed("custom")[partition::3], partition)
    refuse(source, "--partitioner", "produce", name, "-K", ":", lines="key-1:new\n")
    status, problem = source.request("POST", f"/api/v1/topics/{name}/records", {"records": keyed("new")})
    assert status == 409 and '"partitioner"' in str(problem)
    succeed(source, "topic", "copy", name, f"{name}-same")
    assert [record[:4] for record in source.read(f"{name}-same")] == [record[:4] for record in source.read(name)]

    source.create(f"{name}-wide", 8)
    refuse(source, "--partitioner", "topic", "copy", name, f"{name}-wide")
    succeed(source, "topic", "copy", name, f"{name}-wide", "--partitioner", "sarama")
    write(source, f"{name}-wide", keyed(None), "sarama")
    assert {len(history) for history in histories(source, f"{name}-wide").values()} == {2}


def test_a_grown_topic_needs_no_flag(source, name):
    source.create(name, 2)
    write(source, name, keyed("old"), "librdkafka")
    source.grow(name, 5)
    succeed(source, "produce", name, "-K", ":", lines="".join(f"new-{key}:1\n" for key in KEYS))
    write(source, name, [{"key": f"new-{key}", "value": "2"} for key in KEYS], "librdkafka")
    assert {len(history) for key, history in histories(source, name).items() if "new" in key} == {2}


@pytest.mark.parametrize("settings", [{}, {"subject.name.strategy": record_subject_name_strategy}], ids=["topic", "record"])
def test_plain_values_stay_out_of_a_topic_with_a_schema(source, name, settings):
    source.create(name)
    source.produce(name, [encoder(source, name, line_schema(*ORDER), **settings)(ORDER)])
    succeed(source, "produce", f"{name}-plain", lines="text\n")
    refuse(source, "--encode", "produce", name, lines=json.dumps(ORDER))
    refuse(source, "--allow plain", "topic", "copy", f"{name}-plain", name)
    refuse(source, "--allow plain", "topic", "redrive", f"{name}-plain", "--to", name)
    assert source.request("POST", f"/api/v1/topics/{name}/records", {"records": [{"value": ORDER}]})[0] == 409
    assert len(source.read(name)) == 1
    succeed(source, "produce", name, "--allow", "plain", lines="text\n")


def test_a_subject_may_describe_plain_json(source, name):
    succeed(source, "produce", name, lines='{"a":1}\n')
    succeed(source, "schema", "register", f"{name}-value", "-", "--type", "json", lines='{"type":"object"}')
    succeed(source, "produce", name, lines='{"a":2}\n')
    succeed(source, "topic", "copy", name, f"{name}-copy")
    assert len(source.values(f"{name}-copy")) == 2


@pytest.mark.parametrize("pack", [gzip.compress, bz2.compress, lzma.compress, lambda data: b"PAR1\x15\0\n" + data])
def test_a_packed_file_is_not_cut_into_records(source, name, tmp_path, pack):
    source.create(name)
    (file := tmp_path / "rows").write_bytes(pack(b"\n".join(numbered(2000))))
    refuse(source, "--encoding binary", "produce", name, file)
    refuse(source, "--encoding binary", "produce", name, lines=file.read_bytes())
    assert source.values(name) == []


def test_expired_records_are_refused_before_the_first_is_written(source, name):
    source.create(name)
    records = [{"value": "new"}] * 5000 + [{"value": "old", "timestamp": now_ms() - 30 * DAY_MS}]
    lines = "".join(json.dumps(record) + "\n" for record in records)
    source.create(f"{name}-archive", retention_ms=-1)
    succeed(source, "produce", f"{name}-archive", "--json", lines=lines)
    (file := source.folder / name).write_text(lines)
    refuse(source, "--allow expired", "produce", name, "--json", file)
    refuse(source, "--new-timestamps", "topic", "copy", f"{name}-archive", name, "-o", 5000)
    assert source.request("POST", f"/api/v1/topics/{name}/records", {"records": records})[0] == 409
    assert source.values(name) == []
    succeed(source, "produce", name, "--json", "--new-timestamps", file)
    assert min(record.timestamp[1] for record in source.read(name)) > now_ms() - DAY_MS


def test_records_that_their_source_is_about_to_delete_need_no_flag(source, name):
    source.create(name, retention_ms=DAY_MS)
    source.produce(name, [{"value": "due", "timestamp": now_ms() - DAY_MS + 300_000}, b"new"])
    succeed(source, "topic", "copy", name, f"{name}-copy")


def test_a_copy_waits_for_an_open_transaction(source, name):
    source.create(name)
    producer = source.transactional(name)
    producer.begin_transaction()
    send(producer, name, [b"aborted"])
    source.produce(name, numbered(20))
    (timer := threading.Timer(2, producer.abort_transaction)).start()
    succeed(source, "topic", "copy", name, f"{name}-copy")
    timer.join()
    eventually(lambda: source.values(f"{name}-copy"), numbered(20))


def test_a_schema_in_a_header_or_under_another_subject_travels(start, name):
    source, target = start(), start()
    register(target, "stock-value", line_schema("quantity", "cents"))
    source.create(name)
    by_record = encoder(source, name, line_schema(*ORDER), **{"subject.name.strategy": record_subject_name_strategy})
    in_header = encoder(source, name, line_schema(*ORDER, "tax"), **{"schema.id.serializer": header_schema_id_serializer})
    headers = []
    source.produce(name, [by_record(ORDER), {"value": in_header(ORDER | {"tax": 2**40}, headers), "headers": headers}])
    succeed(source, "topic", "copy", name, name, "--to-bootstrap", target.address)
    eventually(lambda: histories(target, name, (False, True)), histories(source, name, (False, True)))
    assert sorted(registry(target).get_subjects()) == ["Line", f"{name}-value", "stock-value"]


def test_references_travel_with_their_schema(start, name, tmp_path):
    source, copied, restored = start(), start(), start()
    money = 'syntax = "proto3"; message Money { int64 %s = 1; }'
    for cluster, field in [(source, "cents"), (copied, "units")]:
        succeed(cluster, "schema", "register", "money.proto", "-", "--type", "protobuf", lines=money % field)
    payment = 'syntax = "proto3"; import "money.proto"; message Payment { Money sum = 1; }'
    reference = ["--reference", "money.proto=money.proto:1"]
    succeed(source, "schema", "register", f"{name}-value", "-", "--type", "protobuf", *reference, lines=payment)
    succeed(source, "produce", name, "--encode", lines='{"sum":{"cents":5}}')
    succeed(source, "topic", "copy", name, name, "--to-bootstrap", copied.address)
    succeed(source, "backup", "create", tmp_path / "backup")
    succeed(restored, "restore", tmp_path / "backup", "--topic", name)
    for cluster in copied, restored:
        assert cluster.klamm("consume", name, "-e", "--decode") == source.klamm("consume", name, "-e", "--decode")
    refuse(copied, "--without-schemas", "restore", tmp_path / "backup", "--topic", f"{name}=again")
    assert not copied.partitions("again")


def test_apache_kafka_needs_its_registry_named(kafka, start, name):
    schemas, target = start(), start()
    register(target, "stock-value", line_schema("quantity", "cents"))
    kafka.create(name)
    kafka.produce(name, [encoder(schemas, name, line_schema(*ORDER))(ORDER)])
    arguments = ["topic", "copy", name, name, "--to-bootstrap", target.address]
    refuse(kafka, "--registry-url", *arguments)
    succeed(kafka, *arguments, "--registry-url", schemas.url)
    assert json.loads(target.klamm("consume", name, "-e", "--decode")) == ORDER
    refuse(target, "--to-registry-url", "topic", "copy", name, f"{name}-back", "--to-bootstrap", kafka.address)
    assert not kafka.partitions(f"{name}-back")


def test_no_reader_passes_a_record_whose_schema_comes_later(start, name):
    old, new = start(), start()
    new.create(name)
    new.produce(name, [encoder(old, name, line_schema(*ORDER))(ORDER)] * 5)
    with new.consumer(name, client_id="billing?where=value.cents > 100", auto_offset_reset="earliest") as consumer:
        consumer.subscribe([name])
        eventually(lambda: consumer.poll(0.1) is None and "a filter waits for a record's schema" in new.log())
        refuse(new, "--decode", "consume", name, "-g", "cli", "--from-beginning", "-e", "--decode")
        assert new.klamm("consume", name, "-e", "--where", "[undecodable=skip] value.cents > 100") == ""
        succeed(new, "schema", "import", old.url)
        assert [message.offset() for message in receive(consumer, 5)] == list(range(5))
    assert len(new.klamm("consume", name, "-g", "cli", "--from-beginning", "-e", "--decode").splitlines()) == 5


def test_a_restore_keeps_old_records_and_returns_the_offsets(start, name, tmp_path):
    broker = start("log.retention.check.interval.ms=100")
    broker.create(name, retention_ms=6000)
    broker.produce(name, numbered(10))
    broker.commit("billing", name, 4, "note")
    succeed(broker, "backup", "create", tmp_path / "backup")
    eventually(lambda: broker.bounds(name), [(10, 10)])
    broker.delete(name)
    broker.create("other")
    with broker.consumer("billing", auto_offset_reset="latest") as member:
        member.subscribe(["other"])
        eventually(lambda: member.poll(0.1) is None and bool(member.assignment()))
        refuse(broker, "--without-offsets", "restore", tmp_path / "backup", "--topic", name)
    succeed(broker, "restore", tmp_path / "backup", "--topic", name)
    time.sleep(0.3)  # for the retention
    assert (broker.values(name), broker.committed("billing")) == (numbered(10), {(name, 0): (4, "note")})
    eventually(lambda: broker.bounds(name), [(10, 10)])


def test_a_backup_does_not_build_on_a_damaged_part(source, start, name, tmp_path):
    broker = start()
    succeed(broker, "produce", name, lines="record\n" * 100)
    succeed(broker, "backup", "create", tmp_path / "backup")
    (part,) = (path for path in (tmp_path / "backup").glob("*/parts/**/*") if path.is_file())
    part.write_bytes(part.read_bytes().replace(b"record", b"damage", 1))
    refuse(broker, part.name, "backup", "create", tmp_path / "backup")
    part.unlink()
    succeed(broker, "backup", "create", tmp_path / "backup")
    succeed(source, "backup", "verify", tmp_path / "backup")


def test_progress_is_no_lag_and_outlasts_the_offsets(start, name):
    broker = start("offsets.retention.minutes=1", "offsets.retention.check.interval.ms=200")
    broker.create(name)
    succeed(broker, "produce", "dlq", lines="first\n")
    succeed(broker, "topic", "redrive", "dlq", "--to", name)
    broker.commit("billing", name, 1)
    assert [b"billing" in record.key for record in broker.read("__consumer_offsets") if record.value] == [True]
    eventually(lambda: broker.committed("billing"), {}, seconds=120)
    succeed(broker, "produce", "dlq", lines="second\n")
    succeed(broker, "topic", "redrive", "dlq", "--to", name)
    eventually(lambda: broker.values(name), [b"first", b"second"])


def test_a_restored_or_forgetful_dead_letter_topic_needs_again(kafka, start, name, tmp_path):
    broker = start()
    for cluster in kafka, broker:
        cluster.create(name)
        cluster.create(f"{name}-dlq", retention_ms=-1)
        cluster.produce(f"{name}-dlq", [{"value": "letter", "timestamp": now_ms() - 10 * DAY_MS}])
    redrive = ["topic", "redrive", f"{name}-dlq", "--to", name]
    refuse(kafka, "--again", *redrive)
    succeed(broker, *redrive)
    succeed(broker, "backup", "create", tmp_path / "backup")
    broker.delete(f"{name}-dlq")
    succeed(broker, "restore", tmp_path / "backup", "--topic", f"{name}-dlq")
    refuse(broker, "--again", *redrive)
    broker.delete(f"{name}-dlq")
    succeed(broker, "produce", f"{name}-dlq", lines="of a new topic\n")
    succeed(broker, *redrive)


def test_compaction_makes_a_late_rerun_and_a_redrive_a_choice(source, name):
    source.create(name, cleanup_policy="compact", delete_retention_ms=1)
    source.produce(name, keyed("1"))
    succeed(source, "topic", "copy", name, f"{name}-copy")
    source.produce(name, keyed(None))
    refuse(source, "--allow gaps", "topic", "copy", name, f"{name}-copy")
    succeed(source, "topic", "copy", name, f"{name}-copy", "--allow", "gaps")
    refuse(source, "--allow overwrite", "topic", "redrive", f"{name}-copy", "--to", name)


def test_dead_letters_wait_for_their_topic(source, name):
    succeed(source, "produce", name, lines="job\n" * 3)
    succeed(source, "group", "config", "set", name, f"errors.deadletterqueue.topic.name=dlq.{name}", "share.auto.offset.reset=earliest")
    assert run(source, "consume", name, "--share-group", name, "--decode", "-c", 3)[0] == 1
    source.create(f"dlq.{name}", errors_deadletterqueue_group_enable="true")
    succeed(source, "consume", name, "--share-group", name, "-e")
    eventually(lambda: len(source.read(f"dlq.{name}")), 3)


def test_a_context_has_its_own_registry(source, target, name, tmp_path):
    def command(*arguments):
        environment = ENVIRONMENT | {"XDG_CONFIG_HOME": str(tmp_path), "KLAMM_REGISTRY_URL": source.url}
        return subprocess.run([KLAMM, *arguments], env=environment, text=True, capture_output=True, check=False)

    for cluster in source, target:
        register(cluster, name, '"long"')
    command("context", "set", "staging", "-b", target.address)
    assert "KLAMM_REGISTRY_URL" in command("schema", "delete", name, "--context", "staging").stderr
    command("context", "set", "staging", "-b", target.address, "--registry-url", target.url)
    assert command("schema", "delete", name).returncode == 0
    assert [name in registry(cluster).get_subjects() for cluster in (source, target)] == [True, False]
