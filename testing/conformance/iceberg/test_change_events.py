"""Debezium's events, built here in the forms of Kafka Connect's converters."""

import base64
import itertools
import json
from datetime import UTC, date, datetime
from decimal import Decimal

import pytest
from klamm_harness import DEADLINE_S, wait_for
from topic import COMPACTION, Text, normalized, record

from clients import BEGIN_MS, new_producer, send, unstable

CONVERTERS = ["avro", "json", "schemaless"]
TIME, CONNECT = "io.debezium.time.", "org.apache.kafka.connect.data."


def kind(base, name=None, **more):
    """A schema in JsonConverter's format."""
    return {"type": base, "optional": True, **({"name": name} if name else {}), **more}


def struct(name, /, **fields):
    members = [(kind(each) if isinstance(each, str) else each) | {"field": field} for field, each in fields.items()]
    return kind("struct", name, fields=members)


def decimal(scale, precision=None):
    parameters = {"scale": str(scale)} | ({"connect.decimal.precision": str(precision)} if precision else {})
    return kind("bytes", CONNECT + "Decimal", parameters=parameters)


def to_avro(schema, defined):
    """Translates a schema as AvroConverter does. `defined` has the names of the records so far."""
    name, parameters = schema.get("name"), schema.get("parameters")
    avro = {"type": {"int32": "int", "int64": "long", "struct": "record"}.get(schema["type"], schema["type"])}
    avro |= {f"connect.{key}": schema[key] for key in ("name", "parameters") if key in schema}
    avro |= {key: to_avro(schema[key], defined) for key in ("items", "values") if key in schema}
    if name in defined:
        avro = name
    elif "fields" in schema:
        defined.add(name)
        fields = [{"name": each["field"], "type": to_avro(each, defined), "default": each.get("default")} for each in schema["fields"]]
        avro |= {"name": name, "fields": fields}
    elif name == CONNECT + "Decimal":
        precision = int(parameters.get("connect.decimal.precision", 64))
        avro |= {"logicalType": "decimal", "scale": int(parameters["scale"]), "precision": precision}
    elif name == CONNECT + "Timestamp":
        avro["logicalType"] = "timestamp-millis"
    return [avro, "null"] if "default" in schema else ["null", avro]


def to_json(value):
    return json.dumps(value, default=lambda data: base64.b64encode(data).decode()).encode()


class Source:
    """A database table whose key is `id`. Its events get rising positions in the order in which they are built."""

    def __init__(self, topic, converter, **columns):
        self.topic, self.converter, self.positions, self.columns = topic, converter, itertools.count(1), {}
        self.alter(**{"id": "int32"} | columns)

    def alter(self, **columns):
        """None drops a column."""
        self.columns = {name: each for name, each in (self.columns | columns).items() if each}
        row, source = struct("db.Value", **self.columns), struct("db.Source", lsn="int64")
        self.value = self.encoder(struct("db.Envelope", before=row, after=row, source=source, op="string", ts_ns="int64"), "value")
        self.key = self.encoder(struct("db.Key", id=self.columns["id"]), "key")

    def encoder(self, schema, part):
        if self.converter == "avro":
            return self.topic.avro(to_avro(schema, set())[1], part=part)
        return lambda value: to_json({"schema": schema, "payload": value} if self.converter == "json" else value)

    def event(self, op, id=None, **values):
        at, row = next(self.positions), dict.fromkeys(self.columns) | {"id": id} | values
        event = {"before": row if op == "d" else None, "after": row if op in "cru" else None, "op": op}
        return {"key": id and self.key({"id": id}), "value": self.value(event | {"source": {"lsn": at}, "ts_ns": at * 1000})}

    def expect(self, *rows, **more):
        def as_json(row):
            own = {name: value for name, value in row.items() if name.startswith("kafka_")}
            value = Text(json.loads(to_json({name: row[name] for name in row.keys() - own})), lambda text: normalized(json.loads(text)))
            return own | {"key": self.key({"id": row["id"]}), "value": value}

        self.topic.expect([as_json(row) if self.converter == "schemaless" else row for row in rows], **more)


@pytest.mark.engines
@pytest.mark.parametrize("converter", CONVERTERS)
def test_operations(topic, converter):
    source = Source(topic, converter, name="string")
    topic.create("upsert").commit(source.event(op, id, name=op) for id, op in enumerate("rcc", 1))
    source.alter(id="int64")
    topic.send([source.event("u", 1, name="u"), source.event("d", 2)])
    source.expect({"id": 3, "name": "c"}, {"id": 1, "name": "u"})
    topic.send([source.event("c", 4), source.event("t"), source.event("c", 5), source.event("c", 3)])
    source.expect({"id": 5}, {"id": 3})
    topic.send([source.event("t")])
    source.expect()


@pytest.mark.parametrize("converter", CONVERTERS)
def test_truncation_applies_to_all_partitions(lake, topic, converter):
    source = Source(topic, converter)
    stored, delayed, truncation, early, late = [source.event(*each) for each in [("c", 1), ("c", 2), ("t",), ("c", 3), ("c", 4)]]
    topic.create("upsert", 3).commit([stored, early], 1)
    topic.commit([truncation])
    if converter == "json":
        lake.crash(1)
    topic.send([delayed, late], 2)
    source.expect({"id": 3, "kafka_source": {"lsn": 4, "ts_ns": 4000}}, {"id": 4, "kafka_source": {"lsn": 5, "ts_ns": 5000}})


UNAVAILABLE = "__debezium_unavailable_value"
# By column: its type, a value, and its placeholder.
LARGE = {
    "body": ("string", "text", UNAVAILABLE),
    "image": ("bytes", b"\0\xff", UNAVAILABLE.encode()),
    "tags": (kind("array", items=kind("string")), ["a", None, "b"], [UNAVAILABLE]),
    "sizes": (kind("array", items=kind("int32")), [1, 2], list(UNAVAILABLE.encode())),
    "pages": (kind("array", items=kind("bytes")), [b"a", b""], [UNAVAILABLE.encode()]),
    "labels": (kind("map", keys=kind("string"), values=kind("string")), {"a": "b", "c": "d"}, {UNAVAILABLE: UNAVAILABLE}),
}
LARGE_TYPES, LARGE_VALUES, PLACEHOLDERS = ({name: case[index] for name, case in LARGE.items()} for index in range(3))


@pytest.mark.parametrize("converter", CONVERTERS)
def test_placeholder_keeps_the_earlier_value(topic, converter):
    source, rows = Source(topic, converter, views="int32", **LARGE_TYPES), {}

    def write(id, op="u", **values):
        rows[id] = rows.pop(id, {"id": id}) | values
        return source.event(op, id, **PLACEHOLDERS | values if op == "u" else values)

    # The earlier rows are in the same commit, then in earlier commits, in a rewritten file, and in a file of an earlier schema.
    inserts = [write(id, "c", **LARGE_VALUES | {"body": f"text {id}"}) for id in range(1, 6)]
    chain = [write(1, views=1), write(1, views=2, body="edited"), write(1, views=3), write(6, "c"), write(6, views=1)]
    topic.create("upsert").send(inserts + chain)
    source.expect(*rows.values())
    topic.send([write(1, views=4), write(2, views=1, tags=["new"]), write(2, views=2)])
    source.expect(*rows.values())
    topic.configure(purge_interval_ms=0)
    topic.wait(delete_files=0)
    topic.commit([write(3, views=1)])
    before = write(4, views=1)
    source.alter(views="int64", note="string")
    topic.send([before, write(4, views=2**40, note="new"), write(5, views=2**41)])
    source.expect(*rows.values())


@pytest.mark.parametrize("converter", CONVERTERS)
def test_placeholder_without_an_earlier_row_pauses(topic, converter):
    source = Source(topic, converter, **LARGE_TYPES)
    topic.create("upsert").commit(source.event("c", id, **LARGE_VALUES) for id in (1, 2))
    topic.send([source.event("d", 1), source.event("c", 1, **PLACEHOLDERS), source.event("c", 3, **PLACEHOLDERS)])
    topic.continue_after_pause("REPLICA IDENTITY FULL")
    source.expect({"id": 2, **LARGE_VALUES}, {"id": 1}, {"id": 3}, warnings=["REPLICA IDENTITY FULL"])
    assert topic.status()["warnings"][0]["count"] == 2


def test_placeholder_finds_the_earlier_row_in_the_backlog_of_another_partition(topic):
    source = Source(topic, "json", views="int32", body="string")
    topic.create("off", 2)
    # The keys move in opposite directions, so no order of whole partitions is right.
    for step, (op, body) in enumerate([("c", "text"), ("u", UNAVAILABLE)]):
        for id in (1, 2):
            topic.send([source.event(op, id, views=step, body=body) | {"timestamp": BEGIN_MS + step}], (id + step) % 2)
    topic.configure(mode="upsert")
    source.expect({"id": 1, "views": 1, "body": "text"}, {"id": 2, "views": 1, "body": "text"})


def test_placeholder_waits_for_an_open_transaction_in_another_partition(lake, topic):
    source = Source(topic, "json", views="int32", body="string")
    changes = [("c", 1, "old"), ("c", 2, "text"), ("u", 2, UNAVAILABLE), ("u", 1, "new"), ("u", 1, UNAVAILABLE)]
    events = [source.event(op, id, views=at, body=body) | {"timestamp": BEGIN_MS + at} for at, (op, id, body) in enumerate(changes)]
    topic.create("upsert", 2).commit(events[:1])
    producer = new_producer(lake, transactional_id=topic.name, transaction_timeout_ms=600_000)
    producer.init_transactions(DEADLINE_S)
    producer.begin_transaction()
    send(producer, topic.name, [events.pop(3)])
    topic.send(events[1:], 1)
    topic.wait(state="running", rows=2, lag=1)
    producer.commit_transaction(DEADLINE_S)
    wait_for("the transaction ends", lambda: not unstable(lake, [topic.name]))
    source.expect({"id": 2, "views": 2, "body": "text"}, {"id": 1, "views": 4, "body": "new"})


@pytest.mark.parametrize("is_compacted_away", [False, True])
def test_placeholder_after_a_compacted_value_pauses(topic, is_compacted_away):
    source = Source(topic, "json", body="string")
    topic.create("upsert", config=COMPACTION).commit([source.event("c", 1, body="old")])
    topic.switch_off()
    topic.send([source.event("u", 1, body=body) for body in ("new", UNAVAILABLE if is_compacted_away else "newer")])
    wait_for("the topic is compacted", lambda: len(topic.messages()) == 1)
    topic.configure(mode="upsert")
    if is_compacted_away:
        topic.continue_after_pause("compacted before its export")
    topic.caught_up()
    topic.commit([source.event("u", 1, body=UNAVAILABLE)])
    topic.check_warnings(["compacted before its export"] * is_compacted_away)


def test_placeholder_in_a_flattened_event(topic):
    encode = topic.avro(record(views="int", body="string"))
    topic.create("upsert")
    for views, body in enumerate(["text", UNAVAILABLE]):
        topic.commit([{"key": "1", "value": encode({"views": views, "body": body})}])
    topic.expect([{"views": 1, "body": "text"}])


@pytest.mark.parametrize("converter", ["avro", "json"])
def test_logical_types(topic, converter):
    def unscaled(number):
        return number.to_bytes(20, signed=True)

    seconds, moment = 1_709_168_523, datetime(2024, 2, 29, 1, 2, 3, tzinfo=UTC)
    variable = struct("io.debezium.data.VariableScaleDecimal", scale="int32", value="bytes")
    # By column: its type, a value, and the table's type and value.
    cases = {
        "day": (kind("int32", TIME + "Date"), -1, "date", date(1969, 12, 31)),
        "at_ms": (kind("int64", TIME + "Timestamp"), seconds * 10**3 + 4, "timestamp", moment.replace(microsecond=4000)),
        "at_us": (kind("int64", TIME + "MicroTimestamp"), seconds * 10**6 + 4, "timestamp", moment.replace(microsecond=4)),
        "at_ns": (kind("int64", TIME + "NanoTimestamp"), seconds * 10**9 + 4005, "timestamp", moment.replace(microsecond=4)),
        "zoned": (kind("string", TIME + "ZonedTimestamp"), "2024-02-29T03:02:03+02:00", "timestamptz", moment),
        "instant": (kind("int64", CONNECT + "Timestamp"), seconds * 10**3, "timestamptz", moment),
        "clock_ms": (kind("int32", TIME + "Time"), 86_399_500, "string", "23:59:59.5"),
        "clock_us": (kind("int64", TIME + "MicroTime"), -100 * 3600 * 10**6, "string", "-100:00:00"),
        "clock_ns": (kind("int64", TIME + "NanoTime"), 1, "string", "00:00:00.000000001"),
        "price": (decimal(2, 10), unscaled(-1234567), "decimal(10, 2)", Decimal("-12345.67")),
        "money": (decimal(2), unscaled(128), "decimal(38, 2)", Decimal("1.28")),
        "huge": (decimal(1, 45), unscaled(10**44 + 1), "string", f"{10**43}.1"),
        "loose": (variable, {"scale": 5, "value": unscaled(-314159)}, "string", "-3.14159"),
        "days": (kind("array", items=kind("int32", TIME + "Date")), [0, None], "list<date>", [date(1970, 1, 1), None]),
        "doc": (kind("string", "io.debezium.data.Json"), '{"a": 1}', "string", '{"a": 1}'),
    }
    columns, values, types, row = ({name: case[index] for name, case in cases.items()} for index in range(4))
    source, rows = Source(topic, converter, **columns), [row | {"id": 1, "at_ns_nanos": 5}, {"id": 2}]
    topic.create("upsert").send([source.event("c", 1, **values), source.event("c", 2)])
    source.expect(*rows)
    assert {name: str(topic.table().schema().find_type(name)) for name in cases} == types
    topic.configure(mode="append")
    envelopes = [{"after": each, "op": "c", "source": {"lsn": at}, "ts_ns": at * 1000} for at, each in enumerate(rows, 1)]
    topic.expect(envelopes)


def test_infinity_is_clamped(topic):
    types = {"day": kind("int32", TIME + "Date"), "at": kind("int64", TIME + "MicroTimestamp")}
    source = Source(topic, "json", **types, zoned=kind("string", TIME + "ZonedTimestamp"))
    topic.create("upsert").send([source.event("c", 1, day=2146033979, at=-(2**63), zoned="infinity")])
    row = {"id": 1, "day": date.max, "at": datetime.min, "zoned": datetime.max}
    source.expect(row, warnings=[f"the field {name} has infinite values" for name in ("day", "at", "zoned")])


@pytest.mark.parametrize("converter", ["avro", "json"])
def test_time_units_never_mix(topic, converter):
    source = Source(topic, converter, took=kind("int64", TIME + "MicroDuration"))
    topic.create("upsert")
    for id, name in enumerate(["Timestamp", "MicroTimestamp", "NanoTimestamp"], 1):
        source.alter(paid=kind("int64", TIME + name))
        topic.send([source.event("c", id, paid=1_700_000_000 * 1000**id)])
    paid = datetime.fromtimestamp(1_700_000_000, UTC)
    source.expect({"id": 1, "paid": paid}, {"id": 2, "paid": paid}, {"id": 3, "paid": paid, "paid_nanos": 0})
    source.alter(took=kind("int64", TIME + "NanoDuration"))
    topic.send([source.event("c", 4, took=1)])
    assert "the field took" in topic.wait(state="paused", rows=3)["message"]


@pytest.mark.parametrize("converter", ["avro", "json"])
def test_added_default_pauses(lake, topic, converter):
    source = Source(topic, converter, city=kind("string", default="Bonn"))
    topic.create("upsert").commit([source.event("c", 1, city="Rome")])
    source.alter(note="string")
    assert topic.commit([source.event("c", 2, city="Oslo", note="n")])["warnings"] == []
    source.alter(score=kind("int32", default=7), city=None)
    topic.send([source.event("c", 3, score=7)])
    topic.continue_after_pause("new column score")
    rows = [{"id": 1, "city": "Rome"}, {"id": 2, "city": "Oslo", "note": "n"}, {"id": 3, "score": 7}]
    source.expect(*rows, warnings=["new column score", "dropped or renamed the column city"])
    assert "column city" in next(line for line in lake.klamm("iceberg", "status").splitlines()[::-1] if "first at offset 2" in line)


@pytest.mark.parametrize("converter", ["avro", "json"])
def test_renamed_column_pauses_and_a_dropped_one_does_not(topic, converter):
    source = Source(topic, converter, city="string", note="string")
    topic.create("upsert").commit([source.event("c", 1, city="Rome", note="n")])
    source.alter(note=None)
    topic.commit([source.event("c", 2, city="Oslo")])
    source.alter(city=None, town="string")
    topic.send([source.event("c", 3, town="Bonn")])
    assert "new column town" in topic.wait(state="paused", rows=2)["message"]


@pytest.mark.parametrize("change", ["updateDescription", "patch"])
def test_mongodb(topic, change):
    text = ["null", "string"]
    fields = {"before": text, change: text} if change == "updateDescription" else {change: text}
    encode = topic.avro(record(**fields, after=text, source=record("Source", ord="int"), op="string"))
    events = [("1", "c", '{"n": 1}'), ("2", "r", '{"n": 2}'), ("1", "u", '{"n": 3}'), ("1", "u", None), ("2", "d", None)]
    values = [(key, dict.fromkeys(fields) | {"after": after, "source": {"ord": 1}, "op": op}) for key, op, after in events]
    topic.create("upsert").send({"key": key, "value": encode(value)} for key, value in values)
    topic.expect([values[2][1]], errors=[3])
