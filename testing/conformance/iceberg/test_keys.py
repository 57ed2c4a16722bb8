"""Which records of a table of upserts have the same key."""

import json

import pytest
from confluent_kafka.admin import NewPartitions
from klamm_harness import DEADLINE_S, wait_for
from topic import record

from clients import BEGIN_MS, new_producer, results, send, unstable


def test_key_survives_new_versions_of_its_schema(lake, topic):
    value = topic.avro(record(version="int"))
    schemas = [record(id="int", zone="string"), record(zone="string", id="long"), record(user=("long", "id"), zone="string")]
    topic.create("upsert")

    def commit(version, updated, deleted=()):
        key = topic.avro(schemas[version], part="key")
        values = dict.fromkeys(updated, value({"version": version})) | dict.fromkeys(deleted)
        topic.commit({"key": key({"id": n, "user": n, "zone": "eu"}), "value": each} for n, each in values.items())

    commit(0, range(8))
    commit(1, [0, 1, 2**40], [2])
    lake.crash(1)  # the key index is rebuilt from files of both versions
    commit(2, [1, 3], [4, 2**40])
    commit(0, [3], [5])
    rows = [(6, 0), (7, 0), (0, 1), (1, 2), (3, 0)]
    topic.expect([{"kafka_key_fields": {"user": user, "zone": "eu"}, "version": version} for user, version in rows])


def test_json_key_is_equal_by_its_members(topic):
    def connect(kind):
        fields = [{"field": "id", "type": kind, "optional": False}, {"field": "zone", "type": "string", "optional": False}]
        return json.dumps({"schema": {"type": "struct", "fields": fields, "optional": False}, "payload": {"id": 1, "zone": "eu"}})

    equal = ['{"id":1,"zone":"eu"}', '{ "zone": "\\u0065u", "id": 1, "shop": null }', connect("int32"), connect("int64")]
    distinct = ['{"id":"1","zone":"eu"}', '{"id":1}', '{"zone":1}', '{"id":1', "1", " 1"]
    topic.create("upsert")
    for keys in (equal[:2], equal[2:] + distinct):
        topic.commit({"key": key, "value": "v"} for key in keys)
    topic.expect([{"key": key.encode(), "value": b"v"} for key in equal[-1:] + distinct])


def test_nested_json_key_ignores_white_space_and_order(topic):
    keys = ['{"k":{"a":[1,2],"b":"x"}}', ' {"k": {"b": "\\u0078", "c": null, "a": [1, 2]}}', '{"k":{"a":[2,1],"b":"x"}}']
    topic.create("upsert").send({"key": key, "value": "row"} for key in keys)
    topic.expect([{"key": key.encode(), "value": b"row"} for key in keys[1:]])


@pytest.mark.parametrize("fields", [{"id": "int", "zone": "string"}, {"zone": "string"}, {"id": "string"}], ids=["added", "other", "type"])
def test_key_with_other_fields_is_incompatible(topic, fields):
    value, old = topic.avro(record(version="int")), topic.avro(record(id="int"), part="key")
    topic.create("upsert").commit([{"key": old({"id": 1}), "value": value({"version": 1})}])
    key = topic.avro(record(**fields), part="key")({name: 1 if kind == "int" else "1" for name, kind in fields.items()})
    topic.send({"key": key, "value": value({"version": version})} for version in (2, 3))
    assert "add-column" in topic.wait(state="paused", rows=1, lag=2)["message"]
    topic.configure(incompatible_schema="add-column")
    topic.expect([{"version": 1}, {"version": 3}], warnings=["keys have changed their form"])


def test_change_event_with_another_form_of_key_pauses(topic):
    def event(key):
        value = {"op": "c", "before": None, "after": {"id": key}, "source": {"connector": "postgresql", "table": "customers"}}
        return {"key": json.dumps({"id": key}), "value": json.dumps(value)}

    topic.create("upsert").send(map(event, [1, 2, "1"]))
    assert "add-column" in topic.wait(state="paused", rows=2, lag=1)["message"]
    topic.configure(incompatible_schema="reject")
    topic.wait(state="running", rows=2, error_rows=1)


@pytest.mark.parametrize("restarts", [False, True], ids=["running", "restarted"])
def test_deleted_key_stays_deleted_behind_an_open_transaction(lake, topic, restarts):
    topic.create("upsert")
    producer = new_producer(lake, transactional_id=topic.name, transaction_timeout_ms=600_000)
    producer.init_transactions(DEADLINE_S)
    producer.begin_transaction()
    send(producer, topic.name, [{"key": "unrelated", "value": "v"}])
    topic.send([{"key": "deleted", "value": "v", "timestamp": BEGIN_MS}, {"key": "recreated", "value": "v", "timestamp": BEGIN_MS + 2}])
    results(lake.admin.create_partitions([NewPartitions(topic.name, 2)]))
    del topic.producer
    topic.commit(({"key": key, "timestamp": BEGIN_MS + 1} for key in ("deleted", "recreated")), 1)
    topic.commit([{"key": "later", "value": "v"}], 1)  # the export has had a chance to forget the tombstones
    if restarts:
        lake.crash(1)
    producer.commit_transaction(DEADLINE_S)
    wait_for("the transaction ends", lambda: not unstable(lake, [topic.name]))
    assert {row["key"] for row in topic.check()} == {b"unrelated", b"recreated", b"later"}
    topic.check_files()
