"""Statements that write tables or change their definitions, compared with PostgreSQL."""

import psycopg
import pyarrow
import pyarrow.parquet
import pytest
from harness import Refused
from test_postgres_values import postgres  # noqa: F401

SETUP = """
CREATE TABLE a (id INT PRIMARY KEY, name VARCHAR(3) NOT NULL DEFAULT 'new', n BIGINT, since TIMESTAMP)
INSERT INTO a VALUES (1, 'x', 10, '2020-01-01'), (2, 'y', NULL, NULL)
INSERT INTO a VALUES (3, 'z', 30, '2200-01-01')
CREATE TABLE b (id INT, n INT)
INSERT INTO b VALUES (1, 5), (1, 5), (3, 7), (9, NULL)
"""
SCRIPTS = {
    "update": """
        UPDATE a SET n = n + 1 WHERE id = 3
        UPDATE a SET n = b.n FROM b WHERE b.id = a.id
        UPDATE a AS t SET (name, n) = (upper(t.name), (SELECT max(n) FROM b)) WHERE id IN (SELECT id FROM b) RETURNING id, t.n
        UPDATE a SET name = DEFAULT WHERE NOT EXISTS (SELECT 1 FROM b WHERE b.id = public.a.id)
        WITH low AS (SELECT min(id) AS id FROM a) UPDATE a SET id = a.id + 10 FROM low WHERE a.id = low.id
        UPDATE a SET id = 2
        UPDATE a SET name = NULL WHERE id = 2
        UPDATE b SET n = n * 2, id = n
    """,
    "delete": """
        DELETE FROM a WHERE since + INTERVAL '30 days' < now() RETURNING *
        DELETE FROM b USING a WHERE a.id = b.id
        DELETE FROM b WHERE (id) IN (SELECT DISTINCT id FROM b AS other WHERE n IS NULL)
        DELETE FROM a WHERE n > 1000
        DELETE FROM b
        INSERT INTO b VALUES (1, 1)
        TRUNCATE a, b
    """,
    "insert": """
        INSERT INTO a (id, name) VALUES (4, DEFAULT), (5, 'ab  ') RETURNING id, name, n
        INSERT INTO a VALUES (6, 'four')
        INSERT INTO a VALUES (6)
        INSERT INTO a VALUES (NULL)
        INSERT INTO b DEFAULT VALUES
        UPDATE a SET name = name || '!!!'
        ALTER TABLE b ADD COLUMN code VARCHAR(1)
        INSERT INTO b VALUES (1, 1, 'äö')
        INSERT INTO b VALUES (1, 1, 'ä')
    """,
    "conflict": """
        INSERT INTO a (id, n) VALUES (1, 0), (4, 1), (4, 2) ON CONFLICT DO NOTHING
        INSERT INTO a (id, n) VALUES (1, 1), (2, 2), (5, 5) ON CONFLICT (id) DO UPDATE SET n = a.n + excluded.n RETURNING id, n
        INSERT INTO a AS t (id, n) VALUES (1, 0), (3, 99) ON CONFLICT (id) DO UPDATE SET n = excluded.n WHERE t.n < excluded.n
        INSERT INTO a (id) SELECT id FROM b ON CONFLICT (id) DO UPDATE SET n = 0
        INSERT INTO a (id) VALUES (1) ON CONFLICT ON CONSTRAINT a_pkey DO UPDATE SET id = 2
        INSERT INTO b VALUES (1, 5) ON CONFLICT DO NOTHING
    """,
    "rename": """
        CREATE VIEW v AS SELECT a.id, public.a.name FROM a WHERE id IN (SELECT id FROM b)
        CREATE VIEW w AS SELECT * FROM v
        ALTER TABLE a RENAME TO b
        ALTER TABLE a RENAME TO old
        CREATE TABLE a (id INT, name TEXT)
        ALTER VIEW v RENAME TO u
        SELECT * FROM w
        DROP TABLE old
        DROP VIEW u
        DROP TABLE old CASCADE
        SELECT * FROM w
    """,
    "rename column": """
        CREATE INDEX ON a (name)
        ALTER TABLE a RENAME COLUMN id TO key
        ALTER TABLE a RENAME name TO label
        INSERT INTO a (key) VALUES (1)
        INSERT INTO a (key, label) VALUES (4, 'four')
        INSERT INTO a (key) VALUES (4) RETURNING label
    """,
    "dbt": """
        CREATE VIEW v AS SELECT * FROM b
        BEGIN
        create schema if not exists "public"
        create table "public"."b__dbt_tmp" as (select id, 0 as n from a)
        alter table "public"."b" rename to "b__dbt_backup"
        alter table "public"."b__dbt_tmp" rename to "b"
        COMMIT
        SELECT * FROM v
        drop table if exists "public"."b__dbt_backup" cascade
        create temporary table "b__dbt_tmp1" as (select 1 as id, 1 as n)
        BEGIN
        delete from "public"."b" as DBT_INTERNAL_DEST where (id) in (select distinct id from "b__dbt_tmp1" as DBT_INTERNAL_SOURCE)
        insert into "public"."b" ("id", "n") (select "id", "n" from "b__dbt_tmp1")
        DELETE FROM b__dbt_tmp1
        COMMIT
        SELECT * FROM b__dbt_tmp1
        SELECT * FROM v
    """,
}


def outcomes(connection, script):
    found = []
    for statement in filter(None, map(str.strip, f"{SETUP}{script}SELECT * FROM a\nSELECT * FROM b".splitlines())):
        try:
            cursor = connection.execute(statement)
            is_counted = statement.upper().startswith(("INSERT", "UPDATE", "DELETE", "WITH"))
            found.append((statement, is_counted and cursor.statusmessage, cursor.description and sorted(cursor.fetchall(), key=repr)))
        except psycopg.Error as error:
            found.append((statement, error.sqlstate))
    return found


@pytest.mark.parametrize("name", SCRIPTS)
def test_script_has_the_outcome_of_postgres(broker, postgres, name):  # noqa: F811
    postgres.execute("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
    with broker.connect() as connection:
        assert outcomes(connection, SCRIPTS[name]) == outcomes(postgres, SCRIPTS[name])


def test_parameters_reach_every_clause(broker):
    with broker.connect() as connection:
        connection.execute("CREATE TABLE t (id INT PRIMARY KEY, day DATE, n BIGINT)")
        upsert = "INSERT INTO t VALUES (%s, %s, 0) ON CONFLICT (id) DO UPDATE SET n = t.n + %s RETURNING n + %s"
        assert [connection.execute(upsert, [1, "2026-01-02", 5, 100]).fetchall() for _ in range(2)] == [[(100,)], [(105,)]]
        assert connection.execute("UPDATE t SET day = %s, n = %s WHERE id = %s", ["2026-03-04", 7, 1]).rowcount == 1
    assert broker.sql("SELECT * FROM t") == [(1, "2026-03-04", 7)]


def test_a_change_of_large_files_keeps_the_other_rows(broker):
    for verb in ["CREATE TABLE t AS", "INSERT INTO t"]:
        broker.sql(f"{verb} SELECT value AS id, 0 AS n FROM range(50000)")
    [(updated,)] = broker.sql("UPDATE t SET n = 1 WHERE random() < 0.5")
    assert broker.sql("DELETE FROM t WHERE id >= 40000") == [(20000,)]
    assert broker.sql("SELECT count(*), count(DISTINCT id), sum(id) FROM t") == [(80000, 40000, 39999 * 40000)]
    assert 0.7 * updated < broker.sql("SELECT sum(n) FROM t")[0][0] < 0.9 * updated


@pytest.mark.parametrize(
    "columns",
    [
        "a SERIAL",
        "a INT GENERATED ALWAYS AS IDENTITY",
        "a INT, b INT GENERATED ALWAYS AS (a * 2) STORED",
        "a INT REFERENCES other (a)",
        "a INT, CHECK (a > 0)",
        "a INT, UNIQUE (a)",
        "a INT PRIMARY KEY DEFERRABLE",
        'a TEXT COLLATE "de_DE"',
        "a CHAR(3)",
        "a VARCHAR(3)[]",
        "a TIMESTAMP(0)",
    ],
)
def test_a_clause_without_effect_is_refused(shared_broker, columns):
    with pytest.raises(Refused, match="^400"):
        shared_broker.sql(f"CREATE TABLE t ({columns})")


def test_a_temporary_table_belongs_to_its_session(broker):
    with broker.connect() as first, broker.connect() as second:
        for number, connection in enumerate([first, second]):
            connection.execute(f"CREATE TEMP TABLE t AS SELECT {number} AS n")
        assert [connection.execute("SELECT n FROM t").fetchall() for connection in [first, second]] == [[(0,)], [(1,)]]
        assert broker.sql("SHOW TABLES") == []
        with pytest.raises(psycopg.Error, match="temporary"):
            first.execute("CREATE VIEW v AS SELECT * FROM t")


def test_a_file_is_loaded_into_a_new_topic(broker):
    (broker.folder / "files").mkdir(exist_ok=True)
    pyarrow.parquet.write_table(pyarrow.table({"id": [1, 2], "Name": ["a", None]}), broker.folder / "files/x.parquet")
    load = "CREATE TABLE t WITH (format = 'json') AS SELECT * FROM 'files/x.parquet'"
    with pytest.raises(Refused, match="zero"):
        broker.sql(load + " WHERE 1 / (id - 2) < 1")
    broker.sql(load)
    with pytest.raises(Refused, match="already"):
        broker.sql(load)
    assert (broker.sql("SELECT * FROM t"), len(broker.records("t"))) == ([(1, "a"), (2, None)], 2)


def test_inferred_columns_fill_those_of_their_names(broker):
    (broker.folder / "files").mkdir(exist_ok=True)
    (broker.folder / "files/next.csv").write_text("order_id,quantity,cents\n7,8,900\n")
    (broker.folder / "files/other.csv").write_text("quantity,price,order_id\n1,2,3\n")
    broker.produce("sales", [{"order_id": 1, "quantity": 2, "cents": 300}])
    broker.sql("INSERT INTO sales SELECT * FROM 'files/next.csv'")
    with pytest.raises(Refused, match="neither by position nor by name"):
        broker.sql("INSERT INTO sales SELECT * FROM 'files/other.csv'")
    broker.sql("CREATE TABLE kept (order_id INT, quantity INT, cents INT)")
    broker.sql("INSERT INTO kept SELECT * FROM sales")
    assert broker.sql("SELECT * FROM kept ORDER BY 1") == [(1, 2, 300), (7, 8, 900)]


@pytest.mark.parametrize("suffix", ["parquet", "csv", "json"])
@pytest.mark.parametrize("failing_row", [1, 90_000])
def test_a_failed_copy_keeps_the_file(broker, suffix, failing_row):
    (broker.folder / "files").mkdir(exist_ok=True)
    broker.sql(f"COPY (SELECT g FROM generate_series(1, 10) g) TO 'files/kept.{suffix}'")
    for name in ["kept", "new"]:
        with pytest.raises(Refused, match="zero"):
            broker.sql(f"COPY (SELECT 1 / (g - {failing_row}) AS g FROM generate_series(1, 100000) g) TO 'files/{name}.{suffix}'")
    assert broker.sql(f"SELECT sum(g) FROM 'files/kept.{suffix}'") == [(55,)]
    assert not (broker.folder / f"files/new.{suffix}").exists()


@pytest.mark.parametrize("clause", ["NATURAL JOIN all_b", "WHERE EXISTS (SELECT 1 FROM b WHERE name = 'x')"])
def test_a_new_column_does_not_change_a_views_rows(broker, clause):
    for statement in ["TABLE a AS SELECT 1 AS id, 'x' AS name", "TABLE b AS SELECT 1 AS id", "VIEW all_b AS SELECT * FROM b"]:
        broker.sql(f"CREATE {statement}")
    broker.sql(f"CREATE VIEW v AS SELECT id FROM a {clause}")
    broker.sql("ALTER TABLE b ADD COLUMN name TEXT")
    assert broker.sql("SELECT * FROM v") == [(1,)]


def test_a_new_column_is_refused_if_a_view_would_break(broker):
    broker.sql("CREATE TABLE b (id INT PRIMARY KEY, k INT)")
    broker.sql("CREATE VIEW v AS SELECT b.*, count(*) FROM b GROUP BY id")
    with pytest.raises(Refused, match="the view v"):
        broker.sql("ALTER TABLE b ADD COLUMN name TEXT")
