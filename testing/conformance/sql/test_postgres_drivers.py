"""asyncpg, SQLAlchemy, ADBC and node's pg. Each test has tables of its own in one broker."""

import asyncio
import datetime
import json
import pathlib
import subprocess
from decimal import Decimal

import adbc_driver_postgresql.dbapi as adbc
import asyncpg
import pandas
import pyarrow
import pytest
import sqlalchemy
from harness import CACHE, CLEAN


def test_asyncpg(shared_broker):
    async def main():
        async with asyncpg.create_pool(shared_broker.url(), min_size=1, max_size=1) as pool:
            await pool.execute("CREATE TABLE pooled (id BIGINT, name TEXT, price DECIMAL(8, 2), sizes INT[])")
            rows = [(n, f"n{n}", Decimal(n) / 4, [n, None]) for n in range(4)]
            await pool.executemany("INSERT INTO pooled VALUES ($1, $2, $3, $4)", rows[:1])
            assert await pool.copy_records_to_table("pooled", records=rows[1:]) == "COPY 3"
            assert [tuple(row) for row in await pool.fetch("SELECT * FROM pooled ORDER BY id LIMIT $1 OFFSET $2", 2, 1)] == rows[1:3]
            for condition, value, expected in [
                ("id = ANY($1)", [1, 3, 9], [1, 3]),
                ("id = ANY($1::int[])", [], []),
                ("id <> ALL($1)", [1, 3], [0, 2]),
                ("id <> ALL($1)", [1, None], []),
                ("id > ALL($1)", [0, 2], [3]),
                ("name = ANY($1)", ["n2", None], [2]),
                ("price = ANY($1)", [Decimal("0.25"), Decimal("0.501")], [1]),
                ("$1 = ANY(sizes)", 2, [2]),
                ("price > $1", Decimal("0.499"), [2, 3]),
            ]:
                assert [row[0] for row in await pool.fetch(f"SELECT id FROM pooled WHERE {condition} ORDER BY id", value)] == expected, (
                    condition
                )
            assert await pool.fetchval("SELECT $1::int + 1", 1) == 2

            # The cached statement has the old columns.
            assert len(await pool.fetchrow("SELECT * FROM pooled")) == 4
            await pool.execute("ALTER TABLE pooled ADD COLUMN more INT")
            assert len(await pool.fetchrow("SELECT * FROM pooled")) == 5

    asyncio.run(main())
    assert shared_broker.sql("SELECT id FROM pooled WHERE id = ANY($1) ORDER BY id LIMIT $2", parameters=[[1, 3], 1]) == [(1,)]


@pytest.mark.filterwarnings("error::sqlalchemy.exc.SAWarning")
def test_sqlalchemy(shared_broker):
    shared_broker.sql("CREATE TABLE keyed (a INT, b TEXT DEFAULT 'x', c DECIMAL(8, 2) NOT NULL, d BIGINT[], PRIMARY KEY (b, a))")
    shared_broker.sql("CREATE VIEW of_keyed AS SELECT a FROM keyed")
    shared_broker.produce("sales", [{"item": "pen", "price": 2.5}])
    engine = sqlalchemy.create_engine(shared_broker.url().replace("postgresql", "postgresql+psycopg"))
    table = sqlalchemy.Table("keyed", sqlalchemy.MetaData(), autoload_with=engine)
    assert [(column.name, str(column.type), column.nullable) for column in table.columns] == [
        ("a", "INTEGER", False),
        ("b", "TEXT", False),
        ("c", "NUMERIC(8, 2)", False),
        ("d", "ARRAY", True),
    ]
    assert (table.primary_key.columns.keys(), table.c.b.server_default.arg.text, table.indexes) == (["b", "a"], "'x'::text", set())

    frame = pandas.DataFrame({"x": [1234567.89, None], "s": ["ä", "b"], "t": pandas.to_datetime(["2026-01-02", "2026-01-03"], utc=True)})
    frame.iloc[:1].to_sql("frame", engine)
    frame.iloc[:1].to_sql("frame", engine, if_exists="replace")
    frame.iloc[1:].to_sql("frame", engine, if_exists="append")
    read = pandas.read_sql_table("frame", engine, index_col="index").sort_index().rename_axis(None)
    pandas.testing.assert_frame_equal(read, frame, check_exact=True, check_dtype=False)
    assert pandas.read_sql_table("sales", engine).to_dict("records") == [{"item": "pen", "price": 2.5}]

    inspector = sqlalchemy.inspect(engine)
    assert {"frame", "keyed", "sales"} <= set(inspector.get_table_names()) and inspector.get_view_names() == ["of_keyed"]
    assert [(index["name"], index["column_names"]) for index in inspector.get_indexes("frame")] == [("ix_frame_index", ["index"])]
    assert (inspector.has_table("keyed"), inspector.has_table("none")) == (True, False)
    engine.dispose()


def test_adbc(shared_broker):
    rows = pyarrow.table(
        {
            "id": [1, 2],
            "name": ["ä", None],
            "x": [0.1, 2.0],
            "ok": [True, None],
            "data": [b"\0\xff", b""],
            "sizes": [[1, None], []],
            "day": [datetime.date(9999, 12, 31), None],
            "at": [datetime.datetime(1969, 1, 2, 3, 4, 5, 6, datetime.UTC), None],
        }
    )
    with adbc.connect(shared_broker.url()) as connection, connection.cursor() as cursor:
        assert cursor.adbc_ingest("ingested", rows.slice(0, 1)) == 1
        assert cursor.adbc_ingest("ingested", rows.slice(1), mode="append") == 1
        connection.commit()

        def read(*query):
            return cursor.execute(*query).fetch_arrow_table()

        assert read("SELECT * FROM ingested ORDER BY id").equals(rows)
        assert read("SELECT * FROM ingested WHERE id = 0").equals(rows.slice(0, 0))
        assert read("SELECT name FROM ingested WHERE id = $1", [1]).to_pylist() == [{"name": "ä"}]
        assert connection.adbc_get_table_schema("ingested", db_schema_filter="public") == rows.schema
        with pytest.raises(Exception, match="Divide by zero"):
            read("SELECT 1 / (id - 1) FROM ingested")


def test_node(shared_broker):
    script, environment = (
        pathlib.Path(__file__).with_name("node_pg.cjs"),
        CLEAN | {"NODE_PATH": str(CACHE / "sql/node/node_modules"), "TZ": "Asia/Tokyo"},
    )
    said = subprocess.run(["node", script, shared_broker.url()], env=environment, text=True, stdout=subprocess.PIPE, check=True).stdout
    row = [3, ["a,b", None, 'c"'], "1234567890123456789012345678.90", "2026-01-02T03:04:05.678Z", {"type": "Buffer", "data": [0, 255]}, "1"]
    assert json.loads(said) == [[row], "22P02"]
