"""The columns of outer joins with USING, compared with DuckDB."""

import itertools

import duckdb
import pytest

TABLES = "WITH a (id, x) AS (VALUES (1, 10), (2, 20)), z (id, y) AS (VALUES (2, 200), (3, 300))"
QUERIES = [
    "SELECT * FROM {} ORDER BY id",
    "SELECT id, a.id AS of_a, z.id AS of_z FROM {} WHERE id > 0 ORDER BY id DESC",
    "SELECT x, y FROM {} ORDER BY id",
    "SELECT id, count(id) AS n FROM {} GROUP BY id HAVING id <> 2 ORDER BY 1",
    "SELECT id + 1 AS next, sum(id) OVER (ORDER BY id) AS total FROM {} ORDER BY next",
]


@pytest.mark.parametrize("kind", ["LEFT", "RIGHT", "FULL"])
def test_shared_column_comes_from_the_table_with_a_row(shared_broker, kind):
    for query, (left, right) in itertools.product(QUERIES, ["az", "za"]):
        sql = f"{TABLES} {query.format(f'{left} {kind} JOIN {right} USING (id)')}"
        expected = duckdb.sql(sql)
        assert shared_broker.objects(sql) == [dict(zip(expected.columns, row, strict=True)) for row in expected.fetchall()], sql


@pytest.mark.parametrize("joins", ["a NATURAL FULL JOIN z", "a FULL JOIN z USING (id) FULL JOIN z AS other USING (id)"])
def test_natural_and_chained_joins_share_their_column(shared_broker, joins):
    sql = f"{TABLES} SELECT id, x FROM {joins} ORDER BY id"
    assert shared_broker.sql(sql) == duckdb.sql(sql).fetchall()
