"""Random queries about time zones and decimals, whose results must equal DuckDB's.

KLAMM_SEEDS=A..B chooses other seeds.
"""

import json
import math
import os
import random
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from zoneinfo import ZoneInfo

import duckdb
import psycopg
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from harness import eventually

SEEDS = range(*map(int, os.environ.get("KLAMM_SEEDS", "0..2").split("..")))
# Sao Paulo skipped midnight, Havana repeats it, Lord Howe changes by half an hour, and Apia skipped 30 December 2011.
ZONES = [("Europe/Berlin", 2025), ("America/Sao_Paulo", 2017), ("America/New_York", 2024), ("Australia/Lord_Howe", 2025),
         ("America/Havana", 2023), ("Asia/Kathmandu", 1985), ("Pacific/Apia", 2011), ("Europe/London", 2150)]
COLUMNS = "(id BIGINT, t TIMESTAMPTZ, wall TIMESTAMP, zone TEXT, a DECIMAL(10, 2), b DECIMAL(9, 4), n INT)"
STEPS = ["30 minutes", "1 hour", "2 hours", "6 hours", "1 day"]
EPOCH = "TIMESTAMP '1970-01-01'"


def clock_changes(zone, year):
    hours = [datetime(year, 1, 2, tzinfo=UTC) + timedelta(hours=hour) for hour in range(366 * 24)]
    offsets = [hour.astimezone(ZoneInfo(zone)).utcoffset() for hour in hours]
    return [hour for hour, before, after in zip(hours[1:], offsets, offsets[1:], strict=False) if before != after]


def random_rows(chance, zone, year):
    """Most times are within hours of a change of the clock, and many lie on the bound of a window."""
    def near(change):
        quarters = chance.choice([8, 8, 150])
        return change + timedelta(minutes=15 * chance.randint(-quarters, quarters), milliseconds=chance.choice([0, 0, -1, 12_345]))

    changes = clock_changes(zone, year)
    times = sorted(near(chance.choice(changes)) for _ in range(60))
    walls = [near(chance.choice(changes).astimezone(ZoneInfo(zone)).replace(tzinfo=None)) for _ in times]
    return [{"id": id, "t": t.isoformat(), "wall": wall.isoformat() if id % 20 else None, "zone": chance.choice(ZONES)[0],
             "a": chance.randint(-(10 ** chance.randint(1, 9)), 10**5) / 100, "b": chance.randint(1, 10 ** chance.randint(1, 8)) / 10**4,
             "n": chance.randint(1, 7)} for id, (t, wall) in enumerate(zip(times, walls, strict=True))]


class Expressions:
    def __init__(self, chance, zone, rows):
        self.pick, self.zone, self.rows = chance.choice, zone, rows

    def time(self, is_instant, depth=2):
        kind, column = ("TIMESTAMPTZ", "t") if is_instant else ("TIMESTAMP", "wall")
        if depth == 0:
            return self.pick([column, column, column, f"{kind} '{self.pick(self.rows[1:20])[column]}'"])
        same, other = self.time(is_instant, depth - 1), self.time(not is_instant, depth - 1)
        zone = self.pick([f"'{self.zone}'"] * 4 + [f"'{self.zone.lower()}'", "'UTC'", "zone"])
        return self.pick([f"({other} AT TIME ZONE {zone})"] * 4 + [
            f"timezone({zone}, {other})",
            f"{other}::{kind}",
            f"date_trunc('{self.pick(['hour', 'day', 'week', 'month', 'year'])}', {same})",
            f"({same} {self.pick('+-')} INTERVAL '{self.pick([*STEPS, '24 hours', '1 month'])}')",
            f"coalesce({same}, {column})",
            f"({other}::date::timestamp AT TIME ZONE {zone})" if is_instant
            else f"date_bin(INTERVAL '{self.pick(STEPS)}', {same}, {EPOCH})",
        ])

    def of_times(self):
        time, local, other = self.time(self.pick([True, False])), self.time(False), self.time(self.pick([True, False]), 1)
        field = self.pick(["year", "month", "day", "hour", "minute", "dow", "doy", "week", "epoch"])
        return self.pick([time, time, f"{time}::date", f"{local}::time", f"extract({field} FROM {time})", f"({time} - {other})",
                          f"replace(substr({time}::text, 1, 19), 'T', ' ')", f"{time} {self.pick(['<', '=', '>='])} {other}",
                          f"{local} < '{self.rows[1]['wall']}'", f"{local}::date = {other}::date",
                          f"{time} BETWEEN {other} AND {other} + INTERVAL '1 day'"])

    def quotient(self):
        return f"({self.pick(['a', 'b', 'n', '(a * n)', '(a + b)'])} / {self.pick(['b', '(b * n)', '(b + 30000)'])})"

    def of_decimals(self):
        one, two = self.quotient(), self.quotient()
        return self.pick([one, "a / n", f"{one} * {two} * {one} * {two}", f"{one} * 1000000", f"{one} / nullif({two}, 0)", f"{one} * b",
                          f"coalesce({one}, a)", f"CASE WHEN n > 3 THEN a ELSE {one} END", "a % b", "a % 0.3", f"{one} > 0.123",
                          f"sum({one}) OVER (PARTITION BY n)", "avg(a) OVER (ORDER BY id ROWS 2 PRECEDING)"])


@dataclass(eq=False)
class Near:
    """A double that equals the numbers that differ from it only by roundings. DuckDB's quotients are doubles, and ours decimals."""

    value: float

    def __eq__(self, other):
        return isinstance(other, float | Decimal) and math.isclose(self.value, other, rel_tol=1e-11)

    __hash__ = None


class Judge:
    """Loads the same rows into a topic and into DuckDB, and collects the queries whose results differ."""

    def __init__(self, broker, seed):
        self.connection, self.chance, self.table, self.differences = broker.connect(), random.Random(seed), f"rows{seed}", []
        self.zone, year = ZONES[seed % len(ZONES)]
        self.rows = random_rows(self.chance, self.zone, year)
        self.expressions = Expressions(self.chance, self.zone, self.rows)
        broker.sql(f"CREATE TABLE {self.table} {COLUMNS} WITH (format = 'json', partitions = 1)")
        self.duck = duckdb.connect()
        self.duck.execute(f"SET TimeZone = 'UTC'; CREATE TABLE {self.table} {COLUMNS}")
        self.duck.register("given", pa.Table.from_pylist(self.rows))
        self.duck.execute(f"INSERT INTO {self.table} FROM given; CREATE MACRO date_bin(step, x, origin) AS time_bucket(step, x, origin)")

    def expected(self, sql):
        def plain(value):
            if isinstance(value, pa.MonthDayNano):
                return timedelta(days=value.days, microseconds=value.nanoseconds // 1000)
            return Near(value) if isinstance(value, float) else value

        return [tuple(map(plain, row.values())) for row in self.duck.sql(sql).to_arrow_table().to_pylist()]

    def found(self, sql):
        try:
            return self.connection.execute(sql).fetchall()
        except psycopg.Error as error:
            return [str(error)]

    def compare(self, sql, duckdb_sql=None):
        found, expected = self.found(sql), self.expected(duckdb_sql or sql)
        if found != expected:
            first = next((pair for pair in zip(found, expected, strict=False) if pair[0] != pair[1]), (len(found), len(expected)))
            self.differences.append(f"{sql}\n    Klamm:  {first[0]}\n    DuckDB: {first[1]}")

    def windows(self):
        """Returns a query for each kind of window, with its equivalent for DuckDB."""
        local, step = f"(t AT TIME ZONE '{self.zone}')", f"INTERVAL '{self.chance.choice(STEPS)}'"
        bucket = f"time_bucket({step}, {local}, {EPOCH})"
        bounds = {
            f"TUMBLE({self.table}, {local}, {step})": f"SELECT *, {bucket} AS s, s + {step} AS e FROM {self.table}",
            f"HOP({self.table}, {local}, {step}, INTERVAL '1 day')":
                f"SELECT *, {bucket} - range::int * {step} AS s, s + INTERVAL '1 day' AS e FROM {self.table}, range(48) WHERE e > {local}",
            f"SESSION({self.table}, {local}, INTERVAL '20 minutes')":
                f"WITH opens AS (SELECT *, coalesce(t >= lag(t) OVER (ORDER BY t) + INTERVAL '20 minutes', true) AS o FROM {self.table}), "
                "numbered AS (SELECT *, sum(o::int) OVER (ORDER BY t) AS number FROM opens) "
                "SELECT *, min(t) OVER w AS s, max(t) OVER w + INTERVAL '20 minutes' AS e FROM numbered WINDOW w AS (PARTITION BY number)",
        }
        measures = "sum(id)::bigint AS ids, avg(a) AS mean, sum(a) / sum(b) AS share"
        return [(f"SELECT window_start, window_end, {measures} FROM {call} GROUP BY 1, 2",
                 f"SELECT s, e, {measures} FROM ({rows}) GROUP BY 1, 2") for call, rows in bounds.items()]

    def check(self):
        self.connection.close()
        if self.differences:
            pytest.fail(f"{len(self.differences)} queries differ:\n" + "\n".join(self.differences), pytrace=False)


@pytest.mark.parametrize("seed", SEEDS)
def test_queries(shared_broker, seed):
    judge = Judge(shared_broker, seed)
    shared_broker.produce(judge.table, judge.rows)
    for expression in [judge.expressions.of_times() for _ in range(25)] + [judge.expressions.of_decimals() for _ in range(8)]:
        judge.compare(f"SELECT id, {expression} FROM {judge.table} ORDER BY id")
    for sql, duckdb_sql in judge.windows():
        judge.compare(f"{sql} ORDER BY 1", f"{duckdb_sql} ORDER BY 1")
    judge.check()


@pytest.mark.parametrize("seed", SEEDS)
def test_stored_results(broker, seed):
    """Tables, files and views keep the values of their queries. The views see the records arrive in order, so none is late."""
    judge = Judge(broker, seed)
    times = ", ".join(f"{judge.expressions.time(number % 2 == 0)} AS c{number}" for number in range(4))
    plain = f"SELECT id, {times}, round({judge.expressions.quotient()}, 9) AS q FROM {judge.table}"
    daily = f"SELECT date_trunc('day', t AT TIME ZONE '{judge.zone}') AS d, avg(b) AS mean FROM {judge.table} GROUP BY 1"
    views = {f"v{number}": queries for number, queries in enumerate([(plain, plain), (daily, daily), *judge.windows()])}
    for name, (sql, _) in views.items():
        broker.sql(f"CREATE MATERIALIZED VIEW {name} WITH (watermark_delay = '0 seconds', idle_timeout = '1 hour') AS {sql}")
    for start in range(0, len(judge.rows), 15):
        broker.produce(judge.table, judge.rows[start:start + 15])
        for name in views:
            eventually(lambda name=name: [(status := broker.view(name))["read"], status["error"], status["late"]], [start + 15, None, 0])
    for name, (_, duckdb_sql) in views.items():
        eventually(lambda name=name: judge.found(f"SELECT * FROM {name} ORDER BY 1"), judge.expected(f"{duckdb_sql} ORDER BY 1"))
    broker.sql(f"CREATE TABLE kept AS {plain}")
    broker.sql(f"COPY ({plain}) TO 'files/kept.parquet'")
    for source in ["kept", "'files/kept.parquet'"]:
        judge.compare(f"SELECT * FROM {source} ORDER BY 1", f"{plain} ORDER BY 1")
    judge.check()


def test_parquet_column_with_a_zone(broker):
    file = broker.folder / "files/labeled.parquet"
    file.parent.mkdir(exist_ok=True)
    pq.write_table(pa.table({"t": pa.array([datetime(2026, 3, 28, 23, 30, tzinfo=UTC)], pa.timestamp("us", "Europe/Berlin"))}), file)
    days = "t::date AS utc, (t AT TIME ZONE 'Europe/Berlin')::date AS berlin"
    assert broker.sql(f"SELECT {days} FROM 'files/labeled.parquet' WHERE t = '2026-03-28 23:30:00'") == [("2026-03-28", "2026-03-29")]


def test_view_of_an_earlier_release_keeps_its_rules(broker):
    broker.sql("CREATE TABLE sales (t TIMESTAMPTZ, a DECIMAL(10, 2)) WITH (format = 'json', partitions = 1)")
    # This view has the table that an earlier release would have created for the query below.
    broker.sql("CREATE MATERIALIZED VIEW old AS SELECT t AS d, a::decimal(14, 6) AS mean FROM sales GROUP BY 1, 2")
    broker.kill()
    entry = next(broker.folder.rglob("_catalog/old.json"))
    query = "SELECT date_trunc('day', t AT TIME ZONE 'Europe/Berlin') AS d, avg(a) AS mean FROM sales GROUP BY 1"
    entry.write_text(json.dumps({key: value for key, value in json.loads(entry.read_text()).items() if key != "has_standard_rules"}
                                | {"query": query}))
    broker.start()
    broker.produce("sales", [{"t": "2026-03-28T23:30:00Z", "a": a} for a in (0, 1, 1)])
    expected = [(datetime(2026, 3, 28, 23, tzinfo=UTC), Decimal("0.666666"))]
    with broker.connect() as connection:
        eventually(lambda: connection.execute("SELECT * FROM old").fetchall(), expected)
    assert "despite AT TIME ZONE" in json.load(broker.post("SELECT * FROM old"))["warnings"][0]
