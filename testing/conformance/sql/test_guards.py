"""Statements that must not change or misread data."""

import datetime

import psycopg
import pytest
from harness import Refused, eventually

DEFINITIONS = {
    "TABLE": "AS SELECT 1 AS n",
    "VIEW": "AS SELECT 1 AS n",
    "MATERIALIZED VIEW": "AS SELECT n FROM numbers",
}
WRITES = ["DELETE FROM stock", "INSERT INTO stock VALUES (4)", "EXPLAIN ANALYZE DELETE FROM stock", "DROP TABLE stock"]


@pytest.mark.parametrize("kind", DEFINITIONS)
def test_only_its_own_kind_of_statement_drops_or_replaces_an_object(broker, kind):
    name = "kept_" + kind.lower().replace(" ", "_")
    broker.produce("numbers", [{"n": 1}])
    broker.sql(f"CREATE {kind} {name} {DEFINITIONS[kind]}")
    for other in DEFINITIONS.keys() - {kind}:
        for statement in [f"DROP {other} IF EXISTS {name}", f"CREATE OR REPLACE {other} {name} {DEFINITIONS[other]}"]:
            with pytest.raises(Refused, match="DROP"):
                broker.sql(statement)
    eventually(lambda: broker.sql(f"SELECT max(n) FROM {name}"), [(1,)])
    broker.sql(f"DROP {kind} {name}")


@pytest.mark.parametrize(
    ("login", "begin", "end"),
    [
        ({}, "BEGIN READ ONLY", "COMMIT"),
        ({}, "START TRANSACTION ISOLATION LEVEL READ COMMITTED, READ ONLY", "ROLLBACK"),
        ({}, "BEGIN; SET TRANSACTION READ ONLY", "END"),
        ({}, "BEGIN; SET LOCAL transaction_read_only TO 'on'", "END"),
        ({}, "SET default_transaction_read_only = on", "RESET ALL"),
        ({}, "SET SESSION default_transaction_read_only=1; BEGIN; COMMIT", "RESET default_transaction_read_only"),
        ({}, "SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY", "BEGIN READ WRITE"),
        ({"options": "-c default_transaction_read_only=on"}, "DISCARD ALL", "SET default_transaction_read_only TO off"),
    ],
)
def test_read_only_refuses_writes_until_it_ends(broker, login, begin, end):
    broker.sql("CREATE OR REPLACE TABLE stock AS SELECT * FROM (VALUES (1), (2), (3)) AS v(id)")
    with broker.connect(**login) as connection:

        def begin_again():
            connection.execute("ROLLBACK")
            connection.execute(begin)

        for write in WRITES:
            begin_again()
            with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
                connection.execute(write)
        begin_again()
        with pytest.raises(psycopg.errors.ReadOnlySqlTransaction), connection.cursor().copy("COPY stock FROM STDIN") as copy:
            copy.write("5\n")
        begin_again()
        assert connection.execute("SELECT count(*) FROM stock").fetchall() == [(3,)]
        connection.execute(end)
        assert connection.execute("DELETE FROM stock").rowcount == 3


def test_the_extreme_of_an_expression_covers_all_files(broker):
    broker.sql("CREATE TABLE sales (day DATE, quantity INT, cents INT)")
    for day, cents in enumerate([100, 200, 300, 400, 900, 300, 200, 100], 1):
        broker.sql(f"INSERT INTO sales VALUES ('2026-01-0{day}', 1, {cents}), ('2026-01-0{day}', 2, {cents})")
    queries = [f"SELECT {first}(day) AS edge, max(quantity * cents) AS largest FROM sales" for first in ["min", "max"]] * 10
    assert {broker.sql(query)[0][1] for query in queries} == {1800}


def test_a_parameter_for_a_timestamp_keeps_its_local_time(broker):
    midnight = datetime.datetime(2026, 3, 1)
    times = {
        "2026-03-01 00:30:00+01": 30,
        "2026-03-01T00:30:00.000-08:00": 30,
        "2026-03-01 00:30:00 Europe/Berlin": 30,
        "2026-03-01 00:30:00Z": 30,
        "2026-03-01 +01": 0,
    }
    with broker.connect() as connection:
        connection.execute("CREATE TABLE shifts (id INT, begins TIMESTAMP)")
        for number, (text, minutes) in enumerate(times.items()):
            connection.execute("INSERT INTO shifts VALUES (%s, %s)", [number, text])
            stored = connection.execute("SELECT begins FROM shifts WHERE id = %s", [number]).fetchall()
            assert stored == [(midnight + datetime.timedelta(minutes=minutes),)], text
