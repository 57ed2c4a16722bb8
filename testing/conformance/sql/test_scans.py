"""What DataFusion's readers and delta-rs would lose by themselves: NaN, nanoseconds of INT96, and all but the first frame of a file."""

import bz2
import datetime
import gzip
import lzma
import math
import re

import duckdb
import pyarrow
import pyarrow.fs
import pytest
import test_files
from harness import Refused
from test_files import ask, parquet, save, zstd

broker = test_files.broker

# In each row group, page and file that has a NaN, the statistics show one other value.
VALUES = [1.0, math.nan, 1.0, 1.0, 3.0, math.nan, 7.0, None]
CONDITIONS = [
    "x <> 1",
    "x > 5",
    "x = 1",
    "x = 'NaN'::DOUBLE",
    "x NOT IN (1, 3, 7, 8)",
    "x NOT BETWEEN 0 AND 10",
    "x BETWEEN 1 AND 2",
    "x > 8 OR id = 0",
    "r > 8",
    "s.x > 8",
]


@pytest.fixture(scope="module")
def rows():
    reals = pyarrow.array(VALUES, "float32")
    return pyarrow.table({"id": range(len(VALUES)), "x": VALUES, "r": reals, "s": [{"x": x} for x in VALUES]})


@pytest.fixture
def reference(rows):
    """DuckDB with a table t of its own, so that no statistics of Parquet take part."""
    with duckdb.connect() as database:
        database.from_arrow(rows).create("t")
        yield database


def table_of(broker, rows, name):
    """With one file for each two rows."""
    source = save(broker, "nan.parquet", parquet(rows))
    broker.sql(f"CREATE OR REPLACE TABLE {name} AS SELECT * FROM {source} WHERE id < 2")
    for first in range(2, len(rows), 2):
        broker.sql(f"INSERT INTO {name} SELECT * FROM {source} WHERE id IN ({first}, {first + 1})")
    return name


def spelled(rows):
    return [tuple("NaN" if value != value else value for value in row) for row in rows]


@pytest.mark.parametrize("kind", ["files", "row groups", "pages", "external", "table"])
def test_statistics_hide_no_nan(broker, rows, reference, kind):
    for first in range(0, len(rows), 2):
        save(broker, f"nan/{first}.parquet", parquet(rows.slice(first, 2)))
    pages = {"write_page_index": True, "data_page_size": 1, "write_batch_size": 2, "use_dictionary": False}
    source = {
        "files": "'f/nan/'",
        "row groups": save(broker, "groups.parquet", parquet(rows, row_group_size=2)),
        "pages": save(broker, "pages.parquet", parquet(rows, **pages)),
    }.get(kind, "nans")
    if kind == "external":
        broker.sql("CREATE EXTERNAL TABLE nans STORED AS PARQUET LOCATION 'f/nan/' OPTIONS ('format.pushdown_filters' 'true')")
    if kind == "table":
        source = table_of(broker, rows, "stored")
    for query in [
        *(f"SELECT id, x FROM {{}} WHERE {condition} ORDER BY id" for condition in CONDITIONS),
        "SELECT id, x, r FROM {} ORDER BY id",
        "SELECT min(x), max(x), max(r) FROM {}",
        "SELECT x FROM {} ORDER BY x DESC NULLS LAST LIMIT 2",
        "SELECT id FROM (VALUES ('NaN'::DOUBLE)) v(y) JOIN {} ON x = y ORDER BY id",
    ]:
        assert (query, broker.sql(query.format(source))) == (query, spelled(reference.sql(query.format("t")).fetchall()))


def test_a_range_of_floats_still_skips_row_groups(broker):
    source = save(broker, "ranges.parquet", parquet({"x": [1.0, -math.nan, 3.0, math.nan, 5.0, 6.0]}, row_group_size=2))
    for condition in ["x = 3", "x BETWEEN 2 AND 4", "x IN (2, 3, 3.5, 4)"]:
        plan = str(broker.sql(f"EXPLAIN ANALYZE SELECT x FROM {source} WHERE {condition}"))
        assert "row_groups_pruned_statistics=3 total → 1 matched" in plan
    passing = broker.sql(f"SELECT count(*) FROM {source} WHERE x < 0")
    assert passing == broker.sql(f"SELECT sum(CAST(x < 0 AS INT)) FROM {source}")


@pytest.mark.parametrize("change", ["DELETE FROM {} WHERE x = 1", "DELETE FROM {} WHERE s.x > 5", "UPDATE {} SET id = -id WHERE x <> 1"])
def test_changes_find_and_keep_nan(broker, rows, reference, change):
    broker.sql(change.format(table_of(broker, rows, "changed")))
    reference.sql(change.format("t"))
    query = "SELECT id, x FROM {} ORDER BY id"
    assert broker.sql(query.format("changed")) == spelled(reference.sql(query.format("t")).fetchall())


def test_nan_is_one_primary_key(broker):
    broker.sql("CREATE TABLE keyed (x DOUBLE PRIMARY KEY, n INT)")
    broker.sql("INSERT INTO keyed VALUES (1, 1), ('NaN'::DOUBLE, 2)")
    with pytest.raises(Refused, match="primary key"):
        broker.sql("INSERT INTO keyed VALUES ('NaN'::DOUBLE, 3)")
    broker.sql("INSERT OR REPLACE INTO keyed VALUES ('NaN'::DOUBLE, 4)")
    assert broker.sql("SELECT * FROM keyed ORDER BY n") == [(1, 1), ("NaN", 4)]


def test_an_index_of_floats_serves_closed_ranges(broker):
    broker.sql("CREATE TABLE sorted AS SELECT CAST(value AS DOUBLE) AS x FROM range(20000)")
    broker.sql("CREATE INDEX by_x ON sorted (x)")
    for condition, is_served in [("x = 5", True), ("x BETWEEN 5 AND 6", True), ("x > 19998", False)]:
        query = f"SELECT x FROM sorted WHERE {condition}"
        pages = re.search(r"page_index_pages_pruned=(\d+) total → (\d+)", str(broker.sql(f"EXPLAIN ANALYZE {query}")))
        assert ("by_x" in str(broker.sql(f"EXPLAIN {query}")), pages[1] != pages[2]) == (is_served, is_served)


def test_int96_warns_of_its_unit(broker):
    int96 = {"use_deprecated_int96_timestamps": True}
    times = pyarrow.array([1_123_456_789], "timestamp[ns]")
    fine = save(broker, "fine.parquet", parquet({"n": [1], "t": times, "l": pyarrow.ListArray.from_arrays([0, 1], times)}, **int96))
    broker.sql(f"CREATE EXTERNAL TABLE declared (n BIGINT, t TIMESTAMP) STORED AS PARQUET LOCATION {fine}")
    for query in [f"SELECT t FROM {fine}", f"SELECT l FROM {fine}", f"SELECT n FROM {fine} WHERE t < now()", "SELECT t FROM declared"]:
        assert re.search("column [tl] .*INT96.*coerce_int96", ask(broker, query)[1]), query
    assert ask(broker, f"SELECT n FROM {fine}") == ([{"n": 1}], "")
    broker.sql(f"CREATE EXTERNAL TABLE nanos STORED AS PARQUET LOCATION {fine} OPTIONS (coerce_int96 'ns')")
    found, warnings = ask(broker, "SELECT t FROM nanos")
    assert found == [{"t": "1970-01-01T00:00:01.123456789"}] and "2262" in warnings
    far = [datetime.datetime(9999, 12, 31), datetime.datetime(1, 1, 1)]
    of_spark = pyarrow.table({"t": far}, metadata={"org.apache.spark.version": "3.5.1"})
    found = ask(broker, f"SELECT t FROM {save(broker, 'far.parquet', parquet(of_spark, **int96))}")
    assert found == ([{"t": time.isoformat()} for time in far], "")


def test_external_tables_read_all_frames(start, s3):
    broker = start("sql.files=files,s3://klamm/", environment=s3)
    (broker.folder / "files").mkdir(exist_ok=True)
    keys = {"access_key": s3["AWS_ACCESS_KEY_ID"], "secret_key": s3["AWS_SECRET_ACCESS_KEY"], "region": s3["AWS_REGION"]}
    bucket = pyarrow.fs.S3FileSystem(endpoint_override=s3["AWS_ENDPOINT_URL"], **keys)

    def read(kind, codec, name, data):
        (broker.folder / "files" / name).write_bytes(data)
        with bucket.open_output_stream(f"klamm/{name}", compression=None) as file:
            file.write(data)
        for place in ["s3://klamm", "files"]:
            broker.sql(
                f"CREATE OR REPLACE EXTERNAL TABLE e (n INT NOT NULL, s TEXT) STORED AS {kind} LOCATION '{place}/{name}'"
                f" OPTIONS (compression '{codec}')"
            )
            yield broker.sql("SELECT n FROM e ORDER BY n")

    for kind, frames in [("csv", [b"n,s\n1,a\n", b"", b"2,", b"b\n"]), ("json", [b'{"n":1}\n', b"", b'{"n"', b":2}\n"])]:
        for codec, pack in [("zstd", zstd), ("gzip", gzip.compress), ("bzip2", bz2.compress), ("xz", lzma.compress)]:
            data = b"".join(map(pack, frames))
            assert (kind, codec, *read(kind, codec, f"{codec}.{kind}", data)) == (kind, codec, [(1,), (2,)], [(1,), (2,)])
    with pytest.raises(Refused, match="cut.csv.*cut off"):
        next(read("csv", "zstd", "cut.csv", zstd(b"n,s\n1,a\n") + zstd(b"2,b\n")[:-2]))


def test_a_list_of_ids_is_no_number(broker):
    late = "".join(f"{n},1.5\n" for n in range(40_000))
    for text in ['ids,p\n"100,200,300",1.5\n7,2\n', "ids;p\n100,200,300;1,5\n", f'ids,p\n{late}"100,200,300",1\n']:
        file = save(broker, "ids.csv", text)
        found, warnings = ask(broker, f"SELECT ids FROM {file} WHERE length(CAST(ids AS TEXT)) > 6")
        assert found == [{"ids": "100,200,300"}] and re.search(r"100,200,300.*decimal => '\.'", warnings)
        assert broker.sql(f"SELECT max(ids) FROM read_csv({file}, decimal => '.')") == [(100200300,)]
    for text in ['n,s\n"1,000,000",a\n"1,234.5",b\n', "n;s\n1.000.000;a\n1.234,5;b\n"]:
        assert ask(broker, f"SELECT sum(n) AS n FROM {save(broker, 'sums.csv', text)}") == ([{"n": 1001234.5}], "")
