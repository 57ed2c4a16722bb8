"""Transactions: what other sessions see, conflicts, kills, batches and backups."""

import concurrent.futures
import json
import os
import pathlib
import random
import threading

import deltalake
import pandas
import psycopg
import pytest
import sqlalchemy
from harness import Refused, eventually
from psycopg import errors
from psycopg.pq import TransactionStatus


def rows(connection, query):
    return connection.execute(query).fetchall()


def delta_table(broker, name):
    return deltalake.DeltaTable(next(row["location"] for row in broker.objects("SHOW TABLES") if row["name"] == name))


def table_folders(store):
    return sorted(path.name.rsplit("-", 1)[0] for path in store.iterdir() if not path.name.startswith("_"))


@pytest.fixture
def stock(broker):
    broker.sql("CREATE TABLE stock (id INT PRIMARY KEY, n INT) AS VALUES (1, 10), (2, 20)")
    return lambda: broker.sql("SELECT * FROM stock ORDER BY id")


def test_others_see_writes_at_the_commit(broker, stock):
    with broker.connect(autocommit=False) as connection:
        connection.execute("INSERT INTO stock VALUES (3, 30)")
        connection.execute("UPDATE stock SET n = n + 1 WHERE id > 1")
        connection.execute("DELETE FROM stock WHERE id = 1")
        broker.sql("INSERT INTO stock VALUES (4, 40)")
        assert rows(connection, "SELECT * FROM stock ORDER BY id") == [(2, 21), (3, 31), (4, 40)]
        assert stock() == [(1, 10), (2, 20), (4, 40)]
    assert stock() == [(2, 21), (3, 31), (4, 40)]
    assert delta_table(broker, "stock").to_pyarrow_dataset().count_rows() == 3


@pytest.mark.parametrize("end", ["rollback", "error", "close"])
def test_an_unfinished_transaction_leaves_nothing(start, folder, end):
    broker = start(f"sql.store={folder / 'db'}")
    broker.sql("CREATE TABLE kept AS SELECT 1 AS n")
    connection = broker.connect(autocommit=False)
    for statement in ["DELETE FROM kept", "DROP TABLE kept", "CREATE TABLE new AS SELECT 2 AS n", "CREATE TEMP TABLE scratch (n INT)"]:
        connection.execute(statement)
    if end == "error":
        with pytest.raises(errors.UndefinedTable):
            connection.execute("SELECT * FROM kept")
        assert connection.info.transaction_status == TransactionStatus.INERROR
        with pytest.raises(errors.InFailedSqlTransaction):
            connection.execute("SELECT 1")
        assert connection.execute("COMMIT").statusmessage == "ROLLBACK"
    else:
        getattr(connection, end)()
    assert broker.sql("SELECT * FROM kept") == [(1,)]
    eventually(lambda: table_folders(folder / "db"), ["kept"])


def test_savepoints(broker, stock):
    with broker.connect() as connection, connection.transaction():
        connection.execute("INSERT INTO stock VALUES (3, 30)")
        with pytest.raises(errors.UniqueViolation), connection.transaction():
            connection.execute("DELETE FROM stock WHERE id = 1")
            connection.execute("CREATE TABLE undone (n INT)")
            connection.execute("INSERT INTO stock VALUES (3, 31)")
        with connection.transaction():
            connection.execute("INSERT INTO stock VALUES (4, 40)")
    assert stock() == [(1, 10), (2, 20), (3, 30), (4, 40)]
    assert [row[0] for row in broker.sql("SHOW TABLES")] == ["stock"]


def test_a_query_and_a_pipeline_are_one_transaction_each(broker, stock):
    with broker.connect() as connection:
        with pytest.raises(errors.UniqueViolation):
            connection.execute("DELETE FROM stock WHERE id = 1; INSERT INTO stock VALUES (2, 0)")
        with pytest.raises(errors.UniqueViolation), connection.pipeline():
            connection.execute("DELETE FROM stock WHERE id = %s", [1])
            connection.execute("INSERT INTO stock VALUES (%s, 0)", [2])
        assert stock() == [(1, 10), (2, 20)]
        connection.execute("DELETE FROM stock WHERE id = 1; INSERT INTO stock VALUES (1, 0)")
        assert stock() == [(1, 0), (2, 20)]


def test_conflicts_lose_no_update_and_keep_keys(broker, stock):
    def race(first, second):
        with broker.connect(autocommit=False) as connection:
            connection.execute(first)
            broker.sql(second)

    race("INSERT INTO stock VALUES (3, 30)", "INSERT INTO stock VALUES (4, 40)")
    with pytest.raises(errors.UniqueViolation):
        race("INSERT INTO stock VALUES (5, 0)", "INSERT INTO stock VALUES (5, 50)")
    for first, second in [
        ("UPDATE stock SET n = n + 1 WHERE id = 1", "UPDATE stock SET n = n + 1 WHERE id = 1"),
        ("INSERT INTO stock VALUES (6, 0) ON CONFLICT DO NOTHING", "INSERT INTO stock VALUES (6, 60)"),
        ("CREATE TABLE other (n INT)", "CREATE TABLE other (m INT)"),
        ("CREATE VIEW v AS SELECT * FROM other", "ALTER TABLE other RENAME TO moved"),
        ("DROP TABLE moved", "CREATE VIEW v AS SELECT * FROM moved"),
        ("INSERT INTO moved VALUES (1)", "DROP TABLE moved CASCADE"),
    ]:
        with pytest.raises(errors.SerializationFailure):
            race(first, second)
    assert stock() == [(1, 11), (2, 20), (3, 30), (4, 40), (5, 50), (6, 60)]


def test_repeatable_read_keeps_its_rows_and_refuses_a_stale_write(broker, stock):
    broker.sql("CREATE TABLE totals (n BIGINT)")
    with broker.connect(autocommit=False) as connection:
        connection.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
        assert rows(connection, "SELECT count(*) FROM totals, stock") == [(0,)]
        broker.sql("INSERT INTO stock VALUES (3, 30)")
        connection.execute("INSERT INTO totals SELECT sum(n) FROM stock")
        assert rows(connection, "SELECT * FROM totals") == [(30,)]
        with pytest.raises(errors.SerializationFailure):
            connection.commit()
        connection.execute("INSERT INTO totals SELECT sum(n) FROM stock")
    assert broker.sql("SELECT * FROM totals") == [(60,)]


def test_a_topic_gets_its_records_at_the_commit(broker, stock):
    broker.produce("events", [{"n": 0}])
    with broker.connect(autocommit=False) as connection:
        connection.execute("INSERT INTO events VALUES (1)")
        connection.rollback()
        connection.cursor().executemany("INSERT INTO events VALUES (%s)", [[2], [3]])
        assert len(broker.records("events")) == 1
        connection.commit()
        assert broker.sql("SELECT n FROM events") == [(0,), (2,), (3,)]
        for statements in [
            ["INSERT INTO events VALUES (4)", "SELECT * FROM events"],
            ["INSERT INTO events VALUES (4)", "DELETE FROM stock"],
            ["DELETE FROM stock", "INSERT INTO events VALUES (4)"],
            ["CREATE MATERIALIZED VIEW v AS SELECT n FROM events"],
            ["CREATE TABLE fresh (n INT) WITH (format = 'json')"],
            ["COPY (SELECT 1) TO 'files/one.csv'"],
            ["EXPLAIN ANALYZE INSERT INTO events VALUES (4)"],
        ]:
            with pytest.raises(errors.ActiveSqlTransaction, match="autocommit"):
                connection.execute("; ".join(statements))
            connection.rollback()
    assert (len(broker.records("events")), len(stock()), broker.sql("SHOW TOPICS")) == (3, 2, [("events", 1)])


def test_the_shell_has_transactions_and_http_has_none(broker, folder):
    def shell(text):
        return broker.klamm("sql", "--db", folder / "db", "-o", "csv", "-c", text).split()[-1]

    with pytest.raises(Refused, match="each statement commits by itself"):
        broker.sql("BEGIN")
    assert shell("BEGIN; CREATE TABLE t AS SELECT 1 AS n; COMMIT; BEGIN; DELETE FROM t; ROLLBACK; SELECT n FROM t") == "1"
    for text, error in [("BEGIN; DELETE FROM t", "has no COMMIT"), ("BEGIN READ ONLY; DELETE FROM t", "read-only")]:
        with pytest.raises(Refused, match=error):
            shell(text)
    assert shell("SELECT count(*) FROM t") == "1"


def test_a_batch_is_one_write(broker):
    broker.sql("CREATE TABLE t (id BIGINT PRIMARY KEY, name TEXT, price DOUBLE)")
    values = [(number * 100, f"n{number}" if number % 7 else None, number / 4) for number in range(1000)]
    with broker.connect() as connection:
        cursor = connection.cursor()
        cursor.executemany("INSERT INTO t VALUES (%s, %s, %s)", values)
        assert cursor.rowcount == 1000
        with pytest.raises(errors.UniqueViolation):
            cursor.executemany("INSERT INTO t (id) VALUES (%s)", [[1], [2], [100], [3]])
        assert rows(connection, "SELECT * FROM t ORDER BY id") == values
    assert (delta_table(broker, "t").version(), len(delta_table(broker, "t").file_uris())) == (1, 1)


def test_many_statements_of_a_transaction_leave_few_files(broker, stock):
    with broker.connect(autocommit=False) as connection:
        for number in range(3, 41):
            connection.execute("INSERT INTO stock VALUES (%s, 0)", [number])
    assert [row[0] for row in stock()] == list(range(1, 41))
    assert len(delta_table(broker, "stock").file_uris()) < 16


def test_pandas_replaces_a_table_atomically(broker):
    engine = sqlalchemy.create_engine(broker.url().replace("postgresql", "postgresql+psycopg"))
    for count in [3, 1000]:
        pandas.DataFrame({"n": range(count), "name": "x"}).to_sql("frame", engine, if_exists="replace")
        assert broker.sql("SELECT count(*) FROM frame") == [(count,)]
    assert len(delta_table(broker, "frame").file_uris()) == 1


def place_order(broker, number):
    """Returns whether the order has committed."""
    try:
        with broker.connect(autocommit=False) as connection:
            connection.execute("INSERT INTO orders VALUES (%s)", [number])
            connection.execute("INSERT INTO items VALUES (%s), (%s)", [number, number])
    except psycopg.OperationalError:
        return False
    return True


SURPLUS = "SELECT (SELECT count(*) FROM items) - 2 * (SELECT count(*) FROM orders) AS surplus"


def create_orders(broker):
    broker.sql("CREATE TABLE orders (id INT PRIMARY KEY)")
    broker.sql("CREATE TABLE items (id INT)")


@pytest.mark.parametrize("place", ["folder", "s3"])
def test_two_tables_change_together_under_rivals_and_kills(start, folder, request, place):
    store, environment = ("s3://klamm/db", request.getfixturevalue("s3")) if place == "s3" else (folder / "db", None)
    steady, victim = (start(f"sql.store={store}", environment=environment) for _ in range(2))
    create_orders(steady)
    chance, done = random.Random(1), threading.Event()

    def write(broker, numbers):
        return {number for number in numbers if not done.is_set() and place_order(broker, number)}

    with concurrent.futures.ThreadPoolExecutor() as pool:
        writers = [pool.submit(write, steady, range(1000))]
        try:
            for first in range(1000, 4000, 1000):
                killed = pool.submit(write, victim, range(first, first + 100))
                writers.append(killed)
                for _ in range(chance.randrange(3, 8)):
                    assert steady.sql(SURPLUS) == [(0,)]
                victim.kill()
                killed.result()
                victim.start()
        finally:
            done.set()
    acknowledged = set().union(*(writer.result() for writer in writers))
    assert place_order(victim, -1)
    assert steady.sql(SURPLUS) == [(0,)]
    assert acknowledged <= {number for (number,) in steady.sql("SELECT id FROM orders")}


@pytest.mark.parametrize("is_restored", [False, True])
@pytest.mark.parametrize("has_committed", [False, True])
def test_the_record_decides_the_commit_of_a_killed_process(start, folder, has_committed, is_restored):
    store = folder / "db"
    broker = start(f"sql.store={store}")
    create_orders(broker)
    with broker.connect() as connection:
        connection.execute("INSERT INTO orders VALUES (1); INSERT INTO items VALUES (1), (1); CREATE VIEW v AS SELECT 7 AS n")
    broker.kill()
    # Take the store back to the moment after the reservations, or after the commit record.
    record = {"entries": {"v": json.loads((store / "_catalog/v.json").read_text())}, "tables": {}}
    (store / "_catalog/v.json").unlink()
    for commit in store.glob(f"*/_delta_log/{2:020}.json"):
        record["tables"][commit.parts[-3]] = {"version": 2, "log_entry": commit.read_text()}
        reservation = json.loads(commit.with_name(f"{1:020}.json").read_text())
        commit.unlink()
    if has_committed:
        (store / f"_commits/{reservation['commitInfo']['klammTransaction']['reserves']}.json").write_text(json.dumps(record))
    broker.start()
    if is_restored:
        broker.klamm("backup", "create", folder / "archive")
        broker = start(f"sql.store={(store := folder / 'restored')}")
        broker.klamm("restore", folder / "archive")
    assert broker.sql("SELECT count(*) FROM items") == [(2 * has_committed,)]
    assert ("v" in [row[0] for row in broker.sql("SHOW TABLES")]) == has_committed
    assert place_order(broker, 2)
    assert broker.sql("SELECT count(*) FROM orders") == [(1 + has_committed,)]
    eventually(lambda: [path.stat().st_size for path in store.glob("_commits/*")], [] if has_committed else [0])


def test_the_sweep_keeps_a_renamed_table(start, folder):
    store = folder / "db"
    broker = start(f"sql.store={store}")
    broker.sql("CREATE TABLE draft AS SELECT 1 AS n")
    # The marker of a DROP that was killed before its commit.
    marker = store / f"_gc/dropped/{pathlib.Path(delta_table(broker, 'draft').table_uri).name}.table"
    marker.parent.mkdir(exist_ok=True)
    marker.touch()
    broker.sql("ALTER TABLE draft RENAME TO done")
    for content in [None, "done"]:
        if content:
            marker.write_text(content)
        for path in store.rglob("*"):
            os.utime(path, (1e9, 1e9))
        broker.sql("CREATE TABLE other (n INT)")
        broker.sql("DROP TABLE other")
        assert broker.sql("SELECT * FROM done") == [(1,)]


def test_a_backup_has_whole_transactions(start, folder):
    source, target = start(), start()
    create_orders(source)
    done = threading.Event()

    def write():
        for number in iter(lambda: not done.is_set() and random.randrange(1, 2**31), False):
            assert place_order(source, number)

    with concurrent.futures.ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            eventually(lambda: source.sql("SELECT count(*) > 1 FROM orders"), [(True,)])
            source.klamm("backup", "create", folder / "archive")
        finally:
            done.set()
        writer.result()
    target.klamm("restore", folder / "archive")
    assert target.sql(SURPLUS) == [(0,)]
    assert place_order(target, 0)


def test_now_stands_still_in_a_transaction(broker):
    broker.sql("CREATE TABLE stamped (n INT, at TIMESTAMPTZ DEFAULT now())")
    with broker.connect(autocommit=False) as connection:
        (first,) = connection.execute("SELECT now()").fetchone()
        connection.execute("INSERT INTO stamped (n) VALUES (1)")
        connection.execute("INSERT INTO stamped VALUES (2, current_timestamp)")
        assert connection.execute("SELECT DISTINCT at, (SELECT now()) FROM stamped").fetchall() == [(first, first)]
        connection.commit()
        assert connection.execute("SELECT now()").fetchone()[0] > first


def test_a_table_is_not_replaced_by_a_copy_that_lacks_rows(broker):
    broker.sql("CREATE TABLE swapped AS SELECT 1 AS n")
    swap = "CREATE TABLE copied AS SELECT * FROM swapped; DROP TABLE swapped; ALTER TABLE copied RENAME TO swapped"
    with broker.connect(autocommit=False) as connection:
        connection.execute(swap)
        broker.sql("INSERT INTO swapped VALUES (9)")
        with pytest.raises(psycopg.errors.SerializationFailure):
            connection.commit()
        connection.execute(swap)
    assert broker.sql("SELECT n FROM swapped ORDER BY n") == [(1,), (9,)]


@pytest.mark.parametrize("setting", ["search_path=staging", "datestyle=ISO,DMY", "standard_conforming_strings=off"])
def test_settings_that_change_a_statements_meaning_are_refused(broker, setting):
    with pytest.raises(psycopg.OperationalError, match="can't be set"):
        broker.connect(options=f"-c {setting}")
    with broker.connect(options="-c search_path=staging,public -c datestyle=ISO") as connection:
        connection.execute("""SET search_path TO "$user", public""")
        with pytest.raises(psycopg.errors.FeatureNotSupported):
            connection.execute(f"SET {setting}")


@pytest.mark.parametrize("rows", [30_000, 300_000], ids=["in memory", "spilled"])
def test_a_failed_insert_leaves_no_records(broker, rows):
    broker.klamm("topic", "create", "lines", "--partitions", "2", "--config", "max.message.bytes=700000")
    broker.sql("CREATE TABLE lines (n INT, pad TEXT) WITH (format = 'json')")
    last = f"CASE WHEN g = {rows} THEN {{}} ELSE {{}} END"
    for column, value, message in [
        ("n", f"1 / ({rows} - g)", "zero"),
        ("pad", f"repeat('x', {last.format(800_000, 1)})", "larger than the max.message.bytes"),
        ("_partition", last.format(2, 0), "partition 2"),
    ]:
        with pytest.raises(Refused, match=message):
            broker.sql(f"INSERT INTO lines (_key, {column}) SELECT 'key', {value} FROM generate_series(1, {rows}) g")
    assert broker.sql("SELECT count(*) FROM lines") == [(0,)]
    broker.sql(f"INSERT INTO lines (_partition, n) SELECT 0, g FROM generate_series(1, {rows}) g")
    assert broker.sql("SELECT count(*), bool_and(n = _offset + 1) FROM lines") == [(rows, True)]


def test_settings_follow_the_transaction(broker):
    def modes():
        return [rows(connection, f"SHOW {name}")[0][0] for name in ("transaction_isolation", "transaction_read_only")]

    with broker.connect() as connection:
        connection.execute("BEGIN ISOLATION LEVEL SERIALIZABLE READ ONLY")
        assert modes() == ["serializable", "on"]
        connection.execute("SET default_transaction_read_only = on; ROLLBACK")
        assert modes() == ["read committed", "off"]
        connection.execute("BEGIN; SET default_transaction_read_only = on; SET LOCAL statement_timeout = 50")
        with pytest.raises(errors.QueryCanceled):
            connection.execute("SELECT count(*) FROM generate_series(1, 100000000000) g WHERE g % 7 = 0")
        connection.execute("ROLLBACK; BEGIN; SET default_transaction_read_only = on; COMMIT")
        assert modes() == ["read committed", "on"]
        assert rows(connection, "SELECT count(*) FROM generate_series(1, 3000000) g WHERE g % 7 = 0") == [(428_571,)]
