"""Views over current rows: compacted topics and Debezium's events. The measure is DuckDB, over the rows that are current."""

import collections
import json
import random

import duckdb
import pytest
from harness import Refused, eventually
from test_debezium import UNAVAILABLE, Changes, event

QUERIES = {
    "open": "SELECT id, n FROM {} WHERE state = 'open'",
    "named": "SELECT id, name FROM {} JOIN names USING (state)",
    "states": "SELECT state, count(*) AS c, max(n) AS high, count(DISTINCT n) AS kinds FROM {} GROUP BY state HAVING count(*) <> 2",
    "total": "SELECT count(*) AS c, sum(n) AS total, min(n) AS low, avg(n) AS mean FROM {} WHERE state <> 'closed'",
}
NAMES = "VALUES ('open', 'a'), ('open', 'b'), ('held', 'c')"


def warnings(broker, sql):
    return " ".join(json.load(broker.post(sql)).get("warnings", []))


def latest_values(broker, topic):
    latest = {record["key"]: record["value"] for record in broker.records(topic)}
    return collections.Counter(tuple(json.loads(value).values()) for value in latest.values() if value)


@pytest.mark.parametrize("source", ["compacted", "debezium"])
def test_views_follow_current_rows_after_kills(broker, source):
    broker.klamm("topic", "create", "t", "-p", "2")
    broker.sql(f"CREATE TABLE t (id INT, state TEXT, n INT) WITH (format = '{'json' if source == 'compacted' else source}')")
    broker.sql(f"CREATE TABLE names (state TEXT, name TEXT) AS {NAMES}")
    for name, query in QUERIES.items():
        broker.sql(f"CREATE MATERIALIZED VIEW v_{name} WITH (topic = 'of_{name}', upsert = true) AS {query.format('t')}")
    chance, rows = random.Random(1), {}

    def change(id, row):
        rows[id] = row
        if source == "debezium":
            return event("u" if row else chance.choice(["d", None]), id, row, partition=id % 2)
        return {"key": str(id), "value": row and json.dumps({"id": id} | row), "partition": id % 2}

    def feed():
        states = chance.choices(["open", "held", "closed", None], k=20)
        broker.produce(
            "t", [change(chance.randrange(12), state and {"state": state, "n": chance.randrange(5)}) for state in states], "--json"
        )

    def check():
        judge = duckdb.connect()
        judge.execute(f"CREATE TABLE t (id INT, state TEXT, n INT); CREATE TABLE names AS FROM ({NAMES}) v(state, name)")
        for id, row in rows.items():
            if row:
                judge.execute("INSERT INTO t VALUES (?, ?, ?)", [id, *row.values()])
        for name, query in QUERIES.items():
            expected = collections.Counter(judge.sql(query.format("t")).fetchall())
            eventually(lambda name=name: collections.Counter(broker.sql(f"SELECT * FROM v_{name}")), expected)
            if name != "named":
                eventually(lambda name=name: latest_values(broker, f"of_{name}"), expected)

    for _ in range(2):
        feed()
        check()
        feed()
        broker.restart()
    check()
    broker.produce("t", [change(id, None) for id in range(12)], "--json")
    check()
    broker.settle(*(f"v_{name}" for name in QUERIES))
    assert [(view["state_rows"], view["undecoded"]) for view in broker.objects("SHOW QUERIES")] == [(0, 0)] * len(QUERIES)


def test_a_compacted_topic_is_a_table_by_default(shared_broker):
    broker = shared_broker
    broker.sql("CREATE TABLE tickets (state TEXT) WITH (format = 'json', partitions = 1)")
    create = "CREATE MATERIALIZED VIEW {} AS SELECT _key, state FROM tickets WHERE _key <> 'secret' AND {}"
    assert "upsert = true" in warnings(broker, create.format("events", "state = 'open'"))
    broker.klamm("topic", "alter", "tickets", "-c", "cleanup.policy=compact")
    assert warnings(broker, create.format("todo", "_value LIKE '%open%'")) == ""
    assert "upsert = true" in warnings(broker, create.format("living", "state = 'open' AND _value IS NOT NULL"))
    changes = [("1", "open"), ("2", "open"), ("secret", "closed"), ("1", "closed"), ("2", None), ("3", "open")]
    broker.produce("tickets", [{"key": key, "value": state and json.dumps({"state": state})} for key, state in changes], "--json")
    for view, expected in [("todo", "1 2 -1 -2 3"), ("events", "1 2 -2 3"), ("living", "1 2 3")]:
        eventually(lambda view=view: " ".join(("" if one["value"] else "-") + one["key"] for one in broker.records(view)), expected)
    eventually(lambda: broker.sql("SELECT * FROM todo"), [("3", "open")])
    for rest, error in [
        ("(upsert = true) AS SELECT state AS _key FROM tickets", "source's _key"),
        ("(upsert = true) AS SELECT count(*) FROM tickets WINDOW TUMBLING (INTERVAL 1 MINUTE)", "no window"),
        ("(upsert = true, emit = 'final') AS SELECT state FROM tickets", "never final"),
        ("(upsert = 'yes') AS SELECT state FROM tickets", "expected true or false"),
    ]:
        with pytest.raises(Refused, match=error):
            broker.sql(f"CREATE MATERIALIZED VIEW refused WITH {rest}")


def test_source_keys_that_share_a_result_key_keep_their_rows(shared_broker):
    broker = shared_broker
    broker.klamm("topic", "create", "lines", "-p", "1", "-c", "cleanup.policy=compact")
    broker.sql("CREATE TABLE lines (n INT) WITH (format = 'json')")
    query = "SELECT split_part(_key, '-', 1) AS _key, n FROM lines WHERE n > 0"
    assert "upsert = true" in warnings(broker, f"CREATE MATERIALIZED VIEW all_lines AS {query}")
    broker.sql(f"CREATE MATERIALIZED VIEW current_lines WITH (upsert = true) AS {query}")
    changes = [("a-1", 1), ("a-2", 2), ("a-1", 3), ("a-3", 0)]
    broker.produce("lines", [{"key": key, "value": json.dumps({"n": n})} for key, n in changes], "--json")
    eventually(lambda: broker.sql("SELECT n FROM all_lines ORDER BY n"), [(1,), (2,), (3,)])
    eventually(lambda: broker.sql("SELECT n FROM current_lines ORDER BY n"), [(2,), (3,)])


def test_an_aggregate_of_no_rows_has_a_row(broker):
    broker.sql("CREATE TABLE calls (ms INT) WITH (format = 'json')")
    measures = "count(*) AS n, count(DISTINCT ms) AS kinds, sum(ms) AS total, median(ms) AS middle, array_agg(ms) AS each"
    broker.sql(f"CREATE MATERIALIZED VIEW slow AS SELECT {measures} FROM calls WHERE ms > 5")
    broker.sql("CREATE MATERIALIZED VIEW silent AS SELECT 'alarm' AS a FROM calls HAVING count(*) = 0")
    eventually(lambda: broker.sql("SELECT * FROM slow"), [(0, 0, None, None, None)])
    eventually(lambda: broker.sql("SELECT * FROM silent"), [("alarm",)])
    broker.restart()
    broker.produce("calls", [{"ms": 7}])
    eventually(lambda: broker.sql("SELECT * FROM slow"), [(1, 1, 7, 7, [7])])
    eventually(lambda: broker.sql("SELECT * FROM silent"), [])
    assert [record["value"] for record in broker.records("silent")] == ['{"a":"alarm"}', None]


def test_a_view_of_change_events_equals_their_table(shared_broker):
    broker, text = shared_broker, {"v": "string"}
    moved = [event("c", 3, {"v": "new"}, text, lsn=3), event("c", 3, {"v": "old"}, text, partition=1, lsn=2)]
    table = Changes(broker, "docs", [event("r", 1, {"v": "long"}, text, lsn=1), *moved])
    broker.sql("CREATE MATERIALIZED VIEW copy WITH (dead_letter_topic = 'rejects') AS SELECT * FROM docs")
    for events in [
        [event("u", 1, {"v": UNAVAILABLE}, text, lsn=4), event("c", None, {"id": 4, "v": "keyless"}, text, partition=1, lsn=5)],
        [event("t", None, lsn=6), event("c", 5, {"v": "later"}, text, partition=1, lsn=7)],
    ]:
        table.add(*events)
        eventually(lambda: broker.sql("SELECT * FROM copy ORDER BY id"), table.rows())
    assert latest_values(broker, "copy") == {(5, "later"): 1} and broker.view("copy")["undecoded"] == 0
    table.add(event("d", None), event("c", 6, {"v": "a", "more": 1}, text | {"more": "int32"}, lsn=8))
    eventually(lambda: [broker.view("copy")[name] for name in ["read", "undecoded"]], [9, 2])
    eventually(lambda: ['"op"' in record["value"] for record in broker.records("rejects")], [True, True])
    broker.sql("CREATE TABLE reads (id INT) WITH (format = 'json')")
    broker.produce("reads", [{"id": 5}])
    assert "as a table" in warnings(broker, "CREATE MATERIALIZED VIEW seen AS SELECT v FROM reads JOIN docs USING (id)")
    eventually(lambda: broker.sql("SELECT * FROM seen"), [("later",)])
