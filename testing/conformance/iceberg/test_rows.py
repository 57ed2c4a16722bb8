"""Which records become rows, and which files a filter reads."""

import random
from datetime import UTC, date, datetime
from decimal import Decimal
from operator import eq, ge, le

import pytest
from confluent_kafka.admin import NewPartitions
from klamm_harness import DEADLINE_S, wait_for
from topic import record

from clients import BEGIN_MS, new_producer, results, send, unstable

pytestmark = pytest.mark.engines


def test_backfill_of_all_codecs(lake, topic):
    topic.create("off", 5)
    for partition, codec in enumerate(["none", "gzip", "snappy", "lz4", "zstd"]):
        records = ({"value": b"%0100d" % index} for index in range(300 + partition))
        send(new_producer(lake, compression_type=codec), topic.name, records, partition)
    topic.configure(mode="append")
    topic.check()
    assert topic.table().current_snapshot().summary["klamm.offsets"] == "300,301,302,303,304"


def test_dictionaries_and_several_pages(topic):
    tags = {"type": "array", "items": ["null", "string"]}
    flag, rare = ["null", "boolean"], ["null", "string"]
    encode = topic.avro(record(id="long", small="int", ratio="float", flag=flag, text="string", rare=rare, tags=tags))

    def row(n):
        scalars = {"id": n % 300, "small": -(n // 700), "ratio": n % 5 / 2, "flag": [None, True, False][n % 3], "text": f"{n:0400}"}
        return scalars | {"rare": "x" * 5000 if n < 300 else None, "tags": [str(n % 9) * 200, None, "", "t" * 300][: n % 5]}

    topic.create("off").send(encode(row(n)) for n in range(3001))
    topic.configure(mode="append")
    topic.compare([each for each in topic.check() if each["id"] == 299], "id = 299")
    # Compaction reads the file back, and merges it with others of its size.
    topic.compact([encode(row(0))])
    topic.check()


def test_only_committed_transactions(lake, topic):
    topic.create()
    producer = new_producer(lake, transactional_id=topic.name, transaction_timeout_ms=600_000)
    producer.init_transactions(DEADLINE_S)
    for end, rows_before in [(producer.abort_transaction, 0), (producer.commit_transaction, 1), (producer.abort_transaction, 5)]:
        producer.begin_transaction()
        send(producer, topic.name, [{"value": end.__name__}] * 3)
        topic.send([b"behind an open transaction"])
        assert len(topic.check()) == rows_before
        end(DEADLINE_S)
        wait_for("the transaction ends", lambda: not unstable(lake, [topic.name]))
    assert len(topic.check()) == 6


def test_upserts_and_tombstones(topic):
    encode, rng = topic.avro(record(count="long")), random.Random(1)
    topic.create("upsert").commit({"key": str(key), "value": encode({"count": 0}), "timestamp": BEGIN_MS} for key in range(300))
    for count in range(1, 11):
        values, days = [encode({"count": count})] * 4 + [None, b"bad"], [BEGIN_MS, BEGIN_MS + 86_400_000]
        keys = [None, "", "0", "0", *map(str, rng.choices(range(300), k=20))]
        topic.commit({"key": key, "value": rng.choice(values), "timestamp": rng.choice(days)} for key in keys)
        if count in (1, 10):
            topic.compare([row for row in topic.check(errors=None) if row["count"] == 0], "count = 0")
    topic.send({"key": str(key)} for key in ["", *range(300)])
    assert topic.check(errors=None) == []


def test_later_timestamp_wins_after_added_partitions(lake, topic):
    topic.create("upsert").commit({"key": key, "value": "first", "timestamp": BEGIN_MS} for key in "abc")
    results(lake.admin.create_partitions([NewPartitions(topic.name, 2)]))
    del topic.producer
    changes = [("a", "later", 1), ("b", "earlier", -1), ("c", None, 1)]
    topic.send(({"key": key, "value": value, "timestamp": BEGIN_MS + shift} for key, value, shift in changes), 1)
    assert {row["key"]: row["value"] for row in topic.check()} == {b"a": b"later", b"b": b"first"}


def test_column_bounds(topic):
    price = {"type": "bytes", "logicalType": "decimal", "precision": 20, "scale": 2}
    day = {"type": "int", "logicalType": "date"}
    encode = topic.avro(record(id="long", ratio="double", price=price, name="string", born=["null", day]))
    topic.create(partitioning="none")
    for letter, ids, born in [("a", (-300, -2), None), ("z", (-1, 128), date(1960, 1, 1)), ("é", (129, 70000), date(2020, 1, 1))]:
        # The names are long enough for their bounds to be truncated.
        topic.commit(encode({"id": n, "ratio": n / 2, "price": Decimal(n) / 100, "name": f"{letter * 99}{n}", "born": born}) for n in ids)
    rows, files = topic.check(), topic.data_files()
    filters = {
        "id = -1": [-1],
        "id >= 128": [128, 129, 70000],
        "ratio < -0.5": [-300, -2],
        "price = 1.28": [128],
        "price <= -0.01": [-300, -2, -1],
        f"name = '{'é' * 99}70000'": [70000],
        "name < 'b'": [-300, -2],
        "born IS NULL": [-300, -2],
        "born IS NOT NULL": [-1, 128, 129, 70000],
        "kafka_offset > 4": [70000],
    }
    for where, ids in filters.items():
        topic.compare([row for row in rows if row["id"] in ids], where)
        assert (topic.data_files(where) < files) != ("ratio" in where), where  # floats have no bounds


MOMENTS = [
    datetime.fromisoformat(text).replace(tzinfo=UTC)
    for text in ["1970-01-01 00:00:00.001", "2023-12-31 23:59:59.999", "2024-01-01", "2024-01-01 01:00", "2024-02-29", "2100-03-01"]
]


def test_each_partitioning_in_turn(topic):
    transforms = {
        "day": lambda moment: [int(moment.timestamp()) // 86400],
        "hour": lambda moment: [int(moment.timestamp()) // 3600],
        "none": lambda moment: [],
        "month": lambda moment: [(moment.year - 1970) * 12 + moment.month - 1],
        "year": lambda moment: [moment.year - 1970],
    }
    topic.create("upsert", config={"message.timestamp.after.max.ms": str(2**63 - 1)})
    for name, transform in transforms.items():
        topic.configure(partitioning=name)
        # Each round replaces a row in every file of the previous partitioning, which is too few for a rewrite.
        keys = ["shared", *(f"{name}{index}" for index in range(4))]
        topic.commit({"key": f"{key}{at}", "value": name, "timestamp": round(at.timestamp() * 1000)} for at in MOMENTS for key in keys)
        table = topic.table()
        assert [str(field.transform) for field in table.spec().fields] == ([] if name == "none" else [name])
        files = [task.file for task in table.scan().plan_files() if task.file.spec_id == table.spec().spec_id]
        assert {tuple(file.partition) for file in files} == {tuple(transform(at)) for at in MOMENTS}
    rows, files = topic.check(), topic.data_files()
    for sign, holds, at in [("=", eq, MOMENTS[0]), ("<=", le, MOMENTS[1]), (">=", ge, MOMENTS[2]), ("=", eq, MOMENTS[4])]:
        where = f"kafka_timestamp {sign} TIMESTAMP '{at}'"
        topic.compare([row for row in rows if holds(row["kafka_timestamp"], at)], where)
        assert len(topic.data_files(where)) < len(files), where


# By column: its Avro type, two values, their partitions, the transform, and a filter for the second value.
PARTITION_COLUMNS = {
    "paid": ({"type": "long", "logicalType": "timestamp-micros"}, [-1, MOMENTS[4]], [-1, 649], "month", f"> TIMESTAMP '{MOMENTS[2]}'"),
    "born": ({"type": "int", "logicalType": "date"}, [date(1969, 12, 31), date(1970, 2, 1)], [-1, 31], "day", None),
    "city": ("string", ["", "Köln/Süd 50%"], ["", "Köln/Süd 50%"], "identity", "= 'Köln/Süd 50%'"),
    "shop": ("int", [0, -7], [0, -7], "identity", "= -7"),
    "account": ("long", [1, 2**40], [1, 2**40], "identity", f"= {2**40}"),
    "is_new": ("boolean", [False, True], [False, True], "identity", "= true"),
}


@pytest.mark.parametrize("column", PARTITION_COLUMNS)
def test_partition_column(topic, column):
    kind, values, partitions, transform, condition = PARTITION_COLUMNS[column]
    encode = topic.avro(record(**{column: ["null", kind]}))
    topic.create("upsert", partition_column=column, **({"partitioning": "month"} if transform == "month" else {}))
    topic.commit({"key": str(key), "value": encode({column: [None, *values][key % 3]})} for key in range(15))
    topic.send([{"key": "1", "value": encode({column: values[1]})}])  # moves the row to another partition
    rows, table = topic.check(), topic.table()
    assert [(field.source_id, str(field.transform)) for field in table.spec().fields] == [
        (table.schema().find_field(column).field_id, transform)
    ]
    assert {task.file.partition[0] for task in table.scan().plan_files()} == {None, *partitions}
    where = f"{column} {condition or 'IS NULL'}"
    topic.compare([row for row in rows if row[column] == (values[1] if condition else None)], where)
    assert topic.data_files(where) < topic.data_files()


def test_unusable_partition_column_gives_a_warning(topic):
    topic.create(partition_column="shop").send([topic.avro(record(ratio="double"))({"ratio": 0.5})])
    topic.check(warnings=["has no column shop"])
    topic.configure(partition_column="ratio")
    topic.send([topic.avro(record(ratio="double", shop="int"))({"ratio": 1.5, "shop": 1})])
    topic.check(warnings=["the column ratio is double"])
    assert topic.table().spec().is_unpartitioned()
