"""Topics whose records prove their inferred columns wrong. Odd records lie in the middle, where no sample looks."""

import decimal
import json

import pytest
from confluent_kafka import Producer
from harness import Refused

FILL = ['{"p":1}'] * 1100


def put(broker, topic, *lines):
    broker.klamm("topic", "create", topic, "--partitions", "1")
    broker.klamm("produce", topic, input="".join(line + "\n" for line in lines))


def ask(broker, sql):
    """The rows with every digit, and the warnings."""
    answer = json.load(broker.post(sql), parse_float=decimal.Decimal)
    return [tuple(row.values()) for row in answer["rows"]], "\n".join(answer.get("warnings", []))


def test_a_misfit_widens_its_column(broker):
    for number, (odd, total) in enumerate([("2.5", "2202.5"), ('"25"', "2225"), ("123456789012345678901234", "123456789012345678903434"),
                                           ("12345678901234567.89", "12345678901236767.89")]):
        put(broker, f"t{number}", *FILL, f'{{"p":{odd}}}', *FILL)
        assert ask(broker, f"SELECT sum(p) FROM t{number}") == ([(decimal.Decimal(total),)], "")
    assert broker.klamm("sql", "-o", "csv", "-c", "SELECT max(p) AS m FROM t0") == "m\n2.5\n", "in a process that has learnt nothing"

    put(broker, "mixed", *FILL, '{"p":"n/a"}', *FILL)
    rows, warnings = ask(broker, "SELECT max(p) FROM mixed")
    assert rows == [("n/a",)] and "the column p of mixed has values of several types" in warnings

    with pytest.raises(Refused, match=r'column p was inferred as Int64, and mixed\[0\] offset 1100 has the value "n/a".*try_cast'):
        broker.sql("SELECT sum(p) FROM mixed")

    put(broker, "sparse", *['{"p":null,"o":{"a":1}}'] * 1100, '{"p":9,"o":{"a":1,"b":2},"rare":true}', '{"p":100}', *['{"p":null}'] * 1100)
    assert ask(broker, "SELECT max(p) FROM sparse") == ([(100,)], "")
    assert ask(broker, "SELECT * FROM sparse WHERE p = 9") == ([({"a": 1, "b": 2}, 9, True)], "")


def test_a_write_checks_its_source_first(broker):
    (broker.folder / "files").mkdir()
    for name in ["a", "b", "c"]:
        put(broker, name, *FILL, '{"p":2.5,"q":"x"}', *FILL)
    broker.sql("CREATE TABLE copied (p DOUBLE) WITH (format = 'json')")
    for write, target in [("INSERT INTO copied SELECT p FROM a", "copied"), ("CREATE TABLE kept AS SELECT * FROM b", "kept"),
                          ("COPY c TO 'files/c.parquet'", "'files/c.parquet'")]:
        broker.sql(write)
        assert broker.sql(f"SELECT count(*), sum(p) FROM {target}") == [(2201, 2202.5)]
    assert broker.sql("SELECT count(q) FROM kept") == [(1,)]


def test_a_misfit_after_the_first_rows_stops_the_query(broker):
    put(broker, "wide", *[json.dumps({"p": 1, "pad": "x" * 4000})] * 6000, '{"p":2.5}', *FILL)
    with pytest.raises(Refused, match=r"column p was inferred as Int64, and wide\[0\] offset 6000 has the value 2.5; declare"):
        broker.klamm("sql", "-o", "csv", "-c", "SELECT p, pad FROM wide")


@pytest.mark.parametrize("format, line", [("json", '{"n":%d,"s":"%s"}'), ("csv", "%d,%s")])
def test_a_misfit_of_a_declared_column_is_an_error(broker, format, line):
    put(broker, "t", line % (1, "a"), "oops", line % (5_000_000_000, "b"))
    broker.sql(f"CREATE TABLE t (n INT, s TEXT) WITH (format = '{format}')")
    for sql in ["SELECT sum(n) FROM t", "SELECT * FROM t", "SELECT s FROM t WHERE n > 0", "CREATE TABLE copy AS SELECT n FROM t"]:
        with pytest.raises(Refused, match=r"column n of t is Int32, and t\[0\] offset 2 has the value 5000000000; .* _decode_error"):
            broker.sql(sql)
    rows, warnings = ask(broker, "SELECT count(s) FROM t")
    assert rows == [(2,)] and "not fully decoded" in warnings
    assert broker.sql("SELECT sum(n) FROM t WHERE _offset < 2") == [(1,)]
    assert broker.sql("SELECT sum(n) FROM t WHERE _decode_error IS NULL") == [(1,)]
    assert broker.sql("SELECT _offset, n FROM t WHERE _decode_error LIKE 'field n%'") == [(2, None)]
    broker.sql("CREATE MATERIALIZED VIEW v AS SELECT n FROM t WHERE s = 'a'")
    broker.settle("v")


def test_what_is_lost_is_counted(broker):
    put(broker, "t", '{"n":1,"d":1.005}', "oops", '{"n":"many"}', '{"n":" 25","t":"soon"}')
    assert "not fully decoded (see `_decode_error`): 1, such as t[0] offset 1: not a JSON object" in ask(broker, "SELECT d FROM t")[1]
    broker.sql("CREATE TABLE t (n INT, d DECIMAL(8, 2), t TEXT) WITH (format = 'json')")
    rows, warnings = ask(broker, "SELECT sum(n), sum(d), count(_decode_error) FROM t")
    assert rows == [(26, decimal.Decimal("1.01"), 3)] and ": 3, such as t[0] offset 0: field d was rounded" in warnings
    rows, warnings = ask(broker, "SELECT count(*) FROM TUMBLE(t, t, INTERVAL '1 minute')")
    assert rows == [(0,)] and "rows that are in no window, since they have no time from 1970 to 2199: 4" in warnings


def test_times_codes_and_names(broker):
    put(broker, "visits", '{"userId":1,"zip":"01067","at":"2026-03-01T09:30:00+09:00","geo":{"cityName":"Oslo"},"us":1772323200000000}',
        '{"userId":2,"zip":"10115","at":"2026-03-01T02:00:00Z","us":1772323260}')
    put(broker, "users", '{"userId":1,"name":"Ines"}')
    broker.sql("CREATE TABLE declared (userId BIGINT) WITH (topic = 'users', format = 'json')")
    for sql, expected in [
        ("SELECT zip FROM visits WHERE at < '2026-03-01 01:00:00'", [("01067",)]),
        ("SELECT count(*) FROM TUMBLE(visits, us, INTERVAL '1 day') WHERE window_start = '2026-03-01'", [(2,)]),
        ("SELECT max(userId) AS userId FROM visits v WHERE v.USERID > 0 ORDER BY userId", [(2,)]),
        ("SELECT geo.cityName, name FROM visits JOIN users USING (userId)", [("Oslo", "Ines")]),
        ("SELECT d.userId, u.userId AS same FROM declared d JOIN users u ON d.userId = u.userId", [(1, 1)]),
        ("SELECT name, visits._offset FROM visits NATURAL JOIN users", [("Ines", 0)]),
        ("SELECT u._offset FROM users u NATURAL JOIN (SELECT 'Ines' AS name) n", [(0,)]),
        ("SELECT * FROM users a NATURAL JOIN users b", [("Ines", 1)]),
        ("SELECT name FROM (SELECT 1 AS \"userId\", 5 AS _offset) n NATURAL JOIN users", [("Ines",)]),
    ]:
        assert ask(broker, sql) == (expected, ""), sql
    rows, warnings = ask(broker, "SELECT substr(at, 12, 5) FROM visits WHERE at LIKE '%+09:00'")
    assert rows == [("09:30",)] and "uses times as text" in warnings
    assert "broker_filter=[key in ('a', 'b''')]" in str(broker.sql("EXPLAIN SELECT * FROM users WHERE _key IN ('a', 'b''')"))

    put(broker, "spelled", '{"d":2.5E-1,"f":"12","t":"9999-12-31T23:59:59Z","day":1}')
    broker.sql("CREATE TABLE spelled (d DECIMAL(8, 2), f DOUBLE, t TIMESTAMP, day DATE) WITH (format = 'json')")
    assert ask(broker, "SELECT * FROM spelled") == ([(decimal.Decimal("0.25"), 12, "9999-12-31T23:59:59", "1970-01-02")], "")


def test_running_again_writes_nothing_twice(broker):
    put(broker, "source", *FILL, '{"p":1,"new":1}', *FILL)
    broker.sql("CREATE TABLE target (p BIGINT) WITH (format = 'json')")
    broker.sql("EXPLAIN ANALYZE INSERT INTO target SELECT p FROM (SELECT * FROM source)")
    assert broker.sql("SELECT count(*) FROM target") == [(2201,)]


def test_a_time_is_the_records_text_only_without_a_cast(broker):
    put(broker, "t", '{"at":"2026-05-01T00:30:00+02:00"}')
    for text in ["at || ''", "concat(at, '')", "CAST(at AS TEXT)"]:
        assert ask(broker, f"SELECT {text} FROM t WHERE at < '2026-04-30 23:00'") == ([("2026-04-30 22:30:00+00",)], ""), text
    rows, warnings = ask(broker, "SELECT left(at, 10) FROM t")
    assert rows == [("2026-05-01",)] and "uses times as text" in warnings
    with pytest.raises(Refused, match="Divide by zero"):
        broker.sql("SELECT substr(at, 1, 2), 1 / _offset FROM t")
    broker.sql("INSERT INTO t VALUES ('2026-06-01T10:00:00-03:00')")
    assert broker.records("t")[1]["value"] == '{"at":"2026-06-01T10:00:00-03:00"}'


def test_learning_comes_to_an_end(broker):
    producer = Producer({"bootstrap.servers": broker.address})
    broker.klamm("topic", "create", "latin", "--partitions", "1")
    for value in [b'{"a":"x","n":1}', b'{"a":"caf\xe9","n":2.5}']:
        producer.produce("latin", value)
    broker.klamm("topic", "create", "spread", "--partitions", "20")
    usual = {f"c{column}": 1 for column in range(20)}
    for partition in range(20):
        for row in [usual] * 55 + [usual | {f"c{partition}": 1.5}] + [usual] * 55:
            producer.produce("spread", json.dumps(row), partition=partition)
    assert producer.flush(30) == 0
    assert broker.sql("SELECT sum(n) FROM latin") == [(3.5,)]
    assert sum(map(sum, broker.sql("SELECT * FROM spread LIMIT 5000"))) == 20 * 111 * 20 + 10

    put(broker, "wide", *FILL, *[json.dumps({f"a{column}": 1 for column in range(300)})] * 2, *FILL)
    assert "fields that the result lacks" in ask(broker, "SELECT * FROM wide WHERE _key IS NULL AND p IS NULL")[1]
    assert broker.sql("SELECT sum(p) FROM wide") == [(2200,)]

    put(broker, "objects", *['{"s":{"a":1}}'] * 1100, '{"s":{"a":1,"b":2}}', *['{"s":{"a":1}}'] * 1100)
    assert broker.sql("SELECT count(DISTINCT s) FROM objects") == [(2,)]


def test_a_number_is_no_time_of_day(broker):
    put(broker, "clock", '{"t":"5"}', '{"t":5}', '{"t":"10:30:00"}')
    broker.sql("CREATE TABLE clock (t TIME) WITH (format = 'json')")
    rows, warnings = ask(broker, "SELECT t FROM clock WHERE _decode_error IS NULL")
    assert rows == [("10:30:00",)]
    assert "not fully decoded (see `_decode_error`): 2, such as clock[0] offset 0: field t is not a valid Time" in warnings


def test_a_misspelt_column_is_reported(broker):
    broker.klamm("topic", "create", "paid", "--partitions", "3")
    broker.sql("CREATE TABLE paid (id INT, amuont INT, note TEXT, rare INT) WITH (format = 'json')")
    assert ask(broker, "SELECT * FROM paid") == ([], "")
    broker.produce("paid", [{"id": 1, "NOTE": None}], "--partition", "0")
    assert ask(broker, "SELECT * FROM paid") == ([(1, None, None, None)], ""), "no field is left over"
    broker.produce("paid", [{"id": 2, "amount": 5}], "--partition", "1")
    broker.produce("paid", [{"id": 3, "rare": 1}], "--partition", "2")
    assert ask(broker, "SELECT * FROM paid")[1] == (
        "the column amuont of paid is NULL, since no record has such a field; check its name (one field without a column is amount)"
    )
    for query in ["SELECT id, note, rare FROM paid", "SELECT rare FROM paid WHERE _partition = 1", "SELECT rare FROM paid LIMIT 1"]:
        assert ask(broker, query)[1] == "", query
