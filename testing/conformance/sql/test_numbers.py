"""What scripts/numbers.txt can't show: parameters, warnings, and views."""

import json
from datetime import datetime
from decimal import Decimal

import psycopg
from harness import eventually

BIGINT_MAX = 2**63 - 1
FAR = datetime(9999, 12, 31)


def test_parameters_warnings_and_views(broker):
    broker.sql("CREATE TABLE prices (price DECIMAL(20, 2), count INT, until TIMESTAMP)")
    with psycopg.connect(broker.url(), autocommit=True) as connection:
        connection.execute("INSERT INTO prices VALUES (%s, %s, %s::timestamp)", [1.005, 3, FAR])
        found = connection.execute("SELECT price, count, until FROM prices WHERE price = %s AND until = %s", [1.01, FAR])
        assert found.fetchall() == [(Decimal("1.01"), 3, FAR)]
        total = connection.execute(f"SELECT sum(v) FROM (VALUES ({BIGINT_MAX}), (1)) AS t(v)").fetchone()
        assert total == (BIGINT_MAX + 1,)

    def warnings(sql):
        return " ".join(json.load(broker.post(sql)).get("warnings", []))

    assert broker.sql("SELECT (count / 7.0::float8)::numeric = 0.428571428571429 FROM prices") == [(True,)]
    assert warnings("SELECT (count / 4.0)::numeric FROM prices") == ""
    assert broker.sql(f"SELECT (v + 0.5)::text FROM (VALUES ({BIGINT_MAX})) AS t(v)") == [(f"{BIGINT_MAX}.5",)]
    broker.sql("CREATE TABLE halves (v DOUBLE)")
    assert broker.sql("SELECT (98765432109876543.21 / 2)::text, 10 / 3.0") == [("49382716054938271.61", 10 / 3)]
    assert "quotients lose digits" in warnings("SELECT 1 / 3e25")
    broker.sql("CREATE TABLE ids (id DOUBLE) WITH (format = 'json')")
    broker.produce("ids", [{"id": 2**53 + 1}])
    assert "was rounded" in warnings("SELECT id FROM ids")
    for table in ["ids", "halves"]:
        assert "rounded to fit DOUBLE: 1" in warnings(f"INSERT INTO {table} VALUES ({2**53}), ({2**53 + 1})")

    broker.produce("sizes", [{"size": BIGINT_MAX, "load": 1}])
    broker.sql("CREATE MATERIALIZED VIEW narrow AS SELECT sum(size) AS total FROM sizes")
    broker.sql("CREATE MATERIALIZED VIEW wide AS SELECT sum(CAST(size AS DECIMAL(38, 0))) AS total FROM sizes")
    broker.sql("CREATE MATERIALIZED VIEW loads AS SELECT sum(load * 2 + 1) AS total FROM sizes")
    eventually(lambda: broker.sql("SELECT total FROM loads"), [(3,)])
    broker.produce("sizes", [{"size": 1, "load": 0.25}])
    eventually(lambda: broker.sql("SELECT total FROM loads"), [(4.5,)])
    eventually(lambda: "the sum of size is out of range for BIGINT" in (broker.view("narrow")["error"] or ""))
    eventually(lambda: broker.sql("SELECT total::text FROM wide"), [(str(BIGINT_MAX + 1),)])


def test_views_round_quotients_to_their_places(broker):
    broker.sql("CREATE TABLE parts (a DECIMAL(10, 2), b DECIMAL(10, 2)) WITH (format = 'json')")
    broker.produce("parts", [{"a": 2, "b": 3}])
    broker.sql("CREATE MATERIALIZED VIEW shares AS SELECT round(a / b, 2) AS q FROM parts")
    broker.sql("CREATE MATERIALIZED VIEW total AS SELECT round(sum(a) / sum(b), 3) AS q FROM parts")
    eventually(lambda: broker.sql("SELECT q FROM shares"), [(0.67,)])
    eventually(lambda: broker.sql("SELECT q FROM total"), [(0.667,)])
