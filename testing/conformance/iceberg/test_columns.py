"""Types, schema changes and the error table."""

import json
import math
import runpy
import uuid
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal

import pytest
from klamm_harness import CACHE, run
from topic import EPOCH, Text, Topic, record, reject

from clients import BEGIN_MS

pytestmark = pytest.mark.engines


def array(items):
    return {"type": "array", "items": items}


def logical(base, name, **more):
    return {"type": base, "logicalType": name, **more}


def nanos(name, value):
    return {name: EPOCH + timedelta(microseconds=value // 1000), f"{name}_nanos": value % 1000}


def assert_types(topic, **types):
    schema = topic.table().schema()
    assert {name: str(schema.find_type(name)) for name in types} == types


def test_avro_types(topic):
    moment, point = datetime(2024, 2, 29, 1, 2, 3, 456789, UTC), record("Point", x="int", tags=["null", array(["null", "string"])])
    cases = {
        "flag": ("boolean", True, False),
        "small": ("int", -(2**31), 2**31 - 1, 0),
        "large": ("long", -(2**63), 2**63 - 1),
        "single": ("float", 1.5, math.nan, -math.inf),
        "wide": ("double", 0.1, math.inf, math.nan),
        "text": ("string", "", "Grüße\0🌍" * 40),
        "raw": ("bytes", b"", b"\xff" * 100),
        "digest": ({"type": "fixed", "name": "Digest", "size": 2}, b"\0\xff"),
        "color": ({"type": "enum", "name": "Color", "symbols": ["RED", "BLUE"]}, "RED", "BLUE"),
        "price": (logical("bytes", "decimal", precision=9, scale=2), Decimal("-9999999.99"), Decimal("1.28")),
        "total": (logical("fixed", "decimal", precision=18, scale=3, size=8) | {"name": "Total"}, Decimal("-0.001"), Decimal(10**14)),
        "huge": (logical("bytes", "decimal", precision=38, scale=0), Decimal(1 - 10**38), Decimal(10**38 - 1)),
        "beyond": (logical("bytes", "decimal", precision=45, scale=0), Decimal(10**44 + 1)),
        "id": (logical("string", "uuid"), uuid.UUID(int=2**127 + 5)),
        "day": (logical("int", "date"), date(1969, 12, 31), date(9999, 12, 31)),
        "clock_ms": (logical("int", "time-millis"), time(0), time(23, 59, 59, 999000)),
        "clock_us": (logical("long", "time-micros"), time(1, 2, 3, 4)),
        "at_ms": (logical("long", "timestamp-millis"), moment, -1),
        "at_us": (logical("long", "timestamp-micros"), moment, -1),
        "at_ns": (logical("long", "timestamp-nanos"), 1_700_000_000_123_456_789, -1),
        "local_ms": (logical("long", "local-timestamp-millis"), 1234),
        "local_us": (logical("long", "local-timestamp-micros"), moment.replace(tzinfo=None)),
        "maybe": (["null", "string"], None, "here"),
        "either": (["null", "long", "string"], None, 7, "seven"),
        "point": (["null", point], None, {"x": 1, "tags": None}, {"x": 2, "tags": ["a", None]}),
        "points": (array(["null", "Point"]), [], [None, {"x": 3, "tags": []}, {"x": 4, "tags": [None, "b"]}]),
        "matrix": (array(array("long")), [], [[]], [[1, 2], [], [3]]),
        "routes": ({"type": "map", "values": array("Point")}, {}, {"": [], "b": [{"x": 5, "tags": ["c"]}]}),
        "tree": (record("Tree", children=array("Tree")), {"children": [{"children": []}]}),
    }

    def columns(value):
        either = value["either"]
        return value | {
            **nanos("at_ns", value["at_ns"]),
            **{name: Text(value[name], time.fromisoformat) for name in ("clock_ms", "clock_us")},
            "id": str(value["id"]),
            "beyond": Text(value["beyond"], lambda text: Decimal(json.loads(text))),
            "either": either and {"long" if isinstance(either, int) else "string": either},
            "tree": {"children": [Text(each) for each in value["tree"]["children"]]},
        }

    encode = topic.avro(record(**{name: case[0] for name, case in cases.items()}), columns)
    key = topic.avro(record("Key", id="long"), part="key")
    values = [encode({name: each[index % len(each)] for name, (_, *each) in cases.items()}) for index in range(6)]
    records = [{"key": key({"id": index}), "value": value} for index, value in enumerate([*values, None])]
    topic.create(partitioning="none").send(records)
    topic.check()
    assert_types(topic, small="int", single="float", price="decimal(9, 2)", at_ms="timestamptz", local_us="timestamp", digest="binary")
    topic.compact(records)
    topic.check()


def protobuf_columns(message):
    def convert(field, value):
        if field.enum_type:
            return field.enum_type.values_by_number[value].name
        return protobuf_columns(value) if field.message_type else value

    row = {}
    for field in message.DESCRIPTOR.fields:
        value, kind = getattr(message, field.name), field.message_type
        if field.has_presence and not message.HasField(field.name):
            continue
        if kind and kind.GetOptions().map_entry:
            row[field.name] = {str(key): convert(kind.fields[1], each) for key, each in value.items()}
        elif kind and kind.name == "Timestamp":
            row |= nanos(field.name, value.ToNanoseconds())
        else:
            row[field.name] = [convert(field, each) for each in value] if field.is_repeated else convert(field, value)
    return row


def test_protobuf_types_and_rename(topic, tmp_path):
    scalars = {"double": 0.1, "float": 1.5, "bool": True, "string": "Grüße", "bytes": b"\0\xff"}
    for bits in (32, 64):
        scalars |= {f"{kind}{bits}": -(2 ** (bits - 1)) for kind in ("int", "sint", "sfixed")}
        scalars |= {f"{kind}{bits}": 2**bits - 1 for kind in ("uint", "fixed")}
    schema = f"""syntax = "proto3"; import "google/protobuf/timestamp.proto";
        message Row {{
          {" ".join(f"{kind} a_{kind} = {number};" for number, kind in enumerate(scalars, 20))}
          message Line {{ string item = 1; repeated sint32 sizes = 2; }}
          enum Color {{ RED = 0; BLUE = 1; }}
          Color color = 1; optional int32 maybe = 2; Line line = 3; repeated Line lines = 4; map<int32, Line> by_id = 5;
          oneof choice {{ string word = 6; int64 number = 7; }}
          google.protobuf.Timestamp at = 8;
        }}"""
    (tmp_path / "row.proto").write_text(schema)
    run(CACHE / "iceberg/bin/python", "-m", "grpc_tools.protoc", f"-I{tmp_path}", f"--python_out={tmp_path}", "row.proto")
    message, line = runpy.run_path(str(tmp_path / "row_pb2.py"))["Row"], {"item": "pen", "sizes": [-1, 2]}
    values = [
        message(),
        message(**{f"a_{kind}": value for kind, value in scalars.items()}, word="", line={}),
        message(color="BLUE", maybe=0, line=line, lines=[{}, line], by_id={-1: line}, number=3, at={"seconds": 9, "nanos": 123_456_789}),
    ]
    texts = [schema.replace("maybe", "former"), schema]
    prefixes = [topic.register("PROTOBUF", text, lambda data: protobuf_columns(message.FromString(data[1:]))) for text in texts]
    topic.create()
    for prefix in prefixes:
        topic.commit(prefix + b"\0" + value.SerializeToString() for value in values)
    topic.check()
    assert_types(topic, a_uint32="long", a_uint64="decimal(20, 0)", at="timestamptz")


def test_unknown_protobuf_field_is_left_out(topic):
    schema = 'syntax = "proto3"; message Order { int32 amount = 1; State state = 2; } enum State { NEW = 0; PAID = 1; }'
    prefix = topic.register("PROTOBUF", schema, reject) + b"\0"
    # The last two have the unknown field 3, and the unknown enum number 5.
    values = [("a", b"\x08\x01"), ("b", b"\x08\x01"), ("a", b"\x08\x02\x18\x01"), ("b", b"\x08\x03\x10\x05")]
    topic.create("upsert").send({"key": key, "value": prefix + value} for key, value in values)
    topic.expect([{"amount": 2, "state": "NEW"}, {"amount": 3, "state": "5"}], warnings=["Protobuf field 3"])


def test_json_schema_types(topic):
    line = {"type": "object", "properties": {"sizes": array({"type": ["integer", "null"]})}}
    properties = {kind: {"type": kind} for kind in ("boolean", "integer", "number", "string")}
    properties |= {"color": {"enum": ["red", "blue"]}, "lines": array(line), "by_name": {"type": "object", "additionalProperties": line}}
    properties |= {"anything": {}, "a.b": {"type": "string"}, "kafka_offset": {"type": "string"}}
    good = [
        {},
        {"boolean": False, "integer": 2**63 - 1, "number": 0.1, "string": '🌍"\n', "color": "red", "a.b": "dot", "kafka_offset": "own"},
        {"number": 3, "lines": [{}, {"sizes": [1, None]}], "by_name": {"a": {"sizes": []}}, "anything": [1, {"a": "b"}]},
    ]
    bad = [{"undeclared": 1}, {"integer": 2**63}, {"integer": 1.5}, {"number": 2**53 + 1}, {"lines": [{"sizes": [1, "two"]}]}]

    def columns(data):
        value, names = json.loads(data), {"a.b": "a_b", "kafka_offset": "kafka_offset_2"}
        if value in bad:
            reject(value)
        return {names.get(name, name): Text(each) if name == "anything" else each for name, each in value.items()}

    prefix = topic.register("JSON", json.dumps({"type": "object", "properties": properties}), columns)
    topic.create().send(prefix + json.dumps(value).encode() for value in good + bad + good)
    topic.check(errors=len(bad))


def test_schemaless(topic):
    topic.name += ".with-dots"
    topic.create().check()
    topic.compare([], namespace="errors")
    headers = [("b", b"\xff"), ("a", None), ("b", b"")]
    topic.send([b"", b"\0\xff" * 100_000, {"key": b"", "value": None}, {"key": b"k", "value": b"v", "headers": headers}])
    topic.check()


def test_error_table(topic):
    encode = topic.avro("string", lambda value: {"value": value})
    bad = [b"", b"\0\x7f\0\0\0unknown id", encode("truncated")[:-2], {"key": b"k", "value": b"text", "headers": [("a", b"b")]}]
    topic.create().commit(bad)
    topic.send([encode("first"), *bad, encode("last")])
    topic.check(errors=8)
    topic.wait_for_metric("error_rows", 8)
    topic.wait_for_metric("rows", 2)


def test_broken_value_keeps_the_row_in_a_table_that_began_without_a_schema(topic):
    topic.create("upsert").commit([{"key": "test", "value": "hello"}, {"key": "test"}])
    value = topic.avro(record(city="string"))({"city": "north"})
    topic.send({"key": "1", "value": each} for each in [value, value[:-2], b"text", b"\0\x7f\0\0\0unknown id"])
    topic.expect([{"key": b"1", "city": "north"}], errors=[3, 4, 5])


def test_schema_of_another_subject_changes_nothing(lake, topic):
    order, other = topic.avro(record(id="long", total="int")), Topic(lake, f"{topic.name}_other")
    invoice = other.avro(record("Invoice", gross=("int", "total"), iban="string"))({"gross": 9, "iban": "x"})
    click = other.avro(record("Click", id="string"))({"id": "x"})
    topic.create().send([click, order({"id": 1, "total": 5}), invoice, click, order({"id": 2, "total": 6})])
    topic.check(errors=3)
    assert [name for name in topic.table().schema().column_names if not name.startswith("kafka_")] == ["id", "total"]


def test_reused_name_gets_a_new_column(topic):
    first = topic.avro(record(id="int", price="int"), lambda value: {"id": value["id"], "net_price": value["price"]})
    later = [record(id="int", net_price=("int", "price")), record(id="int"), record(id="int", price="int", tax="int")]
    topic.create()
    for number, encode in enumerate([first, *map(topic.avro, later), first]):
        topic.commit([encode({"id": number, "price": 119, "net_price": 100, "tax": 19})])
    topic.check()


def test_text_and_json_never_share_a_column(topic):
    def json_schema(**properties):
        prefix = topic.register("JSON", json.dumps({"type": "object", "properties": properties}), reject)
        return prefix + b'{"was_text": "1", "was_json": "1"}'

    text = {"type": "string"}
    topic.create().commit([json_schema(was_text=text, was_json={}), json_schema(was_text=text, was_json=text)])
    topic.send([json_schema(was_text={}, was_json=text)])
    assert "was_text" in topic.wait(state="paused")["message"]
    topic.configure(incompatible_schema="add-column")
    topic.expect([{"was_text": "1", "was_json": '"1"'}] * 2 + [{"was_text_2": '"1"', "was_json": '"1"'}])


def test_evolution_then_compaction(topic):
    narrow, wide = (logical("bytes", "decimal", precision=digits, scale=2) for digits in (5, 25))
    first = record(id="int", ratio="float", price=narrow, name="string", gone="string", lines=array(record("Line", count="int")))
    lines = array(record("Line", note="string", count="long"))
    second = record(added=array("string"), id="long", ratio="double", price=wide, title=("string", "name"), lines=lines)
    old = {"id": -1, "ratio": 0.5, "price": Decimal("-1.25"), "name": "old", "gone": "soon", "lines": [{"count": 1}, {"count": 2}]}
    new = {"added": ["a"], "id": 2**40, "ratio": 0.1, "price": Decimal(10**22), "title": "new", "lines": [{"note": "n", "count": 2**40}]}
    encode_old = topic.avro(first, lambda value: value | {"name": None, "title": value["name"]})
    topic.create(partitioning="none").commit([encode_old(old), encode_old(old | {"lines": []})])
    before = topic.table().schema()
    encode_new = topic.avro(second)
    topic.send([encode_new(new), encode_old(old)])
    topic.compare([row for row in topic.check() if row["id"] < 0], "id < 0")
    after = topic.table().schema()
    assert [after.find_column_name(field.field_id) for field in before.fields] == [
        "title" if field.name == "name" else field.name for field in before.fields
    ]
    assert_types(topic, id="long", ratio="double", price="decimal(25, 2)")
    topic.compact([encode_new(new)])
    topic.check()


@pytest.mark.parametrize("policy", ["add-column", "reject"])
def test_incompatible_schema_pauses_until_a_policy_is_set(topic, policy):
    number = topic.avro(record(amount="long"))({"amount": 1})
    topic.create().commit([number])
    text = topic.avro(record(amount="string"), reject if policy == "reject" else lambda value: {"amount_2": value["amount"]})
    topic.send({"value": value, "timestamp": BEGIN_MS} for value in [number, text({"amount": "two"}), number])
    assert "amount" in topic.wait(state="paused", rows=2, lag=2)["message"]
    topic.wait_for_metric("stalled", 1)
    topic.wait_for_metric("lag", 2)
    topic.configure(incompatible_schema=policy)
    topic.check(errors=int(policy == "reject"))
    topic.wait_for_metric("stalled", 0)
