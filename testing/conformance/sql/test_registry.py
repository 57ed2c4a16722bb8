"""Topics with schemas in the registry, written and read back by confluent-kafka's serializers."""

import datetime
import decimal
import json
import math
import struct
import uuid

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient, header_schema_id_serializer, record_subject_name_strategy
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format
from harness import Refused, eventually

UTC = datetime.UTC


class Topic:
    """A topic of one partition, and a client of its broker's registry."""

    def __init__(self, broker, name, registry=None):
        self.broker, self.name = broker, name
        self.registry = SchemaRegistryClient({"url": f"http://{(registry or broker).http}"})
        broker.klamm("topic", "create", name, "--partitions", "1")

    def register(self, schema, kind="AVRO"):
        return self.registry.register_schema(f"{self.name}-value", Schema(json.dumps(schema), kind))

    def write(self, serializer, *values, key=None):
        producer = Producer({"bootstrap.servers": self.broker.address})
        for value in values:
            context = SerializationContext(self.name, MessageField.VALUE, [])
            producer.produce(self.name, serializer(value, context), key, headers=context.headers)
        assert producer.flush(60) == 0

    def raw(self, *values):
        self.write(lambda value, _: value, *values)

    def avro(self, schema, *values, conf=None, key=None):
        self.write(AvroSerializer(self.registry, json.dumps(schema), conf=conf), *values, key=key)

    def read(self, deserializer, offset):
        consumer = Consumer({"bootstrap.servers": self.broker.address, "group.id": "g"})
        consumer.assign([TopicPartition(self.name, 0, offset)])
        record = consumer.poll(60)
        consumer.close()
        return deserializer(record.value(), SerializationContext(self.name, MessageField.VALUE, record.headers()))

    def ask(self, columns="*", table=None):
        """The rows in their order, and the warnings."""
        answer = json.load(self.broker.post(f"SELECT {columns} FROM {table or self.name} ORDER BY _offset"))
        return [tuple(row.values()) for row in answer["rows"]], " ".join(answer.get("warnings", []))


@pytest.fixture
def topic(shared_broker, request):
    return Topic(shared_broker, request.node.name.removeprefix("test_"))


def record(name="Sale", /, **fields):
    """A pair is a type and further attributes."""
    pairs = {name: kind if isinstance(kind, tuple) else (kind, {}) for name, kind in fields.items()}
    return {"type": "record", "name": name, "fields": [{"name": name, "type": kind} | more for name, (kind, more) in pairs.items()]}


def logical(kind, name, **more):
    return {"type": kind, "logicalType": name} | more


def messages(text):
    pool = descriptor_pool.DescriptorPool()
    file = pool.Add(text_format.Parse(f'name: "shop.proto" package: "shop" syntax: "proto3" {text}', descriptor_pb2.FileDescriptorProto()))
    return [message_factory.GetMessageClass(message) for message in file.message_types_by_name.values()]


def test_avro_types(topic):
    moment = datetime.datetime(2026, 1, 31, 12, 0, 0, 123000, UTC)
    schema = record(
        id="long",
        price=logical("bytes", "decimal", precision=30, scale=2),
        day=logical("int", "date"),
        clock=logical("int", "time-millis"),
        ms=logical("long", "timestamp-millis"),
        us=logical("long", "timestamp-micros"),
        local=logical("long", "local-timestamp-micros"),
        ns=logical("long", "timestamp-nanos"),
        token=logical("string", "uuid"),
        blob="bytes",
        ratios={"type": "array", "items": "double"},
        size={"type": "enum", "name": "Size", "symbols": ["S", "L"]},
        note=(["string", "null"], {"default": "none"}),
        either={"type": "array", "items": ["null", "string", "long"]},
        parts={"type": "map", "values": record("Part", tag="bytes", n="int")},
        chain=record("Link", n="int", next=["null", "Link"]),
    )
    value = {
        "id": 2**63 - 1,
        "price": decimal.Decimal("12345678901234567890.10"),
        "day": moment.date(),
        "clock": moment.time(),
        "ms": moment,
        "us": moment,
        "local": moment.replace(tzinfo=None),
        "ns": 1_000_000_001,
        "token": uuid.UUID(int=7),
        "blob": b"\0\xff",
        "ratios": [0.1, math.inf],
        "size": "L",
        "note": None,
        "either": ["a", 5, None],
        "parts": {"k": {"tag": b"\\xff", "n": 1}},
        "chain": {"n": 1, "next": {"n": 2, "next": None}},
    }
    topic.avro(schema, value, value | {"ratios": [math.nan], "parts": {}})
    for columns, expected in [
        ("id, price::text, day, clock", (2**63 - 1, "12345678901234567890.10", "2026-01-31", "12:00:00.123")),
        ("ms, us, local, ns", ("2026-01-31T12:00:00.123Z",) * 2 + ("2026-01-31T12:00:00.123", "1970-01-01T00:00:01.000000001Z")),
        ("token, blob, ratios, size, note", (str(uuid.UUID(int=7)), "00ff", [0.1, "Infinity"], "L", None)),
        ("either", ([{"string": "a", "long": None}, {"string": None, "long": 5}, None],)),
        ("parts['k']['tag'], chain.n, chain.next->>'n', _decode_error", (b"\\xff".hex(), 1, "2", None)),
    ]:
        rows, warnings = topic.ask(columns)
        assert (rows[0], warnings) == (expected, "")
    assert topic.ask("isnan(ratios[1])")[0] == [(False,), (True,)]
    topic.broker.sql("INSERT INTO avro_types SELECT * FROM avro_types WHERE _offset = 0")
    assert topic.read(AvroDeserializer(topic.registry), 2) == value
    topic.broker.sql("CREATE TABLE avro_copy AS SELECT id, parts, either, ms FROM avro_types WHERE _offset = 0")
    assert topic.broker.sql("SELECT parts['k']['n'] FROM avro_copy") == [(1,)]


def test_extreme_values(topic):
    largest, times = 3.4028234663852886e38, {"type": "map", "values": logical("long", "timestamp-millis")}
    topic.avro(
        record(size="float", times=times, end=logical("long", "timestamp-millis")), {"size": -largest, "times": {"a": 5}, "end": 2**63 - 1}
    )
    assert topic.ask("size::double") == ([(-largest,)], "")
    with pytest.raises(Refused, match=r"the column end of extreme_values is Timestamp.*, and extreme_values\[0\] offset 0 has the value"):
        topic.ask('"end"')
    rows, warnings = topic.ask('"end", _decode_error IS NULL')
    assert rows == [(None, False)] and "field end is not a valid" in warnings
    topic.broker.sql("CREATE MATERIALIZED VIEW with_maps AS SELECT times FROM extreme_values")
    eventually(lambda: topic.broker.sql("SELECT times['a'] FROM with_maps"), [("1970-01-01T00:00:00.005Z",)])
    numbers = Topic(topic.broker, "numbers")
    schema = json.dumps({"title": "N", "type": "object", "properties": {"n": {"type": "number"}}})
    numbers.write(JSONSerializer(schema, topic.registry), {"n": 2**53}, {"n": 2**53 + 1})
    assert numbers.ask("n, _decode_error IS NULL")[0] == [(2**53, True), (None, False)]


def test_versions(topic):
    first = record(count="int", cents="int", memo="string")
    second = record(cents="long", amount=("int", {"aliases": ["count"]}), unit=("string", {"default": "kg"}))
    topic.avro(first, {"count": 3, "cents": 99, "memo": "old"})
    topic.avro(second, {"amount": 4, "cents": 2**40, "unit": "g"}, conf={"schema.id.serializer": header_schema_id_serializer})
    rows, warnings = topic.ask()
    assert rows == [(99, 3, "kg"), (2**40, 4, "g")] and "1, such as memo at" in warnings
    assert topic.ask("amount") == ([(3,), (4,)], "")
    assert topic.ask("decode_value(_topic, _value, _headers['__value_schema_id'])->>'memo'") == ([("old",), (None,)], "")
    topic.broker.sql("CREATE TABLE by_name (cents BIGINT, memo TEXT) WITH (topic = 'versions')")
    assert topic.ask(table="by_name") == ([(99, "old"), (2**40, None)], "")
    for table, option in [("declared", f", schema = '{json.dumps(second)}'"), ("registered", "")]:
        topic.broker.sql(f"CREATE TABLE {table} WITH (topic = 'versions', format = 'avro-confluent'{option})")
        assert topic.ask(table=table)[0] == rows
    # The header of the copied record names a schema, too.
    topic.broker.sql("INSERT INTO versions (cents, amount, _headers) SELECT 1, amount, _headers FROM versions WHERE _offset = 1")
    assert topic.read(AvroDeserializer(topic.registry), 2) == {"cents": 1, "amount": 4, "unit": "kg"}
    topic.register(second | {"fields": second["fields"] + [{"name": "more", "type": "int", "default": 8}]})
    assert topic.ask("more", "registered")[0] == [(8,)] * 3


def test_bad_records(topic):
    id = topic.register(record(n="int"))
    frame = struct.pack(">bi", 0, id)
    topic.raw(frame + b"\2", frame, frame + b"\2\2", struct.pack(">bi", 0, 999_999) + b"\2", b'{"n": 1}', None)
    rows, warnings = topic.ask("n, _decode_error IS NOT NULL")
    assert rows == [(1, False)] + [(None, True)] * 4 + [(None, False)] and "(see `_decode_error`): 4" in warnings
    rows, warnings = topic.ask("decode_value(_topic, _value)")
    assert rows == [('{"n":1}',)] + [(None,)] * 5 and "NULLs of decode_value: 4" in warnings


def test_other_topics(topic):
    topic.register(record(n="int"))
    topic.raw(b'{"a": 1}')
    topic.broker.sql("INSERT INTO other_topics VALUES (2)")
    assert topic.ask() == ([(1,), (2,)], "")
    longs = Topic(topic.broker, "longs")
    longs.raw(*(struct.pack(">q", number << 24) for number in range(1, 100)))
    assert longs.ask()[0][0] == (None, "0000000001000000")


def test_inserts(topic):
    topic.register(record(userId="int", blob=("bytes", {"default": ""})))
    topic.broker.sql("CREATE TABLE narrow (userId BIGINT, blob BYTEA, extra INT) WITH (topic = 'inserts')")
    topic.broker.sql("INSERT INTO narrow VALUES (1, X'ff', NULL)")
    topic.broker.sql("INSERT INTO inserts VALUES (2, NULL)")
    assert [topic.read(AvroDeserializer(topic.registry), offset) for offset in range(2)] == [
        {"userId": 1, "blob": b"\xff"},
        {"userId": 2, "blob": b""},
    ]
    for statement, why in [
        ("INSERT INTO narrow VALUES (3000000000, NULL, NULL)", "field userId"),
        ("INSERT INTO narrow VALUES (NULL, X'00', NULL)", "field userId"),
        ("INSERT INTO narrow VALUES (1, NULL, 1)", "field extra"),
        ("INSERT INTO inserts (_value) VALUES ('{}')", "have schemas"),
        ("CREATE MATERIALIZED VIEW v WITH (topic = 'inserts') AS SELECT 1 FROM source", "plain JSON"),
    ]:
        topic.broker.sql("CREATE TABLE IF NOT EXISTS source (n INT) WITH (format = 'json')")
        with pytest.raises(Refused, match=why):
            topic.broker.sql(statement)
    assert topic.ask(table="narrow") == ([(1, "ff", None), (2, "", None)], "")


def test_record_names(topic):
    conf = {"subject.name.strategy": record_subject_name_strategy}
    topic.avro(record("Opened", id="int"), {"id": 1}, conf=conf)
    topic.avro(record("Closed", id="long", why="string"), {"id": 2, "why": "done"}, conf=conf)
    assert topic.ask() == ([(1, None), (2, "done")], "")
    with pytest.raises(Refused, match="no subject record_names-value"):
        topic.broker.sql("INSERT INTO record_names (id) VALUES (3)")


def test_primitives_and_keys(topic):
    key = AvroSerializer(topic.registry, json.dumps(record("Key", id="int")))({"id": 7}, SerializationContext(topic.name, MessageField.KEY))
    topic.avro("string", "a", key=key)
    topic.broker.sql("INSERT INTO primitives_and_keys VALUES ('5')")
    assert topic.ask("value, decode_key(_topic, _key)->>'id'") == ([("a", "7"), ("5", None)], "")
    assert topic.read(AvroDeserializer(topic.registry), 1) == "5"


def test_protobuf(topic):
    text = """message_type { name: "Unused" field { name: "x" number: 1 type: TYPE_BOOL label: LABEL_OPTIONAL } }
        message_type { name: "Order" oneof_decl { name: "pay" }
            field { name: "order_id" number: 1 type: TYPE_UINT64 label: LABEL_OPTIONAL }
            field { name: "card" number: 2 type: TYPE_STRING label: LABEL_OPTIONAL oneof_index: 0 }
            field { name: "cash" number: 3 type: TYPE_SINT32 label: LABEL_OPTIONAL oneof_index: 0 }
            field { name: "blobs" number: 4 type: TYPE_BYTES label: LABEL_REPEATED } %s }"""
    _, old = messages(text % "")
    _, new = messages(text % 'field { name: "weight" number: 5 type: TYPE_FLOAT label: LABEL_OPTIONAL }')
    topic.write(ProtobufSerializer(old, topic.registry), old(order_id=2**64 - 1, cash=0, blobs=[b"\xff"]))
    topic.write(ProtobufSerializer(new, topic.registry), new(card="visa", weight=0.1))
    assert topic.ask() == ([(2**64 - 1, None, 0, ["ff"], 0.0), (0, "visa", None, [], 0.1)], "")
    topic.broker.sql("INSERT INTO protobuf (order_id, cash) VALUES (5, -1)")
    assert topic.read(ProtobufDeserializer(new, {}, topic.registry), 2) == new(order_id=5, cash=-1)


def test_enum_symbols_stay_as_written(topic):
    def order(symbol):
        return record(states={"type": "array", "items": {"type": "enum", "name": "S", "symbols": ["OTHER", symbol], "default": "OTHER"}})

    topic.avro(order("PAID"), {"states": ["PAID"]})
    topic.avro(order("REFUNDED"), {"states": ["REFUNDED"]})
    assert topic.ask() == ([(["PAID"],), (["REFUNDED"],)], "")
    schema = json.dumps(order("PAID"))
    topic.broker.sql(f"CREATE TABLE old_enum WITH (topic = '{topic.name}', format = 'avro-confluent', schema = '{schema}')")
    rows, warnings = topic.ask(table="old_enum")
    assert rows == [(["PAID"],), (["OTHER"],)] and "default replaces a symbol" in warnings

    renamed = Topic(topic.broker, "renamed_symbols")
    for symbols in ["NONE = 0; PAID = 1;", "UNSET = 0; REFUNDED = 1;"]:
        text = f'syntax = "proto3"; enum S {{ {symbols} }} message M {{ S s = 1; }}'
        frame = struct.pack(">bib", 0, topic.registry.register_schema("renamed_symbols-value", Schema(text, "PROTOBUF")), 0)
        renamed.raw(frame, frame + b"\x08\x01")
    assert renamed.ask() == ([("NONE",), ("PAID",), ("UNSET",), ("REFUNDED",)], "")


def test_unknown_protobuf_fields(topic):
    text = 'syntax = "proto2"; message M { optional int32 n = 1; optional M inner = 2; optional E e = 3; } enum E { A = 1; }'
    frame = struct.pack(">bib", 0, topic.registry.register_schema(f"{topic.name}-value", Schema(text, "PROTOBUF")), 0)
    # A varint, a group, a field of a nested message, and a value of a closed enum are unknown. The last record is cut short.
    unknown = [b"\x48\x01", b"\x4b\x08\x01\x4c", b"\x12\x03\x4a\x01x", b"\x18\x05", b"\x4a\x05x"]
    topic.raw(*(frame + b"\x08\x07" + rest for rest in unknown))
    assert topic.ask("n, e, _decode_error IS NULL")[0] == [(7, None, True)] * 3 + [(7, "5", True), (None, None, False)]
    assert "3, such as number 9" in topic.ask()[1]
    assert topic.ask("decode_value(_topic, _value)->>'n'")[0] == [("7",)] * 4 + [(None,)]


def test_json_schema(topic):
    properties = {"id": {"type": "integer"}, "note": {"type": "string"}, "owner": {"type": ["string", "null"]}, "any": {}}
    schema = json.dumps({"title": "Task", "type": "object", "properties": properties, "required": ["id", "owner"]})
    topic.write(
        JSONSerializer(schema, topic.registry), {"id": 1, "owner": None, "any": [1]}, {"id": 2, "owner": "ann", "note": "n", "unlisted": 1}
    )
    assert topic.ask('id, note, owner, "any"') == ([(1, None, None, "[1]"), (2, "n", "ann", None)], "")
    assert "such as unlisted at" in topic.ask()[1]
    topic.broker.sql("INSERT INTO json_schema SELECT * FROM json_schema WHERE id = 1")
    assert topic.read(JSONDeserializer(schema, schema_registry_client=topic.registry), 2) == {"id": 1, "owner": None, "any": [1]}


def test_a_view_lives_through_changes(broker):
    topic = Topic(broker, "sales")
    at = {"at": logical("long", "timestamp-millis")}
    topic.avro(record(item="string", cents="int", memo="string", **at), {"item": "tea", "cents": 1, "memo": "m", "at": 1000})
    broker.sql(
        "CREATE MATERIALIZED VIEW totals AS SELECT item, sum(cents) FROM TUMBLE(sales, at, INTERVAL '1 hour') GROUP BY window_start, item"
    )
    broker.sql("CREATE MATERIALIZED VIEW memos AS SELECT cents, memo FROM sales")
    topic.avro(
        record(cents="int", item="string", memo="string", unit=("int", {"default": 0}), **at),
        {"item": "tea", "cents": 10, "memo": "m", "at": 2000},
    )
    eventually(lambda: broker.sql("SELECT * FROM totals"), [("tea", 11)])
    broker.restart()
    # The views' schema can't read this version.
    topic.avro(record(item="string", cents="long", **at), {"item": "tea", "cents": 100, "at": 3000})
    eventually(lambda: broker.sql("SELECT * FROM totals"), [("tea", 111)])
    eventually(lambda: broker.sql("SELECT * FROM memos ORDER BY cents"), [(1, "m"), (10, "m"), (100, None)])
    assert [broker.view(name)["undecoded"] for name in ["totals", "memos"]] == [0, 1]
    assert "field memo is missing" in broker.view("memos")["last_undecoded"]


def test_rights(start):
    broker = start("listen=SASL_PLAINTEXT://{address}", "sasl.first.user=admin:secret")
    broker.login = "admin:secret"
    broker.klamm("user", "set", "alice", input="wonderland\n")
    registry = SchemaRegistryClient({"url": f"http://{broker.http}", "basic.auth.user.info": broker.login})
    for name, right in [("open", "read"), ("box", "write"), ("secret", "create")]:
        broker.klamm("acl", "allow", "alice", right, f"topic:{name}")
        registry.register_schema(f"{name}-value", Schema(json.dumps(record(**{f"{name}_field": "int"})), "AVRO"))
        broker.sql(f"CREATE TABLE {name} WITH (format = 'avro-confluent')")
        broker.sql(f"INSERT INTO {name} VALUES (1)")
    [(framed,)] = broker.sql("SELECT _value FROM secret")
    broker.sql("CREATE TABLE raw WITH (topic = 'borrowed', format = 'text')")
    broker.sql("INSERT INTO raw (_value) SELECT _value FROM secret")
    broker.klamm("acl", "allow", "alice", "read", "topic:borrowed")
    broker.login = "alice:wonderland"
    answer = json.load(broker.post("SELECT * FROM borrowed"))
    assert list(answer["rows"][0]) == ["key", "value"] and "gives no columns" in answer["warnings"][0]
    assert broker.objects("SELECT * FROM open") == [{"open_field": 1}]
    broker.sql("INSERT INTO box VALUES (2)")
    for sql in ["SELECT * FROM box", f"SELECT decode_value('secret', '{framed}')", f"SELECT decode_value('open', '{framed}')"]:
        with pytest.raises(Refused, match="403"):
            broker.sql(sql)
    broker.login = "admin:secret"
    assert broker.sql("SELECT * FROM box ORDER BY 1") == [(1,), (2,)]


def test_another_registry(start):
    other = start()
    broker = start(f"registry.url=http://{other.http}")
    topic = Topic(broker, "far", registry=other)
    topic.avro(record(n="int"), {"n": 1})
    assert broker.klamm("sql", "--registry-url", f"http://{other.http}", "-o", "csv", "-c", "SELECT * FROM far") == "n\n1\n"
    broker.sql("CREATE MATERIALIZED VIEW near AS SELECT n FROM far")
    broker.settle("near")
    unread = topic.register(record(m=("int", {"default": 0}), n="int"))
    other.kill()
    topic.raw(struct.pack(">bi", 0, unread) + b"\0\4")
    eventually(lambda: "schema registry" in (broker.view("near")["error"] or ""))
    with pytest.raises(Refused, match="503 schema registry"):
        topic.ask()
    assert broker.sql("SELECT 1") == [(1,)]
    other.start()
    eventually(lambda: broker.sql("SELECT n FROM near ORDER BY n"), [(1,), (2,)])
    assert broker.view("near")["undecoded"] == 0
