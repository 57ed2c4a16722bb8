"""Real clients of PostgreSQL."""

import datetime, decimal, os, pathlib, socket, struct, subprocess

import pandas, psycopg, pytest, sqlalchemy
from harness import CACHE, CLEAN

ORDERS = [{"item": "pen", "price": 2.5, "to": {"zip": 1}}, {"item": "ink", "price": 4}]


def run(*command):
    return subprocess.run(command, env=CLEAN, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT).stdout


def test_psql(broker):
    broker.produce("orders", ORDERS)
    psql = lambda text: run("psql", "-XAt", broker.url(), "-c", text)
    assert psql("SELECT *, _headers FROM orders") == "pen|2.5|{zip: 1}|{}\nink|4.0||{}\n"
    assert psql("CREATE TABLE t (a INT); INSERT INTO t VALUES (1), (2); DELETE FROM t WHERE a = 1") == "CREATE TABLE\nINSERT 0 2\nDELETE 1\n"
    assert [line.split("|")[:3] for line in psql(r"\dt").splitlines()] == [["public", name, "table"] for name in ["orders", "t"]]
    assert "price|double precision" in psql(r"\d orders")
    assert psql("SELEC").startswith("ERROR:  syntax error")


@pytest.mark.parametrize("binary", [False, True])
def test_psycopg(broker, binary):
    row = (1, "ä'", 1.5, True, b"\0\xff", decimal.Decimal("2.50"), datetime.date(2026, 1, 2), datetime.datetime(2026, 1, 2, 3, tzinfo=datetime.UTC), [1, 2])
    with broker.connect(autocommit=False) as connection:
        ask = lambda sql, *values: connection.execute(sql, values or None, binary=binary)
        ask("CREATE TABLE t (a INT PRIMARY KEY, b TEXT, c DOUBLE, d BOOLEAN, e BYTEA, f DECIMAL(8, 2), g DATE, h TIMESTAMPTZ, i BIGINT[])")
        assert ask(f"INSERT INTO t VALUES ({', '.join(['%s'] * len(row))})", *row).rowcount == 1
        connection.commit()
        for _ in range(7):
            assert ask("SELECT * FROM t WHERE a = %s AND b = %s LIMIT %s", 1, "ä'", 5).fetchall() == [row]
        assert ask("SELECT %s + 1 AS a, %s AS b, NULL AS c, %s AS d", 1, "x", row[5]).fetchall() == [(2, "x", None, row[5])]
        with pytest.raises(psycopg.errors.UniqueViolation):
            ask("INSERT INTO t (a) VALUES (%s)", 1)
        connection.rollback()
        assert ask("UPDATE t SET b = %s WHERE a = %s", None, 1).rowcount == 1
        connection.rollback()
        assert ask("SELECT * FROM t").fetchall() == [row]


def test_parameters_get_the_types_of_their_columns(broker):
    with broker.connect() as connection:
        for name, options in [("stored", ""), ("topic", "WITH (format = 'json')")]:
            connection.execute(f"CREATE TABLE {name} (n BIGINT, x DOUBLE, day DATE) {options}")
            connection.execute(f"INSERT INTO {name} VALUES (%s, %s, %s), (%s, %s, %s)", [1, 2, "2026-01-02", 2**40, 0.5, None])
            assert broker.sql(f"SELECT * FROM {name} ORDER BY n") == [(1, 2, "2026-01-02"), (2**40, 0.5, None)]
        assert connection.execute("DELETE FROM stored WHERE n = %s", [decimal.Decimal("1.5")]).rowcount == 0
    assert "\\u001b" not in broker.log() and "kernel" not in broker.log(), "libraries bring no colours and no lines into the log"


@pytest.mark.filterwarnings("ignore:pandas only supports")
def test_pandas(broker):
    broker.produce("orders", ORDERS)
    for connection in [broker.connect(), sqlalchemy.create_engine(broker.url().replace("postgresql", "postgresql+psycopg"))]:
        frame = pandas.read_sql("SELECT item, price, _timestamp FROM orders", connection)
        assert (frame["price"].sum(), list(frame["item"]), frame["_timestamp"].dtype.kind) == (6.5, ["pen", "ink"], "M")


def test_jdbc(broker):
    broker.produce("orders", ORDERS)
    said = run("java", "-Duser.timezone=UTC", "-cp", CACHE / "sql/postgresql.jar", pathlib.Path(__file__).with_name("Jdbc.java"), f"jdbc:postgresql://{broker.postgres}/klamm")
    assert said.splitlines() == ["7", "6 n6 2.50 2026-01-02 03:04:05", "0 1 2 3 4 5 6", "orders t", "id int8 name text price numeric at timestamp", "public true 2"], said


def test_bad_messages_end_only_their_connection(broker):
    login = b"\0\0\0\x10\0\x03\0\0user\0a\0\0"
    for sent in [b"GET / HTTP/1.1\r\n\r\n", b"\0\0\0\0", login + b"Q\x7f\xff\xff\xff", login + b"B\0\0\0\x05\0", login + b"?\0\0\0\x04"]:
        with socket.create_connection(broker.postgres.split(":"), timeout=30) as connection:
            connection.sendall(sent)
            assert (b"FATAL" in connection.makefile("rb").read()) == sent.startswith(login)
    assert broker.connect().execute("SELECT 1").fetchall() == [(1,)]


def test_describe_starts_no_write(broker):
    def message(kind, body=b""):
        return kind + struct.pack("!i", len(body) + 4) + body

    broker.produce("orders", ORDERS)
    explain = "EXPLAIN ANALYZE INSERT INTO orders (item) VALUES ('cap')"
    with psycopg.connect(broker.url(), autocommit=True) as connection, socket.socket(fileno=os.dup(connection.fileno())) as raw:
        raw.settimeout(120)
        parse = message(b"P", b"\0" + explain.encode() + bytes(3))
        raw.sendall(parse + message(b"B", bytes(8)) + message(b"D", b"P\0") + message(b"H"))
        with raw.makefile("rb") as replies:
            for expected in [b"1", b"2", b"T"]:
                kind, length = struct.unpack("!ci", replies.read(5))
                assert kind == expected
                replies.read(length - 4)
        broker.sql("INSERT INTO orders (item) VALUES ('nib')")
        assert broker.sql("SELECT item FROM orders ORDER BY item") == [("ink",), ("nib",), ("pen",)]
