"""Records that other clients have written, and models that other tools have."""

import io, json, random

import fastavro, onnx.parser, pytest
from confluent_kafka import Producer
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


def test_a_copy_keeps_every_byte_or_fails(broker):
    producer = Producer({"bootstrap.servers": broker.address})
    for topic, format in [("binary", "bytes"), ("copy", "bytes"), ("text", "text"), ("texts", "text")]:
        broker.klamm("topic", "create", topic, "-c", f"klamm.sql.format={format}")
    producer.produce("binary", key=b"\xff", value=b"\xfe", headers=[("h", b"\xfd")])
    producer.produce("text", key="\ufffd", value="real \ufffd", headers=[("h", b"\xfd")])
    assert producer.flush(30) == 0
    for column in ["_key", "_value", "_headers"]:
        with pytest.raises(Refused, match="not UTF-8"):
            broker.sql(f"INSERT INTO copy ({column}) SELECT {column} FROM \"binary\"")
    broker.sql('INSERT INTO copy SELECT * FROM "binary"')
    assert broker.sql("SELECT encode(key, 'hex'), encode(value, 'hex') FROM copy") == [("ff", "fe")]
    broker.sql('INSERT INTO texts SELECT * FROM "text"')
    assert broker.sql("SELECT * FROM texts") == [("\ufffd", "real \ufffd")]
