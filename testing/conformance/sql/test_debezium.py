"""Debezium's change events as a table of current rows. The events are written here, in the form that its documentation gives."""

import base64
import decimal as decimals
import json

import pytest
from confluent_kafka.schema_registry import header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from harness import Refused, eventually
from test_registry import Topic, logical, record

UNAVAILABLE = "__debezium_unavailable_value"


def encoded(data):
    return base64.b64encode(data).decode()


def unscaled(number):
    return encoded(number.to_bytes(number.bit_length() // 8 + 1, signed=True))


def decimal(scale):
    return {"type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": str(scale)}}


def named(kind, name):
    return {"type": kind, "name": name if "." in name else f"io.debezium.time.{name}"}


def struct(fields):
    described = ({"type": kind} if isinstance(kind, str) else kind for kind in fields.values())
    return {"type": "struct", "fields": [{"optional": True, "field": name} | kind for name, kind in zip(fields, described, strict=True)]}


def event(op, key, after=None, columns=None, partition=0, lsn=None, ts_ms=1):
    """With `columns`, key and value have schemas."""
    key = None if key is None else {"id": key}
    value = {"before": None, "after": after and (key or {}) | after, "source": {"lsn": lsn, "ts_ms": 1}, "op": op, "ts_ms": ts_ms}
    if columns:
        row = struct({"id": "int32"} | columns)
        key = key and {"schema": struct({"id": "int32"}), "payload": key}
        value = {"schema": struct({"before": row, "after": row, "op": "string"}), "payload": value}
    return {"key": key and json.dumps(key), "value": op and json.dumps(value), "partition": partition}


class Changes:
    """A table over a topic of its own."""

    def __init__(self, broker, name, events, columns="", options=""):
        self.broker, self.name = broker, name
        broker.klamm("topic", "create", f"db.{name}", "-p", "2")
        self.add(*events)
        self.created = self.ask(f"CREATE TABLE {name} {columns} WITH (format = 'debezium', topic = 'db.{name}'{options})")

    def add(self, *events):
        self.broker.produce(f"db.{self.name}", events, "--json")

    def ask(self, sql):
        answer = json.load(self.broker.post(sql))
        self.warnings = "\n".join(answer.get("warnings", []))
        return [tuple(row.values()) for row in answer.get("rows", [])]

    def rows(self, columns="*"):
        return self.ask(f"SELECT {columns} FROM {self.name} ORDER BY id")


def test_the_last_event_of_each_key_counts(broker):
    text = {"v": "string"}
    t = Changes(
        broker,
        "t",
        [
            event("r", 1, {"v": "a"}, text),
            event("c", 2, {"v": "b"}, text),
            event("c", 3, {"v": "c"}, text),
            # The converter's schemas were turned off.
            event("u", 1, {"v": "A"}),
            # A change of the primary key, and a tombstone whose delete was compacted.
            event("d", 2),
            event(None, 2),
            event("c", 4, {"v": "b"}),
            event(None, 3),
        ],
    )
    assert (t.rows(), t.warnings) == ([(1, "A"), (4, "b")], "")
    assert t.ask("SELECT count(*) FROM t") == [(2,)] and t.ask("SELECT id FROM t WHERE v = 'a'") == []

    # Keys have moved to another partition, in either direction.
    t.add(
        event("u", 1, {"v": "moved"}, partition=1, ts_ms=2),
        event("c", 5, {"v": "old"}, partition=1, lsn=5, ts_ms=9),
        event("u", 5, {"v": "new"}, lsn=6),
        event("d", 4, partition=1, ts_ms=2),
        event(None, 4, partition=1),
    )
    assert (t.rows(), t.warnings) == ([(1, "moved"), (5, "new")], "")
    t.add(
        event("c", 6, {"v": "before"}, partition=1, lsn=7),
        event("t", None, lsn=8, ts_ms=3),
        event("c", 7, {"v": "after"}, partition=1, lsn=9),
        event("c", 8, {"v": "after"}),
    )
    assert (t.rows(), t.warnings) == ([(7, "after"), (8, "after")], "")
    t.add(
        event("c", 9, {"v": "tied"}, partition=1, ts_ms=3),
        event("c", None, {"id": 10}),
        event("c", None, {"id": 10}),
        event("d", None),
        {"key": "1", "value": "{", "partition": 0},
    )
    assert t.rows("id") == [(7,), (8,), (9,), (10,), (10,)]
    for part in [
        "has the same time: 1",
        "have no key and were not applied",
        "were skipped: 1, such as db.t[0] offset 14: it is not a JSON object",
    ]:
        assert part in t.warnings

    large = {"text": "string", "bytes": "bytes", "list": {"type": "array", "items": {"type": "int32"}}, "n": "int32"}
    unchanged = {"text": UNAVAILABLE, "bytes": encoded(UNAVAILABLE.encode()), "list": list(UNAVAILABLE.encode())}
    toast = Changes(
        broker,
        "toast",
        [
            event("c", 1, {"text": "long", "bytes": encoded(b"raw"), "list": [1], "n": 0}, large),
            *(event("u", key, unchanged | {"n": n}, large) for key, n in [(1, 1), (1, 2), (2, 3)]),
        ],
    )
    assert toast.rows("id, text, encode(bytes, 'hex'), list, n") == [(1, "long", b"raw".hex(), [1], 2), (2, None, None, None, 3)]
    assert "in the column text that no event has (set REPLICA IDENTITY FULL): 1" in toast.warnings

    for sql, error in [
        ("INSERT INTO t VALUES (1, 'a')", "can only be read"),
        ("CREATE MATERIALIZED VIEW m AS SELECT v FROM toast JOIN t USING (id)", "follows one table of change events"),
        ("CREATE TABLE none WITH (format = 'debezium')", "there is no topic none"),
    ]:
        with pytest.raises(Refused, match=error):
            broker.sql(sql)
    with pytest.raises(Refused, match="need their schemas in the registry"):
        Changes(broker, "avro", [{"value": "\0\0\0\0\1\2"}])
    with pytest.raises(Refused, match="flattened events"):
        Changes(broker, "flat", [{"key": "1", "value": '{"id":1}'}])


def test_values_keep_their_meaning(broker):
    cases = [
        (named("int32", "Date"), -1, "1969-12-31"),
        (named("int32", "org.apache.kafka.connect.data.Date"), 20454, "2026-01-01"),
        (named("int32", "Time"), 3_723_004, "01:02:03.004"),
        (named("int64", "MicroTime"), 1, "00:00:00.000001"),
        (named("int64", "NanoTime"), 1, "00:00:00.000000001"),
        (named("int64", "Timestamp"), 1, "1970-01-01T00:00:00.001"),
        (named("int64", "org.apache.kafka.connect.data.Timestamp"), 253402300799000, "9999-12-31T23:59:59"),
        (named("int64", "MicroTimestamp"), -1, "1969-12-31T23:59:59.999999"),
        (named("int64", "NanoTimestamp"), 1, "1970-01-01T00:00:00.000000001"),
        (named("string", "ZonedTimestamp"), "2026-01-01T01:00:00.5+01:00", "2026-01-01T00:00:00.500Z"),
        (decimal(4), unscaled(2346), "0.2346"),
        (decimal(2), unscaled(-128), "-1.28"),
        (decimal(2), unscaled(0), "0.00"),
        (decimal(-2), unscaled(5), "500"),
        (decimal(2), unscaled(10**50 + 1), f"{10**48}.01"),
        (decimal(2), 1.5, "1.50"),
        (decimal(0), unscaled(10**80), str(10**80)),
        (named("struct", "io.debezium.data.VariableScaleDecimal"), {"scale": 3, "value": unscaled(-5)}, "-0.005"),
        (named("string", "io.debezium.data.Json"), "[1]", "[1]"),
        (named("string", "io.debezium.data.Enum"), "2026", "2026"),
        ("bytes", encoded(b"\0\xff"), "00ff"),
        ("double", "NaN", "NaN"),
        ("int64", 2**63 - 1, str(2**63 - 1)),
        ("boolean", None, ""),
        ({"type": "array", "items": decimal(1)}, [unscaled(15)], "[1.5]"),
        (struct({"x": named("int32", "Date")}), {"x": 0}, "{x: 1970-01-01}"),
    ]
    columns, values, expected = ({f"c{at}": case[part] for at, case in enumerate(cases)} for part in range(3))
    Changes(broker, "typed", [event("c", 1, values, columns)])
    names, row = (line.split(",")[1:] for line in broker.post("SELECT * FROM typed", format="csv").read().decode().splitlines())
    assert dict(zip(names, row, strict=True)) == expected and names == list(columns)

    far = Changes(broker, "far", [event("c", 1, {"at": 9223372036825200000}, {"at": named("int64", "MicroTimestamp")})])
    with pytest.raises(Refused, match=r"column at of far .* db.far\[0\] offset 0 has the value .?infinity.*TEXT"):
        far.rows()
    broker.sql("CREATE OR REPLACE TABLE far (id INT, at TEXT) WITH (format = 'debezium', topic = 'db.far')")
    assert far.rows() == [(1, "infinity")]

    # Without schemas. The price in base64 has digits only.
    bare = Changes(broker, "bare", [event("c", 1, {"unitPrice": "1234", "tax": unscaled(19), "born": 86_400_000, "day": 1})])
    assert "have no schema" in bare.warnings
    assert bare.rows("tax") == [("Ew==",)] and "tax of bare looks like base64" in bare.warnings
    declare = (
        "CREATE OR REPLACE TABLE bare (id INT, unitPrice DECIMAL(9, 2), born TIMESTAMP{}) WITH (format = 'debezium', topic = 'db.bare'{})"
    )
    broker.sql(declare.format("", ""))
    for column, error in [("unitPrice", "may be a decimal in base64"), ("born", "has no unit")]:
        with pytest.raises(Refused, match=error):
            bare.rows(column)
    for mode, price in [("precise", "-26588.24"), ("string", "1234.00")]:
        broker.sql(declare.format("(3)", f", decimal_handling_mode = '{mode}'"))
        broker.sql("ALTER TABLE bare ADD COLUMN day DATE")
        assert bare.rows("unitPrice::text, born, day") == [(price, "1970-01-02T00:00:00", "1970-01-02")]

    # The first event is not among the newest, which a statement is planned with.
    old, new = (
        {"n": decimal(3), "gone": "string", "code": "int32"},
        {"n": "int64", "code": "string", "added": {"type": "int32", "default": 7}},
    )
    events = [
        event("c", 1, {"n": unscaled(1), "gone": "g", "code": 5}, old),
        *[event("u", 2, {"n": 2**40, "code": "x", "added": 8}, new)] * 12,
    ]
    evolved = Changes(broker, "evolved", events)
    assert evolved.rows("n::text, code, added") == [("0.001", "5", None), (f"{2**40}.000", "x", 8)]
    assert "code of evolved is text" in evolved.warnings and "default in the column added" in evolved.warnings
    assert evolved.rows("gone") == [("g",), (None,)]
    Changes(broker, "copied", [event("c", 1, {"n": 0.5}), *[event("u", 2, {"n": 2})] * 12])
    broker.sql("CREATE TABLE copy AS SELECT * FROM copied")
    assert broker.sql("SELECT sum(n) FROM copy") == [(2.5,)]


@pytest.mark.parametrize("has_schemas", [False, True])
def test_a_value_of_another_type_stops_the_query(shared_broker, has_schemas):
    cases = [
        ("INT", "string", "many!"),
        ("INT", "double", 1.5),
        ("SMALLINT", "int64", 2**40),
        ("DECIMAL(3, 2)", "int32", 100),
        ("BOOLEAN", "int32", 5),
        ("DATE", "boolean", True),
        ("TIME", "int32", 5),
        ("INT[]", {"type": "array", "items": {"type": "string"}}, ["x"]),
        ("STRUCT<a INT>", "int32", 5),
        ("STRUCT<a INT>", struct({"a": "string"}), {"a": "x"}),
    ]
    declared, columns, values = ({f"c{at}": case[part] for at, case in enumerate(cases)} for part in range(3))
    name, columns = f"misfits{int(has_schemas)}", columns if has_schemas else None
    events = [event("c", 1, dict.fromkeys(values), columns), event("c", 2, values, columns)]
    table = Changes(shared_broker, name, events, f"(id INT, {', '.join(map(' '.join, declared.items()))})")
    for column in declared:
        with pytest.raises(Refused, match=rf"column {column}\S* of {name} .*db.{name}\[0\] offset 1 .*declare"):
            table.rows(column)


def test_a_declared_column_that_no_event_has_is_reported(shared_broker):
    events = [event("c", 1, {"userId": 1, "address": {"zip": 1}, "spare": None}), event("c", 2, {"late": 1})]
    columns = "(id INT, userId INT, user_id INT, late INT, address STRUCT<zip INT, town TEXT>, spare STRUCT<a INT>)"
    table = Changes(shared_broker, "misnamed", events, columns)
    assert (table.rows("userId, late, spare"), table.warnings) == ([(1, None, None), (None, 1, None)], "")
    assert table.rows("user_id, address") == [(None, {"zip": 1, "town": None}), (None, None)]
    assert [line.split(" is NULL")[0] for line in table.warnings.splitlines()] == [
        "the column user_id of misnamed",
        "the column address.town of misnamed",
    ]
    assert "userId" in table.warnings


def test_a_missing_default_is_reported_whatever_the_case_of_its_name(shared_broker):
    events = [event("c", 1, {"n": 1}, {"n": "int32"}), event("c", 2, {"maxAge": 8}, {"maxAge": {"type": "int32", "default": 7}})]
    table = Changes(shared_broker, "cased", events, "(id INT, maxAge INT)")
    assert table.rows("maxAge") == [(None,), (8,)] and "default in the column maxage" in table.warnings


def test_a_large_value_that_the_earlier_event_lacks_is_reported(shared_broker):
    table = Changes(shared_broker, "lacking", [event("c", 1, {"n": 1}), event("u", 1, {"body": UNAVAILABLE})], "(id INT, body TEXT)")
    assert table.rows("body") == [(None,)] and "REPLICA IDENTITY FULL" in table.warnings


def test_long_integers_are_not_rounded_to_doubles(shared_broker):
    events = [
        event("c", 1, {"long": 2**53 + 1, "short": 2**53}, dict.fromkeys(["long", "short"], "int64")),
        event("c", 2, {"long": 0.5, "short": 0.5}, dict.fromkeys(["long", "short"], "double")),
    ]
    table = Changes(shared_broker, "retyped", events)
    assert table.rows("long, short") == [(str(2**53 + 1), 2**53), ("0.5", 0.5)] and "long of retyped is text" in table.warnings


def test_avro_events(shared_broker):
    def connect(kind, name, **more):
        return ["null", {"type": kind, "connect.name": name} | more]

    kafka = "org.apache.kafka.connect.data"
    variable = record("VariableScaleDecimal", scale="int", value="bytes") | {"namespace": "io.debezium.data"}
    cases = {
        "day": (connect("int", "io.debezium.time.Date"), -1, "1969-12-31"),
        "clock": (connect("long", "io.debezium.time.MicroTime"), 1, "00:00:00.000001"),
        "at": (connect("long", "io.debezium.time.MicroTimestamp"), 1, "1970-01-01T00:00:00.000001"),
        "ms": (connect("long", f"{kafka}.Timestamp", logicalType="timestamp-millis"), 1, "1970-01-01T00:00:00.001"),
        "zoned": (connect("string", "io.debezium.time.ZonedTimestamp"), "2026-01-01T01:00:00+01:00", "2026-01-01T00:00:00Z"),
        "price": (connect("bytes", f"{kafka}.Decimal", logicalType="decimal", precision=64, scale=2), decimals.Decimal("-1.28"), -1.28),
        "old": (connect("bytes", f"{kafka}.Decimal", **{"connect.parameters": {"scale": "1"}}), b"\x0f", 1.5),
        "ratio": (["null", variable | {"connect.name": "io.debezium.data.VariableScaleDecimal"}], {"scale": 3, "value": b"\xfb"}, -0.005),
        "ratios": ({"type": "array", "items": "io.debezium.data.VariableScaleDecimal"}, [{"scale": 1, "value": b"\x05"}], [0.5]),
        "born": (logical("int", "date"), 1, "1970-01-02"),
        "blob": ("bytes", b"\0\xff", "00ff"),
    }
    columns, values, expected = ({name: case[part] for name, case in cases.items()} for part in range(3))
    envelope = record("Envelope", before=["null", record("Value", id="int", **columns)], after=["null", "Value"], op="string")
    topic = Topic(shared_broker, "db.avro")

    def send(op, id, key_doc="", conf=None):
        # Each doc gives the key's schema another id.
        serializer = AvroSerializer(topic.registry, json.dumps(record("Key", id="int") | {"doc": key_doc}))
        key = serializer({"id": id}, SerializationContext(topic.name, MessageField.KEY))
        value = op and {"before": None, "after": None if op == "d" else {"id": id} | values, "op": op}
        topic.avro(envelope | {"namespace": "db.avro"}, value, key=key, conf=conf)

    for id in range(3):
        send("c", id)
    shared_broker.sql("CREATE TABLE items WITH (format = 'debezium', topic = 'db.avro')")
    shared_broker.sql("CREATE MATERIALIZED VIEW all_items AS SELECT * REPLACE (clock::text AS clock) FROM items")
    eventually(lambda: shared_broker.sql("SELECT count(*) FROM all_items"), [(3,)])
    send("d", 0, "second")
    send(None, 1, "third")
    send("c", 3, conf={"schema.id.serializer": header_schema_id_serializer})
    for table in ["items", "all_items"]:
        eventually(
            lambda table=table: shared_broker.objects(f"SELECT * FROM {table} ORDER BY id"), [{"id": id} | expected for id in (2, 3)]
        )
        assert "warnings" not in json.load(shared_broker.post(f"SELECT * FROM {table}"))
