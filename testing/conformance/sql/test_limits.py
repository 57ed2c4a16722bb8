"""Statements that are wrong, huge, endless or many."""

import concurrent.futures, http.client, json, os, pathlib, time

import psycopg, pyarrow, pytest
from harness import Refused

ENDLESS = "SELECT max(value % 7) FROM range(9000000000000000)"
HUGE = "SELECT value, repeat('x', 1000) AS text FROM range(9000000000000000)"


def test_forms_of_answers(broker):
    query = "SELECT value AS n FROM range(20000)"
    rows = [{"n": number} for number in range(20000)]
    assert broker.objects(query) == [json.loads(line) for line in broker.post(query, format="ndjson")] == rows
    assert pyarrow.ipc.open_stream(broker.post(query, format="arrow").read()).read_all().to_pylist() == rows
    fails_late = "SELECT 1 / (900000 - value) FROM range(1000000)"
    with pytest.raises(http.client.IncompleteRead) as broken:
        broker.post(fails_late).read()
    assert "zero" in json.loads(broken.value.partial)["error"]
    with pytest.raises(Refused, match="Divide by zero"):
        broker.klamm("sql", "--server", broker.http, "-o", "csv", "-c", fails_late)


def test_bad_statements(broker):
    for sql in ["", "SELECT 1; SELECT 2", "SELECT '", "SELECT \0", "SELECT $1", "SELECT " + "(" * 100000, "SELECT 1" + "+1" * 100000, "SELECT 1" + " UNION SELECT 1" * 9000]:
        with pytest.raises(Refused, match="400"):
            broker.sql(sql)
    doubling = "WITH a0 AS (SELECT 1)" + "".join(f", a{n + 1} AS (SELECT * FROM a{n} UNION ALL SELECT * FROM a{n})" for n in range(50)) + " SELECT * FROM a50"
    sessions = "SELECT 1 FROM SESSION(t, a, INTERVAL '1 second') GROUP BY (" * 12 + "1" + ")" * 12
    for sql, why in [(doubling, "steps"), (sessions, "too many windows"), ("SELECT NULL::INT" + "[]" * 40, "nested"),
                     ("SELECT arrow_cast(NULL, 'FixedSizeBinary(2000000000)')", "Invalid function")]:
        with pytest.raises(Refused, match=why):
            broker.sql(sql)
    assert broker.sql("SELECT 1" + "+1" * 500 + " AS n") == [(501,)]


def test_an_endless_statement_gives_its_place_back(start):
    broker = start("sql.statements.max=1")
    has_place = lambda: broker.sql("SELECT 1", timeout_ms=30000) == [(1,)]
    for sql in [ENDLESS, "WITH RECURSIVE r AS (SELECT 1 AS n UNION ALL SELECT n FROM r) SELECT count(*) FROM r"]:
        with pytest.raises(Refused, match="422 .* time limit"):
            broker.sql(sql, timeout_ms=300)
    with broker.post(HUGE):
        assert has_place(), "beside a reader that stalls"
    by_http, by_postgres = http.client.HTTPConnection(broker.http), broker.connect()
    by_http.request("POST", "/api/v1/sql", json.dumps({"sql": ENDLESS}), {"Content-Type": "application/json"})
    by_postgres.pgconn.send_query(ENDLESS.encode())
    time.sleep(0.5)
    by_http.close()
    by_postgres.close()
    assert has_place()
    with broker.connect() as connection, concurrent.futures.ThreadPoolExecutor() as pool:
        asked = pool.submit(connection.execute, ENDLESS)
        while concurrent.futures.wait([asked], 0.5).not_done:
            connection.cancel_safe()
        assert isinstance(asked.exception(), psycopg.errors.QueryCanceled) and has_place()
        connection.execute("SET statement_timeout = '200ms'")
        with pytest.raises(psycopg.errors.QueryCanceled, match="time limit"):
            connection.execute(ENDLESS)


def test_memory_is_bounded(start):
    broker = start("sql.memory.bytes=64MiB")
    with broker.post(HUGE, format="csv") as answer, broker.connect() as connection:
        answer.read(30_000_000)
        rows = connection.cursor().stream(HUGE)
        assert len(list(zip(range(30_000), rows))) == 30_000
        # Both readers stall.
        time.sleep(3)
        assert broker.memory() < 500
        rows.close()
    with pytest.raises(Refused, match="422 .* too much memory"):
        broker.sql(f"SELECT array_agg(text || value) FROM ({HUGE})")


def test_statements_give_way(start):
    broker = start("sql.priority=idle")
    broker.sql("SELECT 1")
    threads = os.listdir(f"/proc/{broker.process.pid}/task")
    assert any(os.sched_getscheduler(int(thread)) == os.SCHED_IDLE for thread in threads)


def test_a_hundred_at_once(broker):
    broker.produce("t", [{"n": number} for number in range(5000)])
    with concurrent.futures.ThreadPoolExecutor(100) as pool:
        assert list(pool.map(lambda limit: broker.sql(f"SELECT count(*) FROM t WHERE n < {limit}")[0][0], range(100))) == list(range(100))


def test_drop_removes_the_files_of_interrupted_writes(broker):
    broker.sql("CREATE TABLE t AS SELECT 1 AS n")
    folder = pathlib.Path(broker.objects("SHOW TABLES")[0]["location"])
    (folder / "part-1.parquet#1").write_text("rows")
    broker.sql("DROP TABLE t")
    assert not folder.exists()
