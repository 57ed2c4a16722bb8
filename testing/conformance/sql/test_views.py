"""Materialized views. The measure is the same query over the whole topic, which shares no code for windows or groups with them."""

import collections, json, random, time

import pytest
from confluent_kafka import Producer
from harness import Refused, eventually

BEGIN_MS = 1_700_000_000_000
MEASURES = ("count(*) AS n, sum(v) AS total, avg(v) AS mean, min(k) AS least, count(DISTINCT v) AS kinds, median(v) AS middle, "
            "sum(coalesce(v, 1)) FILTER (WHERE v > 4) AS high, last_value(id ORDER BY id) AS newest")
WINDOWED = {name: f"SELECT window_start, window_end, k, {MEASURES} FROM {table} WHERE id >= 0 GROUP BY window_start, window_end, k HAVING count(*) % 4 > 0"
            for name, table in [("tumble", "TUMBLE(e, ms, INTERVAL '3 seconds')"), ("hop", "HOP(e, ms, INTERVAL '2 seconds', INTERVAL '5 seconds')"),
                                ("session", "SESSION(e, ms, INTERVAL '200 milliseconds')")]}
VIEWS = {f"{name}_{emit}": (emit, query) for name, query in WINDOWED.items() for emit in ["final", "changes"]} | {
    "joined": ("changes", "SELECT name, count(*) AS n FROM e LEFT JOIN names USING (k) GROUP BY name"),
    "rounded": ("changes", "SELECT round((v - 4) / 9.0) AS zero, count(*) AS n FROM e GROUP BY 1"),
    "counted": ("changes", "SELECT count(*) AS n FROM e"),
    "filtered": ("final", "SELECT id, upper(k) AS k FROM e WHERE _partition = 1 AND k IN (SELECT k FROM names)")}


def create(broker, views):
    broker.sql("CREATE TABLE e (id BIGINT, k TEXT, v BIGINT, ms BIGINT) WITH (format = 'json', partitions = 2)")
    broker.sql("CREATE TABLE names (k TEXT, name TEXT) AS VALUES ('a', 'Amalia'), ('b', 'Barnabas')")
    for name in views:
        emit, query = VIEWS[name]
        broker.sql(f"CREATE MATERIALIZED VIEW {name} WITH (topic = 'of_{name}', emit = '{emit}', watermark_delay = '3 seconds', idle_timeout = '1 hour') AS {query}")


def feed(broker, step):
    """Two seconds of records, out of order by up to two more."""
    chance = random.Random(step)
    for partition in (0, 1):
        ids = range(step * 100 + partition, step * 100 + 100, 2)
        broker.produce("e", [{"id": id, "k": chance.choice([*"abcdef", None]), "v": chance.choice([*range(9), None]),
                              "ms": BEGIN_MS + id * 20 - chance.randrange(2000)} for id in ids], "-p", str(partition))


def check(broker, views):
    for partition in "01":
        broker.produce("e", [{"id": -1, "ms": BEGIN_MS + 10**8}], "-p", partition)
    broker.settle(*views)
    bag = lambda rows: collections.Counter(json.dumps(row) for row in rows)
    for name in views:
        emit, query = VIEWS[name]
        expected = bag(broker.objects(query))
        assert expected and broker.view(name)["late"] == 0
        eventually(lambda: bag(broker.objects(f"SELECT * FROM {name}")), expected)

        def in_topic():
            records = broker.records(f"of_{name}")
            last = {record["key"]: record for record in records}.values() if emit == "changes" else records
            return bag(json.loads(record["value"]) for record in last if record["value"])

        eventually(in_topic, expected)


def test_views_equal_their_queries_after_kills(broker):
    create(broker, VIEWS)
    chance = random.Random(2)
    for step in range(0, 16, 2):
        feed(broker, step)
        broker.settle(chance.choice(list(VIEWS)))
        feed(broker, step + 1)
        time.sleep(chance.uniform(0, 0.6))
        broker.restart()
    check(broker, VIEWS)
    assert broker.view("session_changes")["state_rows"] == 0


def test_views_move_to_another_broker(s3, start):
    views = ["tumble_final", "session_changes"]
    first = start("store=s3://klamm/cluster", "klamm.put.interval.ms=5", environment=s3)
    create(first, views)
    second = start("store=s3://klamm/cluster", "klamm.put.interval.ms=5", environment=s3)
    for step in range(4):
        second.settle(*views)
        feed(second, step)
    first.kill()
    feed(second, 4)
    check(second, views)


def test_late_records_and_idle_partitions(broker):
    broker.sql("CREATE TABLE e (at TEXT) WITH (format = 'json', partitions = 2)")
    broker.sql("CREATE MATERIALIZED VIEW v WITH (emit = 'final', idle_timeout = '1 second', dead_letter_topic = 'dead') "
               "AS SELECT window_end, count(*) FROM TUMBLE(e, at, INTERVAL '1 minute') GROUP BY window_end")
    at = lambda *times: broker.produce("e", [{"at": f"2020-01-01T00:{time}Z"} for time in times], "-p", "0")
    at("00:10", "01:04")
    eventually(lambda: broker.view("v")["watermark"], "2020-01-01T00:00:59Z")
    assert broker.records("v") == []
    at("00:20", "01:05")
    eventually(lambda: broker.objects("SELECT * FROM v"), [{"window_end": "2020-01-01T00:01:00Z", "count": 2}])
    at("00:30", "never")
    eventually(lambda: broker.sql("SELECT _headers['klamm.reason'], _headers['klamm.source'] FROM dead"), [("late", "e[0]@4"), ("no time", "e[0]@5")])
    broker.settle("v")
    assert [broker.view("v")[name] for name in ["read", "written", "late", "state_rows"]] == [6, 1, 2, 1]


def test_pause_failure_and_drop(broker):
    broker.produce("e", [{"n": 6}])
    broker.sql("CREATE TABLE divisor AS SELECT 0 AS d")
    broker.sql("CREATE MATERIALIZED VIEW v AS SELECT sum(n / d) AS total FROM e, divisor")
    eventually(lambda: "zero" in (broker.view("v")["error"] or ""))
    broker.sql("UPDATE divisor SET d = 2")
    eventually(lambda: broker.sql("SELECT * FROM v"), [(3,)])
    broker.sql("PAUSE v")
    broker.klamm("topic", "alter", "e", "-p", "2")
    broker.produce("e", [{"n": 2}], "-p", "0")
    broker.produce("e", [{"n": 2}], "-p", "1")
    time.sleep(1)
    broker.restart()
    time.sleep(1)
    eventually(lambda: [broker.view("v")[name] for name in ["state", "lag", "error"]], ["paused", 2, None])
    broker.sql("RESUME v")
    eventually(lambda: broker.sql("SELECT * FROM v"), [(5,)])
    broker.sql("PAUSE v")
    broker.klamm("topic", "delete", "e")
    broker.produce("e", [{"n": 2}] * 5)
    broker.sql("RESUME v")
    eventually(lambda: "created again" in (broker.view("v")["error"] or ""))
    broker.sql("DROP MATERIALIZED VIEW v")
    assert broker.sql("SHOW QUERIES") == broker.sql("SHOW GROUPS") == [] and "__sql" not in broker.klamm("topic", "list", "--all")
    with pytest.raises(Refused, match="--server"):
        broker.klamm("sql", "-c", "CREATE MATERIALIZED VIEW w AS SELECT * FROM e")


def test_state_survives_compaction(start):
    broker = start("klamm.journal.file.bytes=1MiB", "log.cleaner.backoff.ms=100")
    broker.sql("CREATE TABLE e (k TEXT) WITH (format = 'json')")
    broker.sql("CREATE MATERIALIZED VIEW v AS SELECT k, count(*) AS n FROM e GROUP BY k")
    add = lambda: broker.sql("INSERT INTO e SELECT lpad(value::text, 500) FROM range(500)")
    for _ in range(10):
        add()
        broker.settle("v")
    [(state, *_)] = broker.sql("SHOW GROUPS")
    eventually(lambda: broker.sql(f'SELECT count(*) < 4000 FROM "{state}"'), [(True,)])
    broker.restart()
    add()
    eventually(lambda: broker.sql("SELECT n, count(*) FROM v GROUP BY n"), [(11, 500)])


def test_a_partition_behind_an_open_transaction_is_not_idle(broker):
    broker.sql("CREATE TABLE e (ms BIGINT) WITH (format = 'json', partitions = 2)")
    producer = Producer({"bootstrap.servers": broker.address, "transactional.id": "p"})
    producer.init_transactions(30)
    producer.begin_transaction()
    producer.produce("e", '{"ms": 1}', partition=0)
    producer.flush()
    broker.produce("e", [{"ms": 2}, {"ms": 100_000}], "-p", "1")
    broker.sql("CREATE MATERIALIZED VIEW v WITH (emit = 'final', idle_timeout = '1 second') AS SELECT count(*) FROM TUMBLE(e, ms, INTERVAL '1 second') GROUP BY window_end")
    broker.settle("v")
    time.sleep(2.5)
    producer.commit_transaction()
    eventually(lambda: broker.sql("SELECT * FROM v"), [(2,)])


def test_a_backlog_waits_for_a_silent_partition_within_its_memory(start):
    broker = start("sql.memory.bytes=32MiB")
    broker.sql("CREATE TABLE e (ms BIGINT, k TEXT) WITH (format = 'json', partitions = 2)")
    broker.sql("INSERT INTO e (ms, k, _partition) SELECT value * 1000, repeat('k', 1000), 0 FROM range(40000)")
    broker.sql("CREATE MATERIALIZED VIEW v WITH (emit = 'final', idle_timeout = '1 hour', commit_interval = '0 seconds') "
               "AS SELECT count(*) FROM TUMBLE(e, ms, INTERVAL '1 second') GROUP BY k, window_end")
    eventually(lambda: broker.view("v")["state_bytes"] > 8 << 20)
    time.sleep(2)
    assert broker.view("v")["state_bytes"] < 12 << 20
    broker.produce("e", [{"ms": 10**9}], "-p", "1")
    broker.settle("v")
    assert broker.view("v")["late"] == 0


def test_a_view_writes_only_to_a_topic_of_results(broker):
    broker.produce("clicks", [{"n": 1}])
    broker.produce("orders", [{"id": 7}])
    with pytest.raises(Refused, match="records that are not a view's"):
        broker.sql("CREATE MATERIALIZED VIEW orders AS SELECT n FROM clicks")
    assert len(broker.records("orders")) == 1
    for copies in [1, 2]:
        broker.sql("CREATE MATERIALIZED VIEW copied AS SELECT n FROM clicks")
        eventually(lambda: len(broker.records("copied")), copies)
        broker.sql("DROP MATERIALIZED VIEW copied")
