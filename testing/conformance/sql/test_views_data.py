"""Materialized views over records that are not as expected: other types, no JSON, tombstones, and disordered times."""

import json
import struct
import time
import urllib.request

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from harness import eventually

BEGIN_MS = 1_700_000_000_000


@pytest.fixture(scope="module")
def broker(start_shared):
    return start_shared("sql.memory.bytes=32MiB")


def create(broker, name, query, options="emit = 'changes'"):
    broker.sql(f"CREATE MATERIALIZED VIEW {name} WITH ({options}) AS {query}")


def warnings(broker, query):
    return " ".join(json.load(broker.post(query)).get("warnings", []))


def status(broker, name, *columns):
    view = broker.view(name)
    return [view[column] for column in columns]


def test_a_column_widens_or_its_view_stops(broker):
    def record(value, note=None):
        return {"user_id": "u", "value": value, "note": note, "ms": BEGIN_MS}

    broker.produce("drift", [record(1)])
    widening = {
        "mean": "SELECT user_id, count(*), count(note), AVG(value), sum(value + 1), min(value) "
        "FROM TUMBLE(drift, ms, INTERVAL '1 minute') "
        "WHERE value > 0 GROUP BY user_id, window_start",
        "passed": "SELECT value FROM drift",
        "shares": "SELECT round(avg(value), 1), sum(value * 1.5), sum(value) / 4.0, avg(value * 0.5) FROM drift",
    }
    stopping = {
        "halves": ("SELECT avg(value / 2) FROM drift", "other results"),
        "large": ("SELECT value + 9007199254740992 FROM drift", "doubles don't hold"),
    }
    for name, query in (widening | {name: query for name, (query, _) in stopping.items()}).items():
        create(broker, name, query)
    eventually(lambda: broker.sql("SELECT * FROM mean"), [("u", 1, 0, 1.0, 2, 1)])
    eventually(lambda: broker.sql("SELECT * FROM shares"), [(1, 1.5, 0.25, 0.5)])
    broker.produce("drift", [record(99.5, 7)])
    eventually(lambda: broker.sql("SELECT * FROM shares"), [(50.3, 150.75, 25.125, 25.125)])
    eventually(lambda: broker.sql("SELECT * FROM mean"), [("u", 2, 1, 50.25, 102.5, 1.0)])
    assert warnings(broker, "SELECT * FROM mean") == ""
    for name, (_, why) in stopping.items():
        eventually(lambda name=name: status(broker, name, "state", "read", "lag"), ["failing", 1, 1])
        assert all(part in broker.view(name)["error"] for part in ["value", "99.5", "drift[0] offset 1", why, "create it again"])
        eventually(lambda name=name: broker.sql(f"SELECT count(*) FROM {name}"), [(1,)])
        assert f"the view {name} is failing" in warnings(broker, f"SELECT count(*) FROM {name}")
        broker.sql(f"DROP MATERIALIZED VIEW {name}")
    broker.restart()
    broker.produce("drift", [record(0.5), record("many")])
    for name in widening:
        eventually(lambda name=name: "drift[0] offset 3" in (broker.view(name)["error"] or ""))
    eventually(lambda: broker.sql("SELECT * FROM mean"), [("u", 3, 1, 101 / 3, 104.0, 0.5)])
    eventually(lambda: broker.sql("SELECT * FROM passed ORDER BY 1"), [(0.5,), (1.0,), (99.5,)])
    for name in widening:
        broker.sql(f"DROP MATERIALIZED VIEW {name}")


def test_what_is_not_decoded_is_counted(broker):
    broker.produce("torn", [{"n": 1}])
    create(broker, "whole", "SELECT * FROM torn", "dead_letter_topic = 'torn_letters'")
    broker.klamm("produce", "torn", input='{"n": 2\n{"n": 3, "extra": 1}\n')
    eventually(lambda: status(broker, "whole", "read", "undecoded", "late"), [3, 2, 0])
    assert broker.view("whole")["last_undecoded"] == "torn[0] offset 2: the view lacks the new field extra"
    letters = "SELECT _headers['klamm.reason'], _headers['klamm.source'], left(_headers['klamm.error'], 8) FROM torn_letters"
    eventually(lambda: broker.sql(letters), [("undecoded", "torn[0]@1", "not JSON"), ("undecoded", "torn[0]@2", "the view")])
    assert "not fully decoded" in warnings(broker, "SELECT n FROM whole")
    assert warnings(broker, "SELECT count(*) FROM information_schema.tables") == ""
    eventually(
        lambda: (
            'klamm_view_undecoded_records_total{view="whole"} 2\n'
            in urllib.request.urlopen(f"http://{broker.http}/metrics").read().decode()
        )
    )
    broker.sql("PAUSE whole")
    broker.produce("torn", [{"n": 4}] * 3)
    admin = AdminClient({"bootstrap.servers": broker.address})
    for deleted in admin.delete_records([TopicPartition("torn", 0, 5)]).values():
        deleted.result()
    broker.sql("RESUME whole")
    eventually(lambda: status(broker, "whole", "read", "undecoded"), [4, 4])


def test_cut_nanoseconds_give_a_warning(broker):
    broker.produce("fine", [{"t": "2023-11-14T22:13:20.123456789Z"}])
    views = {
        "cut": "SELECT max(t) AS t FROM fine",
        "uncut": "SELECT window_start, count(*) AS n FROM TUMBLE(fine, t, INTERVAL '1 minute') GROUP BY 1",
    }
    for name, query in views.items():
        create(broker, name, query)
        eventually(lambda name=name: broker.view(name)["read"], 1)
        assert ("cut times to microseconds" in warnings(broker, f"SELECT * FROM {name}")) == (name == "cut")
        broker.sql(f"DROP MATERIALIZED VIEW {name}")


def test_a_time_for_one_side_of_a_self_join_is_enough(broker):
    broker.sql("CREATE TABLE steps (a TIMESTAMP, b TIMESTAMP) WITH (format = 'json')")
    broker.produce("steps", [{"a": "2023-11-14T22:13:20Z"}, {"b": "2023-11-14T22:13:21Z"}, {}])
    create(broker, "paired", "SELECT x.a, y.b FROM steps x JOIN steps y ON y.b BETWEEN x.a AND x.a + INTERVAL '1 minute'")
    eventually(lambda: status(broker, "paired", "read", "written", "late"), [3, 1, 1])
    broker.sql("DROP MATERIALIZED VIEW paired")


def test_tombstones_and_binary_keys_pass(broker):
    keys = [struct.pack(">q", 200), struct.pack(">q", 201), b"secret"]
    producer = Producer({"bootstrap.servers": broker.address})
    broker.sql("CREATE TABLE people (n TEXT, tags TEXT[]) WITH (format = 'json')")
    broker.sql("CREATE TABLE long_names (n TEXT, name TEXT) AS VALUES ('a', 'Amalia'), ('b', 'Barnabas')")
    for key, n in [(0, "a"), (0, None), (1, None), (2, None), (1, "z"), (0, "b")]:
        producer.produce("people", n and json.dumps({"n": n, "tags": [n]}), keys[key])
    producer.flush()
    views = {
        "everyone": ("SELECT _key, n FROM people", [(0, "a"), (0, None), (1, None), (2, None), (1, "z"), (0, "b")]),
        "some": (
            "SELECT _key, t.n FROM (SELECT _key, unnest(tags) AS n FROM people WHERE n < 'x' AND _key <> 'secret') t "
            "JOIN long_names USING (n)",
            [(0, "a"), (0, None), (1, None), (0, "b")],
        ),
        "living": ("SELECT _key, n FROM people WHERE _value IS NOT NULL", [(0, "a"), (1, "z"), (0, "b")]),
    }
    for name, (query, _) in views.items():
        create(broker, f"of_{name}", query)
    consumer = Consumer({"bootstrap.servers": broker.address, "group.id": "test", "enable.auto.commit": False, "fetch.wait.max.ms": 10})
    for name, (query, expected) in views.items():
        eventually(lambda name=name: broker.view(f"of_{name}")["written"], len(expected))
        consumer.assign([TopicPartition(f"of_{name}", 0, 0)])
        records = consumer.consume(len(expected), 90)
        assert [(keys.index(one.key()), one.value() and json.loads(one.value())["n"]) for one in records] == expected
        eventually(lambda name=name: sorted(broker.sql(f"SELECT * FROM of_{name}"), key=str), sorted(broker.sql(query), key=str))
    consumer.close()
    create(broker, "by_value", "SELECT _value AS _key, n FROM people")
    eventually(lambda: broker.view("by_value")["written"], 6)
    eventually(lambda: [record["value"] is not None for record in broker.records("by_value")], [True] * 6)


def test_the_future_and_new_partitions_make_nothing_late(broker):
    def at(partition, *seconds):
        return broker.produce("timed", [{"payload": {"us": (BEGIN_MS + second * 1000) * 1000}} for second in seconds], "-p", partition)

    at("0", 0, 2_500_000_000)
    create(
        broker,
        "minutes",
        "SELECT window_start, count(*) AS n FROM TUMBLE(timed, payload['us'] + 0, INTERVAL '1 minute') GROUP BY 1",
        "idle_timeout = '1 hour'",
    )
    broker.settle("minutes")
    assert broker.view("minutes")["watermark"] == "2023-11-14T22:13:15Z"
    at("0", 30, 60, 90)
    broker.settle("minutes")
    broker.klamm("topic", "alter", "timed", "-p", "2")
    at("0", 600)
    broker.settle("minutes")
    at("1", 100, 600)
    eventually(lambda: broker.sql("SELECT sum(n) FROM minutes"), [(8,)])
    at("1", 100)
    eventually(lambda: status(broker, "minutes", "read", "late"), [9, 1])
    assert "late or had no time: 1" in warnings(broker, "SELECT * FROM minutes")


def test_a_record_that_misses_one_of_its_windows_is_late(broker):
    broker.produce("hops", [{"ms": BEGIN_MS + 12_000}])
    query = "SELECT window_start, count(*) AS n FROM HOP(hops, ms, INTERVAL '10 seconds', INTERVAL '20 seconds') GROUP BY 1"
    create(broker, "hopping", query, "watermark_delay = '0 seconds', dead_letter_topic = 'hop_letters'")
    broker.settle("hopping")
    broker.produce("hops", [{"ms": BEGIN_MS + 11_000}, {"ms": BEGIN_MS + 9_000}])
    eventually(lambda: status(broker, "hopping", "read", "late"), [3, 1])
    eventually(lambda: broker.sql("SELECT n FROM hopping ORDER BY window_start"), [(3,), (2,)])
    assert broker.sql("SELECT _headers['klamm.reason'] FROM hop_letters") == [("partly late",)]
    assert "late or had no time: 1" in warnings(broker, "SELECT * FROM hopping")


def test_a_clock_that_runs_ahead_closes_its_windows(broker):
    broker.sql("CREATE TABLE hasty (ms BIGINT) WITH (format = 'json')")
    create(
        broker,
        "seconds",
        "SELECT count(*) FROM TUMBLE(hasty, ms, INTERVAL '100 milliseconds') GROUP BY window_end",
        "emit = 'final', watermark_delay = '0 seconds'",
    )
    soon = int(time.time() * 1000) + 2500
    broker.produce("hasty", [{"ms": soon}, {"ms": soon + 100}])
    eventually(lambda: broker.sql("SELECT * FROM seconds"), [(1,)])


def test_history_is_never_late_and_stays_within_memory(broker):
    """All its groups together would need more than the memory. Every thousandth record is an hour behind."""
    broker.sql("CREATE TABLE history (ms BIGINT, k TEXT) WITH (format = 'json')")
    broker.sql(
        "INSERT INTO history SELECT (value + CASE WHEN value % 1000 = 999 THEN 0 ELSE 600 END) * 6000, repeat('k', 4000) FROM range(8500)"
    )
    query = "SELECT window_end, count(*) AS n FROM TUMBLE(history, ms, INTERVAL '1 second') GROUP BY k, window_end"
    create(broker, "past", query, "emit = 'final', commit_interval = '0 seconds'")
    broker.produce("history", [{"ms": 10**9}])
    broker.settle("past")
    assert status(broker, "past", "late", "state_rows") == [0, 1]
    eventually(
        lambda: broker.sql("SELECT count(*), sum(n) FROM past"),
        broker.sql("SELECT count(DISTINCT ms), count(*) FROM history WHERE ms < 1000000000"),
    )
