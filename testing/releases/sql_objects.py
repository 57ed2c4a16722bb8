"""What SQL stores since 0.1.2: indexes, added columns, Debezium tables, and views that join, have widened, or read registered schemas."""

import json
from typing import Any

import schemas
from cluster import Cluster
from klamm_harness import wait_for

from clients import BEGIN_MS, create_topic, new_producer, send, set_topic_config, views_have_read_all

TABLES = ["people", "stock", "paid", "all_readings", "sold"]
SALE_SCHEMA = schemas.avro_record("Sale", [{"name": "item", "type": "string"}])


def rows(cluster: Cluster, query: str) -> list[tuple[Any, ...]]:
    return sorted(tuple(row.values()) for row in cluster.sql(query))


def wait_for_rows(cluster: Cluster, view: str, expected: list[tuple[Any, ...]]) -> None:
    wait_for(f"the table of {view} has the rows {expected}", lambda: rows(cluster, f"SELECT * FROM {view}") == expected)


def send_json(cluster: Cluster, topic: str, value: dict[str, object], second: int = 0) -> None:
    send(new_producer(cluster), topic, [{"value": json.dumps(value), "timestamp": BEGIN_MS + second * 1000}])


def send_change(cluster: Cluster, operation: str, key: int, item: str) -> None:
    event = {"before": None, "after": {"id": key, "item": item}, "source": {"lsn": None, "ts_ms": 1}, "op": operation, "ts_ms": 1}
    send(new_producer(cluster), "db.stock", [{"key": json.dumps({"id": key}), "value": json.dumps(event)}])


def send_sale(cluster: Cluster, item: bytes) -> None:
    schema_id = schemas.register(cluster, "sales-value", SALE_SCHEMA)
    send(new_producer(cluster), "sales", [{"value": schemas.framed(schema_id, bytes([2 * len(item)]) + item)}])


def write(cluster: Cluster) -> None:
    """The join holds invoice 2, which has no payment yet."""
    for topic in ("db.stock", "readings", "sales"):
        create_topic(cluster, topic)
    send_change(cluster, "c", 1, "lamp")
    send_change(cluster, "u", 1, "desk")
    send_json(cluster, "readings", {"value": 1})
    send_sale(cluster, b"lamp")
    cluster.sql(
        "CREATE TABLE people (id BIGINT, name TEXT)",
        "INSERT INTO people VALUES (1, 'Olga'), (2, 'Frieda')",
        "ALTER TABLE people ADD COLUMN plan TEXT NOT NULL DEFAULT 'free'",
        "CREATE INDEX by_name ON people (name)",
        "CREATE TABLE stock (id INT, item TEXT) WITH (format = 'debezium', topic = 'db.stock')",
        "CREATE TABLE invoices (id BIGINT) WITH (format = 'json', partitions = 1)",
        "CREATE TABLE payments (invoice_id BIGINT, amount BIGINT) WITH (format = 'json', partitions = 1)",
        "CREATE MATERIALIZED VIEW paid WITH (topic = 'of_paid', partitions = 1, emit = 'final', idle_timeout = '1 hour') AS "
        "SELECT i.id, p.amount FROM invoices i JOIN payments p ON p.invoice_id = i.id "
        "AND p._timestamp BETWEEN i._timestamp - INTERVAL '1 minute' AND i._timestamp + INTERVAL '5 minutes'",
        "CREATE MATERIALIZED VIEW all_readings WITH (topic = 'of_readings', partitions = 1) AS SELECT value FROM readings",
        "CREATE MATERIALIZED VIEW sold WITH (topic = 'of_sales', partitions = 1) AS SELECT item FROM sales",
    )
    send_json(cluster, "invoices", {"id": 1}, 0)
    send_json(cluster, "invoices", {"id": 2}, 10)
    send_json(cluster, "payments", {"invoice_id": 1, "amount": 40}, 20)
    wait_for_rows(cluster, "all_readings", [(1,)])
    send_json(cluster, "readings", {"value": 99.5})
    wait_for_rows(cluster, "all_readings", [(1,), (99.5,)])
    wait_for_rows(cluster, "paid", [(1, 40)])
    wait_for_rows(cluster, "sold", [("lamp",)])
    wait_for("the views have read all records", lambda: views_have_read_all(cluster))


def report(cluster: Cluster) -> dict[str, Any]:
    found = {f"sql {table}": list(map(list, rows(cluster, f"SELECT * FROM {table}"))) for table in TABLES}
    return found | {"sql indexes": [[index["table"], index["name"], index["columns"]] for index in cluster.sql("SHOW INDEXES")]}


def use(cluster: Cluster) -> None:
    cluster.sql("INSERT INTO people (id, name) VALUES (3, 'Amalia')")
    assert rows(cluster, "SELECT id, plan FROM people WHERE name IN ('Amalia', 'Olga')") == [(1, "free"), (3, "free")]
    send_change(cluster, "c", 2, "pen")
    assert rows(cluster, "SELECT * FROM stock") == [(1, "desk"), (2, "pen")]
    send_json(cluster, "payments", {"invoice_id": 2, "amount": 7}, 30)
    send_json(cluster, "readings", {"value": 0.5})
    send_sale(cluster, b"pen")
    wait_for_rows(cluster, "paid", [(1, 40), (2, 7)])
    wait_for_rows(cluster, "all_readings", [(0.5,), (1,), (99.5,)])
    wait_for_rows(cluster, "sold", [("lamp",), ("pen",)])
    wait_for("the views have read all records", lambda: views_have_read_all(cluster))


def send_tickets(cluster: Cluster, owners: dict[str, str | None]) -> None:
    send(new_producer(cluster), "tickets", [{"key": key, "value": owner and json.dumps({"owner": owner})} for key, owner in owners.items()])


def write_upserts(cluster: Cluster) -> None:
    """A view of current rows, which needs format level 3. Its state has the owner of each ticket."""
    create_topic(cluster, "tickets")
    send_tickets(cluster, {"1": "Olga", "2": "Olga", "3": "Frieda"})
    cluster.sql(
        "CREATE MATERIALIZED VIEW assigned WITH (topic = 'of_tickets', partitions = 1, upsert = true) AS "
        "SELECT owner, count(*) AS n FROM tickets GROUP BY owner"
    )
    wait_for_rows(cluster, "assigned", [("Frieda", 1), ("Olga", 2)])


def report_upserts(cluster: Cluster) -> dict[str, Any]:
    return {"sql assigned": list(map(list, rows(cluster, "SELECT * FROM assigned")))}


def use_upserts(cluster: Cluster) -> None:
    # The replaced rows must stay, because the topic is compared across a restart with compaction.
    set_topic_config(cluster, "of_tickets", "min.compaction.lag.ms", str(10**13))
    send_tickets(cluster, {"2": "Amalia", "3": None})
    wait_for_rows(cluster, "assigned", [("Amalia", 1), ("Olga", 1)])
    wait_for("the views have read all records", lambda: views_have_read_all(cluster))
