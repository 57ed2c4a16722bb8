"""PostgreSQL takes random changes while brokers are killed. Iceberg's readers and SQL must then return the database's rows.

All tests check one run. Two connectors capture the same two tables, so there are four topics.
"""

import json
import math
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from decimal import Decimal

import pytest
from cluster import Backend
from debezium import Database, Debezium
from klamm_harness import S3, poll
from lake import Lake, running
from readers import ClickHouse, DuckDb, Polars, PyIceberg
from topic import Topic
from workload import Workload, create_types

from clients import create_topic

CONVERTERS = ["json", "avro"]
# The number of partitions of each table's topics.
TABLES = {"single": 1, "spread": 3}
# For each table.
TRANSACTIONS_PER_S = 15

pytestmark = [
    pytest.mark.parametrize("table", TABLES),
    pytest.mark.parametrize("converter", CONVERTERS),
    pytest.mark.timeout(func_only=True),  # the run's length is an option
]


@dataclass
class Run:
    lake: Lake
    workloads: dict[str, Workload]
    # By converter and table.
    topics: dict[tuple[str, str], Topic]


def apply(workloads, stopped):
    start = time.monotonic()
    for index, steps in enumerate(zip(*(workload.plan for workload in workloads), strict=True)):
        if stopped.wait(start + index / TRANSACTIONS_PER_S - time.monotonic()):
            return
        for step in steps:
            step()


def kill_brokers(lake, topics, load, rng):
    """Until the load ends. Most victims are exporting a topic. Returns the number of kills."""
    kills = 0
    while not load.done():
        time.sleep(rng.uniform(2, 6))
        exporter = rng.choice(topics).status().get("broker")
        lake.crash(exporter if exporter in (1, 2, 3) and rng.random() < 0.8 else rng.randint(1, 3))
        kills += 1
    return kills


@pytest.fixture(scope="module")
def run(request, tmp_path_factory):
    seed, seconds = request.config.option.seed, request.config.option.seconds
    settings = {"iceberg.store": "{}"}
    if any(item.get_closest_marker("optional") for item in request.session.items):
        settings |= {"sql.enable": "true", "postgres": "", "sql.store": str(tmp_path_factory.mktemp("sql"))}
    with running(Backend(S3, settings, replicas=3)) as lake, ExitStack() as stack:
        database, topics, stopped = Database(stack), {}, threading.Event()
        create_types(database)
        workloads = {table: Workload(database, table, seed, seconds * TRANSACTIONS_PER_S) for table in TABLES}
        for converter in CONVERTERS:
            create_topic(lake, f"{converter}.message")
            for table, partitions in TABLES.items():
                topic = topics[converter, table] = Topic(lake, f"{converter}.public.{table}")
                topic.create("upsert", partitions, commit_interval_ms=1000, snapshot_retention_ms=20_000, incompatible_schema="add-column")
        with ExitStack() as connect, ThreadPoolExecutor() as pool:
            bootstrap, registry = ",".join(lake.plain), f"http://{lake.http[0]}"
            connectors = [Debezium(connect, database, bootstrap, each, registry=registry, prefix=each) for each in CONVERTERS]
            load = pool.submit(apply, workloads.values(), stopped)
            try:
                kills = kill_brokers(lake, list(topics.values()), load, random.Random(seed))
            finally:
                stopped.set()
            load.result()
            for connector in connectors:
                connector.wait_until_written()
        print(f"seed {seed}, {kills} kills")
        for workload in workloads.values():
            print(f"{workload.table}: {len(workload.keys)} rows after {'; '.join(workload.history)}")
        yield Run(lake, workloads, topics)


def exported(run, converter, table):
    topic = run.topics[converter, table]

    def has_ended(status):
        return status.get("state") == "paused" or (status.get("state"), status.get("lag")) == ("running", 0)

    status = poll("the export catches up", topic.status, has_ended)
    assert status["state"] == "running", status
    return topic, status


def by_key(rows, types, parse):
    """Only the database's current columns count: earlier rows keep the values of a dropped one."""

    def cell(kind, value):
        value = value if value is None else parse(kind, value)
        return "NaN" if isinstance(value, float) and math.isnan(value) else value

    keyed = {row["id"]: {name: cell(kind, row[name]) for name, kind in types.items()} for row in rows}
    assert len(keyed) == len(rows), "some keys have several rows"
    return keyed


def assert_equals_database(rows, workload, parse):
    actual, expected = (by_key(each, workload.types(), parse) for each in (rows, workload.rows()))
    assert expected
    missing, extra = sorted(expected.keys() - actual.keys()), sorted(actual.keys() - expected.keys())
    assert (missing, extra) == ([], []), "missing and extra keys"
    differences = [
        f"id {key}, {name}: {actual[key][name]!r:.80}, but PostgreSQL has {value!r:.80}"
        for key, row in expected.items()
        for name, value in row.items()
        if actual[key][name] != value
    ]
    assert not differences, f"{len(differences)} values differ:\n" + "\n".join(differences[:20])


@pytest.mark.parametrize("reader", [PyIceberg, DuckDb, ClickHouse, Polars])
def test_table_equals_the_database(run, converter, table, reader):
    def parse(kind, value):
        if reader is ClickHouse and value == []:  # it has no null arrays
            return None
        return kind.parse(value) if kind.iceberg == "string" else value

    topic, _ = exported(run, converter, table)
    assert_equals_database(reader(run.lake.access()).rows("topics", topic.name, "true"), run.workloads[table], parse)


def test_counts_equal_the_database(run, converter, table):
    """These come from the metadata."""
    topic, status = exported(run, converter, table)
    counts = {reader.__name__: reader(run.lake.access()).count("topics", topic.name) for reader in (DuckDb, ClickHouse, Polars)}
    assert counts | {"status": status["rows"]} == dict.fromkeys([*counts, "status"], len(run.workloads[table].rows()))


def test_columns_have_the_documented_types(run, converter, table):
    topic, _ = exported(run, converter, table)
    fields = {field.name: str(field.field_type) for field in topic.table().schema().fields}
    actual = {name: kind for name, kind in fields.items() if not name.startswith(("kafka_", "spare_"))}
    assert actual == {name: kind.iceberg for name, kind in run.workloads[table].types().items()}


def test_status_warns_only_of_dropped_columns(run, converter, table):
    topic, status = exported(run, converter, table)
    assert (status["error_rows"], status["gap_offsets"]) == (0, 0)
    warnings = [warning["message"] for warning in status["warnings"]]
    assert any("column spare_1" in warning for warning in warnings)
    others = [warning for warning in warnings if "has dropped or renamed the column spare_" not in warning]
    # Connect's producer is not idempotent. In a batch that it repeats, a placeholder may follow the deletion of its row.
    values = [message.value() for message in topic.messages() if message.value()]
    has_duplicates = len(set(values)) < len(values)
    assert not [warning for warning in others if not (has_duplicates and "large value" in warning)]


@pytest.mark.optional
def test_sql_equals_the_database(run, converter, table):
    def sql(statement):
        response = run.lake.call("POST", "/api/v1/sql", json={"sql": statement})
        assert response.ok, response.text
        result = json.loads(response.content, parse_float=Decimal)
        print(*result.get("warnings", []), sep="\n")
        return result.get("rows")

    name, workload = f"{converter}_{table}", run.workloads[table]
    sql(f"CREATE TABLE {name} WITH (format = 'debezium', topic = '{run.topics[converter, table].name}')")
    assert_equals_database(sql(f"SELECT {', '.join(workload.types())} FROM {name}"), workload, lambda kind, value: kind.parse(value))
    assert sql(f"SELECT count(*) AS total FROM {name}") == [{"total": len(workload.rows())}]
