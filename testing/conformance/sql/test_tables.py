"""Tables under crashes and rivals, and in the hands of other engines."""

import concurrent.futures, http.client, itertools, os, pathlib, random, threading

import deltalake, duckdb, polars
from harness import Refused, eventually


def location(broker, name):
    return next(row["location"] for row in broker.objects("SHOW TABLES") if row["name"] == name)


def test_other_engines_read_and_write_tables(broker):
    broker.sql("CREATE TABLE t (id BIGINT PRIMARY KEY, name TEXT)")
    for number in range(50):
        broker.sql("INSERT INTO t VALUES ($1, $2)", parameters=[number, "old"])
    path = location(broker, "t")
    eventually(lambda: len(deltalake.DeltaTable(path).file_uris()), 1)
    broker.sql("UPDATE t SET name = 'new' WHERE id = 1")
    broker.sql("DELETE FROM t WHERE id > 1")
    rows, table = [(0, "old"), (1, "new")], deltalake.DeltaTable(path)
    assert sorted(tuple(row.values()) for row in table.to_pyarrow_dataset().to_table().to_pylist()) == rows
    assert sorted(duckdb.read_parquet(table.file_uris()).fetchall()) == rows
    assert sorted(polars.read_delta(path).rows()) == rows
    table.delete("id = 0")
    assert broker.sql("SELECT * FROM t") == rows[1:]


def test_a_write_is_whole_or_absent_after_a_kill(broker):
    broker.sql("CREATE TABLE t (batch INT, n INT)")
    numbers, acknowledged, chance = itertools.count(), set(), random.Random(1)
    for _ in range(8):
        killer = threading.Timer(chance.uniform(0, 0.5), broker.process.kill)
        try:
            for number in numbers:
                broker.sql(f"INSERT INTO t SELECT {number}, value FROM range(20000)")
                acknowledged.add(number)
                killer.ident or killer.start()
        except (OSError, http.client.HTTPException):
            broker.restart()
    found = dict(broker.sql("SELECT batch, count(*) FROM t GROUP BY batch"))
    assert acknowledged <= found.keys() and set(found.values()) == {20000}


def table_folders(store):
    return {path.name for path in store.iterdir() if not path.name.startswith("_")}


def test_concurrent_definitions_take_effect_in_turn(start, folder):
    store = folder / "db"
    brokers = [start(f"sql.store={store}") for _ in range(2)]
    with concurrent.futures.ThreadPoolExecutor(6) as pool:
        for _ in range(2):
            list(pool.map(lambda n: brokers[n % 2].sql(f"CREATE OR REPLACE TABLE t AS SELECT {n} AS n"), range(6)))
            assert len(brokers[0].sql("SELECT * FROM t")) == 1
            assert table_folders(store) == {pathlib.Path(location(brokers[0], "t")).name}
        drops = [pool.submit(brokers[n % 2].sql, "DROP TABLE t") for n in range(6)]
    assert sum(drop.exception() is None for drop in drops) == 1 and not table_folders(store)


def test_pause_does_not_revive_a_dropped_view(broker):
    broker.produce("e", [{"n": 1}])
    for _ in range(3):
        broker.sql("CREATE MATERIALIZED VIEW v AS SELECT n FROM e")
        with concurrent.futures.ThreadPoolExecutor(5) as pool:
            runs = [pool.submit(broker.sql, f"{verb} v") for verb in ["PAUSE", "RESUME", "DROP MATERIALIZED VIEW", "PAUSE", "RESUME"]]
        runs[2].result()
        assert broker.sql("SHOW QUERIES") == []


def test_the_sweep_deletes_only_what_killed_statements_left(start, folder):
    store = folder / "db"
    broker = start(f"sql.store={store}")
    for name in ["live", "dropped", "unmarked"]:
        broker.sql(f"CREATE TABLE {name} AS SELECT 1 AS n")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        pool.submit(broker.sql, "CREATE TABLE killed AS SELECT sum(value % 7) AS n FROM range(1000000000000)")
        eventually(lambda: any(store.glob("killed-*/_delta_log/*.json")) and not any(store.glob("killed-*/_delta_log/*#*")))
        broker.restart()
    # What a DROP leaves when it is killed before, and after, it removes the entry.
    ids = {name.split("-")[0]: name for name in table_folders(store)}
    for marker in [f"_gc/dropped/{ids['live']}.table", f"_gc/dropped/{ids['dropped']}.table"]:
        (store / marker).parent.mkdir(parents=True, exist_ok=True)
        (store / marker).touch()
    for name in ["dropped", "unmarked"]:
        (store / f"_catalog/{name}.json").unlink()

    def sweep():
        broker.sql("CREATE TABLE other (n INT)")
        broker.sql("DROP TABLE other")
        return table_folders(store)

    assert sweep() == set(ids.values()), "their statements may still run"
    (store / "_locks/other@killed").touch()
    for path in store.rglob("*"):
        os.utime(path, (1e9, 1e9))
    assert sweep() == {ids["live"], ids["unmarked"]}
    assert broker.sql("SELECT * FROM live") == [(1,)]


def test_two_brokers_write_one_table_in_s3(s3, start):
    brokers = [start("sql.store=s3://klamm/db", "sql.files=s3://klamm/out", environment=s3) for _ in range(2)]
    brokers[0].sql("CREATE TABLE t (id INT PRIMARY KEY, n INT) AS VALUES (0, 0)")

    def work(broker):
        won = 0
        for key in range(1, 7):
            try:
                won += broker.sql(f"INSERT INTO t VALUES ({key}, 0)")[0][0]
            except Refused as error:
                assert "primary key" in str(error)
            broker.sql("UPDATE t SET n = n + 1 WHERE id = 0")
        return won

    with concurrent.futures.ThreadPoolExecutor() as pool:
        assert sum(pool.map(work, brokers)) == 6
    assert brokers[1].sql("SELECT count(*), sum(n) FROM t") == [(7, 12)]
    assert deltalake.DeltaTable(location(brokers[0], "t"), storage_options=s3).to_pyarrow_dataset().to_table().num_rows == 7
    # Large enough for an upload in parts.
    brokers[0].sql("COPY (SELECT repeat('x', 1000) AS text FROM range(25000)) TO 's3://klamm/out/big.csv'")
    assert brokers[1].klamm("sql", "--db", "s3://klamm/db", "-o", "csv", "-c", "SELECT count(*) AS n FROM 's3://klamm/out/big.csv', t") == "n\n175000\n"
