"""JSON without a schema id, the inference of its schema, and the replay of the error table."""

import json
from datetime import UTC, date, datetime

import pytest
from lake import local
from topic import Text, reject

from clients import BEGIN_MS, delete_records

UNAVAILABLE = "__debezium_unavailable_value"


def register(topic, **types):
    properties = {name: {"type": kind} for name, kind in types.items()}
    topic.register("JSON", json.dumps({"type": "object", "properties": properties}), reject)


def encoded(*values):
    return [json.dumps(value).encode() for value in values]


def replay(topic):
    """Returns the numbers of rows that have left the error table, and that are left in it."""
    result = json.loads(topic.lake.klamm("iceberg", "replay", topic.name, "-o", "json"))
    return result["replayed_rows"], result["error_rows"]


def test_each_record_gets_the_latest_version_that_fits(topic):
    register(topic, page="string", agent="string")
    register(topic, page="string", ms="integer")
    rows = [{"page": "home", "ms": 12}, {"page": "cart", "agent": "curl"}, {"page": "Grüße"}]
    bad = [*encoded({"ms": 1, "agent": "both"}, {"ms": "slow"}, [1]), b'{"page": "cut', b"text"]
    topic.create().send([*encoded(*rows), *bad, b'\xef\xbb\xbf \n{"ms": 3}\n'])
    topic.expect([*rows, {"ms": 3}], errors=range(3, 8))


def test_inferred_schema_fits_all_records(lake, topic, tmp_path):
    def register_inferred():
        (tmp_path / "schema.json").write_text(lake.klamm("schema", "infer", topic.name))
        lake.klamm("schema", "register", f"{topic.name}-value", str(tmp_path / "schema.json"), "--type", "json")

    first = {"id": 2**60, "ratio": 1, "ok": True, "mixed": 1, "huge": 2**64, "at": "2024-02-29T02:00:00+01:00", "day": "2024-02-29"}
    second = {"id": 2, "ratio": 0.5, "ok": None, "mixed": "1", "user": {"name": "Ada", "tags": ["a", None]}}
    topic.create("off", 2).send(encoded(first))
    topic.send([*encoded(second), b"no JSON"], 1)
    register_inferred()
    topic.configure(mode="append")
    converted = {"mixed": Text(1), "huge": Text(2**64), "at": datetime(2024, 2, 29, 1, tzinfo=UTC), "at_nanos": 0, "day": date(2024, 2, 29)}
    rows = [first | converted, second | {"mixed": Text("1")}]
    topic.expect(rows, errors=[1])

    # The registry's default compatibility must accept the version with a new property.
    topic.send(encoded({"id": 3, "coupon": "new"}), 1)
    topic.expect(rows, errors=[1, 2])
    register_inferred()
    assert replay(topic) == (1, 1)
    topic.expect([*rows, {"id": 3, "coupon": "new"}], errors=[1])


def test_next_inferred_version_keeps_the_columns(lake, topic, tmp_path):
    def register_inferred():
        (tmp_path / "schema.json").write_text(lake.klamm("schema", "infer", topic.name, "--records", "1"))
        lake.klamm("schema", "register", f"{topic.name}-value", str(tmp_path / "schema.json"))

    topic.create("off").send(encoded({"gone": 1, "null": None, "list": [], "object": {}}))
    register_inferred()
    topic.configure(mode="append")
    topic.caught_up()
    topic.commit(encoded({"null": "x", "list": [1], "object": {"a": 1}, "new": 2}))
    register_inferred()
    assert replay(topic) == (1, 0)
    topic.expect([{"gone": 1, "list": [], "object": "{}"}, {"null": Text("x"), "list": ["1"], "object": Text({"a": 1}), "new": 2}])


def test_record_takes_an_earlier_version_if_the_latest_does_not_fit_the_table(topic):
    register(topic, price="integer")
    topic.create().commit(encoded({"price": 1}))
    register(topic, price="number")
    topic.commit(encoded({"price": 2}))
    topic.send(encoded({"price": 2.5}))
    assert "price" in topic.wait(state="paused", rows=2)["message"]


@pytest.mark.parametrize(
    ("kind", "part"),
    [({"type": "string", "format": "date"}, "2024-01-01"), ({"type": "array", "items": {"type": "integer"}}, [1]), ({}, "text")],
    ids=["date", "nested", "untyped"],
)
def test_converted_key_that_is_no_longer_decoded_pauses(topic, kind, part):
    topic.register("JSON", json.dumps({"type": "object", "properties": {"part": kind}}), reject, part="key")
    topic.create("upsert").send({"key": json.dumps({"part": part} | more), "value": "v"} for more in ({}, {"undeclared": None}))
    topic.wait(state="paused", rows=1)
    topic.configure(incompatible_schema="add-column")
    topic.caught_up()
    topic.check_warnings(["keys have changed their form"])


def test_inference_needs_json_objects(lake, topic):
    topic.create("off").send([{"key": '{"id": 1}', "value": "[1]"}])
    assert json.loads(lake.klamm("schema", "infer", topic.name, "--key"))["properties"] == {"id": {"type": "integer"}}
    with pytest.raises(RuntimeError, match="no recent record whose value is a JSON object"):
        lake.klamm("schema", "infer", topic.name)


def test_replay_moves_each_record_once(topic):
    register(topic, id="integer")
    topic.decoders[b'{"id"'] = lambda rest: json.loads(b'{"id"' + rest)
    topic.create()
    for number in range(2):
        values = [*encoded({"id": number}, {"id": number, "note": "new"}), b"never valid"]
        topic.commit({"key": "k", "value": value, "headers": [("a", b"b"), ("a", None)]} for value in values)
    assert replay(topic) == (0, 4)
    register(topic, id="integer", note="string")
    assert (replay(topic), replay(topic)) == ((2, 2), (0, 2))
    topic.check(errors=2)
    topic.check_files()


def test_replay_keeps_later_updates_and_deletions(lake, topic):
    def commit(keys, value):
        topic.commit({"key": key, "value": value and json.dumps(value)} for key in keys.split())

    register(topic, version="integer")
    topic.create("upsert")
    commit("trimmed", {"version": 2, "note": "new"})
    commit("old updated deleted", {"version": 1})
    commit("old new updated deleted never_stored", {"version": 2, "note": "new"})
    commit("updated", {"version": 3})
    commit("deleted never_stored", None)
    delete_records(lake, topic.name, 0, 1)
    register(topic, version="integer", note="string")
    assert replay(topic) == (5, 1)
    rows = [{"kafka_key": key, "version": 2, "note": "new"} for key in (b"old", b"new")]
    topic.expect([*rows, {"kafka_key": b"updated", "version": 3}], errors=[0])
    assert "rebuild" in lake.pyiceberg.rows("errors", topic.name, "true")[0]["error"]
    commit("old", None)
    commit("new", {"version": 4})
    topic.expect([{"kafka_key": b"updated", "version": 3}, {"kafka_key": b"new", "version": 4}], errors=[0])


def test_replay_keeps_a_row_that_has_the_timestamp_of_a_tombstone(topic):
    register(topic, id="integer")
    topic.create("upsert", 2)
    for partition, value in [(0, {"id": 1, "note": "deleted"}), (0, None), (1, {"id": 2})]:
        topic.commit([{"key": "k", "value": value and json.dumps(value), "timestamp": BEGIN_MS}], partition)
    register(topic, id="integer", note="string")
    assert replay(topic) == (1, 0)
    topic.expect([{"id": 2}])


def test_inference_refuses_records_with_their_own_schema(lake, topic):
    topic.create("off").send(encoded({"schema": {"type": "int32", "optional": False}, "payload": 1}))
    with pytest.raises(RuntimeError, match="carry Kafka Connect's schema"):
        lake.klamm("schema", "infer", topic.name)


def keyed(*values):
    return [{"key": str(value["id"]), "value": json.dumps(value)} for value in values]


def test_placeholder_in_an_untyped_property(topic):
    topic.register("JSON", json.dumps({"type": "object", "properties": {"id": {"type": "integer"}, "body": {}}}), reject)
    topic.create("upsert").send(keyed({"id": 1, "body": "text"}, {"id": 1, "body": UNAVAILABLE}))
    topic.expect([{"id": 1, "body": Text("text")}])


@pytest.mark.parametrize("is_rejected", [False, True])
def test_placeholder_after_a_replayed_value(topic, is_rejected):
    register(topic, id="integer", body="string")
    last = {"id": 1, "body": UNAVAILABLE} | ({"views": 2} if is_rejected else {})
    topic.create("upsert").commit(keyed({"id": 1, "body": "old"}, {"id": 1, "body": "new", "views": 1}, last))
    register(topic, id="integer", body="string", views="integer")
    assert replay(topic) == (1 + is_rejected, 0)
    if is_rejected:
        topic.expect([last | {"body": "new"}])
    else:
        topic.check_warnings(["outdated large value"])


def test_placeholder_after_a_row_without_a_schema(topic):
    topic.create("upsert").commit(keyed({"id": 1, "body": "text"}))
    register(topic, id="integer", body="string")
    topic.send(keyed({"id": 1, "body": UNAVAILABLE}))
    topic.continue_after_pause("before the topic got its schema")
    topic.caught_up()
    topic.check_warnings(["before the topic got its schema"])


def event(op, id=None, table="orders", **values):
    after = {"id": id} | values if op in "cu" else None
    value = {"before": None, "after": after, "source": {"table": table}, "op": op}
    return {"key": id and str(id), "value": json.dumps(value)}


def test_envelope_with_an_untyped_row(topic):
    properties = {"before": {}, "after": {}, "source": {}, "op": {"type": "string"}}
    topic.register("JSON", json.dumps({"type": "object", "properties": properties}), reject)
    topic.create("upsert").send([event("c", 1, body="text"), event("c", 2), event("u", 1, body=UNAVAILABLE), event("d", 2)])
    topic.expect([{"after": Text({"id": 1, "body": "text"}), "source": Text({"table": "orders"}), "op": "u"}])


def test_truncation_of_one_of_several_source_tables_deletes_nothing(topic):
    topic.create("upsert").send([event("c", 1, "east"), event("c", 2, "west"), event("t", table="east")])
    topic.expect([{"key": str(id).encode(), "value": Text({"id": id})} for id in (1, 2)], errors=[2])


def test_truncation_keeps_the_rows_of_an_earlier_release(lake, topic):
    topic.create("upsert").commit([event("c", 1, "east"), event("c", 2, "west")])
    path = local(topic.table().metadata_location)

    def forget_source_tables():
        """Removes the fields that 0.1.3 does not write."""
        path.write_text(path.read_text().replace("source_table", "unknown"))

    lake.crash(1, forget_source_tables)
    topic.send([event("t", table="east")])
    topic.expect([{"key": str(id).encode(), "value": Text({"id": id})} for id in (1, 2)], errors=[2])


def test_null_in_a_key_is_no_new_form_and_a_scalar_is(topic):
    topic.create("upsert").commit(event("c", id) | {"key": json.dumps({"id": id, "region": at})} for id, at in [(1, "eu"), (2, None)])
    topic.send([event("u", 1) | {"key": "1"}])
    assert "the key has other fields" in topic.wait(state="paused", rows=2)["message"]
