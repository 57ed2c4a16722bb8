"""What SQL stores while a cluster may still go back to 0.1.4, and how it reads the views of that release."""

import json

import psycopg
import pytest


def test_new_records_wait_for_format_level_5(start):
    broker = start("klamm.format.level.initial=4")
    broker.produce("events", [{"n": 1}])
    with broker.connect() as connection:
        for statement in [
            "CREATE TABLE a (n INT PRIMARY KEY)",
            "CREATE TABLE b AS SELECT 1 AS n",
            "INSERT INTO a VALUES (1)",
            "ALTER TABLE a ADD COLUMN m INT",
            "CREATE INDEX by_m ON a (m)",
            "UPDATE a SET m = 2",
            "DROP INDEX by_m",
            "CREATE OR REPLACE TABLE b AS SELECT 2 AS n",
        ]:
            connection.execute(statement)
        waiting = [
            "INSERT INTO a VALUES (5, 5); INSERT INTO b VALUES (5)",
            "CREATE VIEW squared AS SELECT n ^ 2 AS n FROM a",
            "CREATE MATERIALIZED VIEW copied AS SELECT n FROM events",
            "ALTER TABLE b RENAME TO c",
        ]
        for statement in waiting:
            with pytest.raises(psycopg.Error, match="needs format level 5"):
                connection.execute(statement)
        assert connection.execute("SELECT * FROM a, b").fetchall() == [(1, 2, 2)]
        assert not list(broker.folder.glob("**/_commits/*"))

        broker.klamm("cluster", "upgrade")
        for statement in waiting:
            connection.execute(statement)
        assert connection.execute("SELECT sum(squared.n), sum(c.n) FROM squared, c").fetchall() == [(52, 14)]


def test_a_view_of_an_earlier_release_keeps_its_meaning(broker):
    query = """SELECT 10 ^ 2 AS a, sum(n) / 2 AS b, round(max(f)) AS c, extract(year FROM max(at)) / 10 AS d,
        regexp_replace('abc', 'b', '$0$0') AS e FROM facts"""
    broker.sql("CREATE TABLE facts (n BIGINT, f DOUBLE, at TIMESTAMP)")
    broker.sql("INSERT INTO facts VALUES (7, 2.5, '2024-01-01')")
    broker.sql(f"CREATE VIEW earlier AS {query}")
    broker.sql(f"CREATE VIEW later AS {query}")
    broker.kill()
    (entry,) = broker.folder.glob("**/earlier.json")
    entry.write_text(json.dumps(json.loads(entry.read_text()) | {"query": query}))
    broker.start()
    for _ in range(2):
        assert broker.sql("SELECT * FROM earlier") == [(8, 3, 3, 202, "abbc")]
        assert broker.sql("SELECT * FROM later") == [(100, 3.5, 2, 202.4, "a$0$0c")]
        assert broker.sql("SELECT 2 ^ earlier.b, 7 / 2.0 FROM earlier") == [(8, 3.5)]
        broker.sql("ALTER TABLE IF EXISTS facts RENAME TO renamed")


def test_a_default_of_an_earlier_release_keeps_its_meaning(broker):
    broker.sql("CREATE TABLE flags (id INT, earlier INT DEFAULT 0, later INT DEFAULT 2 ^ 3)")
    broker.kill()
    (entry,) = broker.folder.glob("**/flags.json")
    stored = json.loads(entry.read_text())
    stored["defaults"]["earlier"] = "2 ^ 3"
    entry.write_text(json.dumps(stored))
    broker.start()
    broker.sql("INSERT INTO flags (id) VALUES (1)")
    assert broker.sql("SELECT earlier, later FROM flags") == [(1, 8)]
