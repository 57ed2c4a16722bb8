"""Records that other clients have written, and models that other tools have."""

import io, json, random, struct

import fastavro, onnx.parser, pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from harness import Refused

SCHEMA = {"type": "record", "name": "Order", "fields": [
    {"name": "id", "type": "long"}, {"name": "note", "type": ["null", "string"]},
    {"name": "kind", "type": {"type": "enum", "name": "Kind", "symbols": ["A", "B"]}},
    {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}}, {"name": "tags", "type": {"type": "array", "items": "int"}}]}


def avro(number):
    fastavro.schemaless_writer(out := io.BytesIO(), SCHEMA, {"id": number, "note": None, "kind": "B", "at": 1000, "tags": [7]})
    return out.getvalue()


def write(broker, topic, values):
    producer = Producer({"bootstrap.servers": broker.address, "compression.type": "lz4"})
    for value in values:
        producer.produce(topic, value)
    assert producer.flush(30) == 0


@pytest.mark.parametrize("format, frame", [("avro", b""), ("avro-confluent", b"\0\0\0\0\x2a")])
def test_avro_by_the_topics_configuration(broker, format, frame):
    broker.klamm("topic", "create", "t", "-c", f"klamm.sql.format={format}", "-c", f"klamm.sql.schema={json.dumps(SCHEMA)}")
    noise = random.Random(1)
    values = [avro(1), avro(2)[:-1], avro(3) + b"\0", avro(4), *(noise.randbytes(length % 30) for length in range(300))]
    write(broker, "t", [frame + value for value in values] + [None])
    good = [(number, None, "B", "1970-01-01T00:00:01Z", [7]) for number in (1, 4)]
    assert broker.sql("SELECT * FROM t WHERE _decode_error IS NULL ORDER BY _offset") == good + [(None,) * 5]


def test_avro_is_written(broker):
    broker.sql(f"CREATE TABLE t WITH (format = 'avro', schema = '{json.dumps(SCHEMA)}')")
    broker.sql("INSERT INTO t VALUES (5, NULL, 'B', '1970-01-01T00:00:01Z', [7])")
    broker.sql("CREATE TABLE raw WITH (topic = 't', format = 'bytes')")
    assert broker.sql("SELECT value FROM raw") == [(avro(5).hex(),)]


def test_columns_by_the_topics_configuration(broker):
    broker.klamm("topic", "create", "t", "-c", "klamm.sql.format=csv", "-c", "klamm.sql.schema=id INT, day DATE")
    write(broker, "t", [b"1,2026-02-03\r\n"])
    assert broker.objects("SELECT * FROM t") == [{"id": 1, "day": "2026-02-03"}]


def test_a_query_ends_at_the_last_stable_offset(broker):
    broker.produce("t", [{"n": 1}])
    producer = Producer({"bootstrap.servers": broker.address, "transactional.id": "p"})
    producer.init_transactions(30)
    for number, end in [(2, producer.abort_transaction), (3, producer.commit_transaction), (4, lambda: None)]:
        producer.begin_transaction()
        producer.produce("t", json.dumps({"n": number}))
        producer.flush()
        end()
    broker.produce("t", [{"n": 5}])
    assert broker.sql("SELECT n FROM t ORDER BY n") == [(1,), (3,)]


def test_an_onnx_model_scores_rows(broker):
    model = onnx.parser.parse_model("""<ir_version: 8, opset_import: ["": 17]>
        net (float[N, 2] x) => (float[N, 1] y) <float[2, 1] w = {2, -1}> { h = MatMul(x, w) y = Relu(h) }""")
    (broker.folder / "files").mkdir()
    onnx.save(model, broker.folder / "files/net.onnx")
    assert broker.sql("SELECT onnx_predict('files/net.onnx', a, 3)[1] FROM (VALUES (1), (5), (NULL)) AS t (a)") == [(0,), (7,), (None,)]
    for call, why in [("'files/net.onnx', 1", "for 1 features"), ("'/etc/passwd', 1", "403")]:
        with pytest.raises(Refused, match=why):
            broker.sql(f"SELECT onnx_predict({call})")


def test_bytes_stay_bytes(broker):
    producer = Producer({"bootstrap.servers": broker.address})
    keys = [struct.pack(">q", number) for number in range(1000)] + [b"\\xff", b"\xff", "\ufffd".encode(), b""]
    for key in keys:
        producer.produce("longs", key=key, value=b"\xfe" + key, headers=[("h", key)], partition=0)
    assert producer.flush(30) == 0
    assert broker.sql("SELECT count(DISTINCT _key), count(DISTINCT _value), count(DISTINCT _headers['h']) FROM longs") == [(len(keys),) * 3]
    for key, offset in [("\\x0000000000000001", 1), ("\\x00000000000000c8", 200), ("\ufffd", 1002)]:
        assert broker.sql("SELECT _offset, raw_bytes(_key) FROM longs WHERE _key = $1", parameters=[key]) == [(offset, keys[offset].hex())]
    broker.sql("CREATE TABLE copied WITH (format = 'text', partitions = 1)")
    broker.sql("INSERT INTO copied (_key, _value, _headers) SELECT _key, _value, _headers FROM longs")
    consumer = Consumer({"bootstrap.servers": broker.address, "group.id": "g"})
    consumer.assign([TopicPartition("copied", 0, 0)])
    read = [(record.key(), record.value(), record.headers()) for record in consumer.consume(len(keys), 60)]
    consumer.close()
    assert read == [(key, b"\xfe" + key, [("h", key)]) for key in keys]
    broker.sql("CREATE TABLE blobs (b BYTEA) WITH (format = 'json')")
    broker.sql("INSERT INTO blobs VALUES (X'00ff'), (X'6162')")
    assert broker.sql("SELECT b FROM blobs ORDER BY b") == [("00ff",), ("6162",)]


def test_records_of_another_avro_schema_are_not_misread(broker):
    fields = [{"name": "count", "type": "int"}, {"name": "cents", "type": "int"}]
    schemas = {id: {"type": "record", "name": "Sale", "fields": order} for id, order in [(7, fields), (8, fields[::-1])]}
    values = []
    for id, schema in schemas.items():
        fastavro.schemaless_writer(out := io.BytesIO(), schema, {"count": 3, "cents": 99})
        values.append(struct.pack(">bI", 0, id) + out.getvalue())
    broker.klamm("topic", "create", "sales", "--partitions", "1")
    write(broker, "sales", values)
    for id, option in [(7, ""), (8, ", schema_id = 8")]:
        broker.sql(f"CREATE TABLE v{id} WITH (topic = 'sales', format = 'avro-confluent', schema = '{json.dumps(schemas[id])}'{option})")
        answer = json.load(broker.post(f"SELECT count, cents FROM v{id} ORDER BY count"))
        assert answer["rows"] == [{"count": 3, "cents": 99}, {"count": None, "cents": None}]
        assert f"the schema id is {15 - id}, and that of the table is {id}" in answer["warnings"][0]


@pytest.mark.parametrize("form", ["csv", "json", "ndjson"])
def test_the_shell_reports_the_reason_of_a_late_error(broker, form):
    with pytest.raises(Refused, match="(?i)^klamm: .*by zero"):
        broker.klamm("sql", "--server", broker.http, "-o", form, "-c", "SELECT n, 1 / (n - 200000) FROM generate_series(1, 300000) n")
