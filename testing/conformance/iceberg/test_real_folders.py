"""The calls of docs/use/iceberg-readers.md that need no catalog, on a table with deleted rows whose export has ended."""

import re
from pathlib import Path

import polars
import pytest
from cluster import Backend
from klamm_harness import PASSWORD, S3, poll
from lake import running
from pyiceberg.table import StaticTable
from readers import connect_duckdb, query_clickhouse
from topic import Topic, record

PAGE = Path(__file__).parents[3] / "docs/use/iceberg-readers.md"
EXPECTED = [(key, "new" if key % 20 == 1 else "old") for key in range(300) if key % 20]


def documented_calls(reader):
    section = PAGE.read_text().partition("## Without a catalog")[2]
    return re.findall("`(.*?)`", re.search(rf"^\| {reader} \|.*", section, re.MULTILINE)[0])


def export(lake):
    """Returns the table's location. Each of its three data files has deleted and replaced rows."""
    topic = Topic(lake, "folder")
    encode = topic.avro(record(id="int", age="string"))
    topic.create("upsert")
    for start in range(0, 300, 100):
        topic.commit({"key": str(key), "value": encode({"id": key, "age": "old"})} for key in range(start, start + 100))
    topic.commit({"key": str(key)} for key in range(0, 300, 20))
    status = topic.commit({"key": str(key), "value": encode({"id": key, "age": "new"})} for key in range(1, 300, 20))
    assert status["delete_files"] and status["location"] in lake.klamm("iceberg", "status", topic.name)
    topic.configure(mode="off")
    poll("the table leaves the catalog", lambda: lake.pyiceberg.catalog.list_tables("topics"), lambda tables: not tables)
    return status["location"]


@pytest.fixture(scope="module")
def folder():
    with running(Backend()) as lake:
        yield export(lake)


def test_duckdb(folder):
    [call] = documented_calls("DuckDB")
    assert connect_duckdb().sql(f"SELECT id, age FROM {call.replace('FOLDER', folder)} ORDER BY id").fetchall() == EXPECTED


def test_pyiceberg(folder):
    assert documented_calls("pyiceberg") == ["StaticTable.from_metadata('FOLDER')"]
    assert sorted((row["id"], row["age"]) for row in StaticTable.from_metadata(folder).scan().to_arrow().to_pylist()) == EXPECTED


def test_polars(folder):
    assert documented_calls("polars") == ["scan_iceberg('FOLDER')"]
    assert polars.scan_iceberg(folder).select("id", "age").sort("id").collect().rows() == EXPECTED


def check_clickhouse(call):
    rows = query_clickhouse(f"SELECT id, age FROM {call} ORDER BY id")
    assert [(row["id"], row["age"].decode()) for row in rows] == EXPECTED
    assert query_clickhouse(f"SELECT count() AS total FROM {call}") == [{"total": len(EXPECTED)}]


def test_clickhouse(folder):
    check_clickhouse(documented_calls("ClickHouse")[0].replace("PATH", folder.removeprefix("file://")))


def test_clickhouse_on_s3():
    with running(Backend(S3, {"iceberg.store": "{}"})) as lake:
        url = export(lake).replace("s3://", f"http://{lake.server.address}/")
        check_clickhouse(documented_calls("ClickHouse")[1].replace("SECRET", PASSWORD).replace("KEY", "klamm").replace("URL", url))
