"""Values, COPY and functions, each as a real PostgreSQL has them."""

import contextlib
import datetime
import math
from decimal import Decimal

import psycopg
import pytest
from klamm_harness import Postgres


@pytest.fixture(scope="module")
def postgres():
    with contextlib.ExitStack() as stack, psycopg.connect(Postgres(stack, "fsync=off", "timezone=UTC").url, autocommit=True) as connection:
        yield connection


@pytest.fixture
def klamm(shared_broker):
    with shared_broker.connect() as connection:
        connection.warnings = []
        connection.add_notice_handler(lambda notice: connection.warnings.append(notice.message_primary))
        yield connection


def check(klamm, postgres, expressions, source=""):
    query = f"SELECT {', '.join(f'{one} AS c{at}' for at, one in enumerate(expressions))} {source}"
    ours, theirs = (dict(zip(expressions, connection.execute(query).fetchone(), strict=True)) for connection in [klamm, postgres])
    assert ours == theirs


NUMBERS = [
    "0",
    "0.0000",
    "10000",
    "-0.00003000",
    "1E+4",
    "1E-20",
    "9" * 38,
    "0." + "1" * 38,
    "-" + "1234567890" * 4 + "." + "9" * 36,
    "18446744073709551615",
]
VALUES = [
    *map(Decimal, NUMBERS),
    [Decimal("1.50"), None, Decimal("-20000.25")],
    -(2**63),
    True,
    "",
    b"\0\\\xff",
    ["", "NULL", None, 'a "b",{\\', " ä"],
    [1, None],
    datetime.date(1, 1, 1),
    datetime.date(9999, 12, 31),
    datetime.time(23, 59, 59, 10),
    datetime.datetime(1969, 12, 31, 23, 59, 59, 999999),
    datetime.datetime(9999, 12, 31, 23, 59, 59, tzinfo=datetime.UTC),
    datetime.timedelta(-2, 5, 10),
    [datetime.date(2026, 1, 2)],
    0.1,
    float("nan"),
    float("-inf"),
]


@pytest.mark.parametrize("binary", [False, True])
@pytest.mark.parametrize("sign", ["%t", "%b"])
def test_values_come_back_with_the_bytes_that_postgresql_sends(klamm, postgres, sign, binary):
    casts = ["::text[]" if isinstance(value, list) and isinstance(value[0], str) else "" for value in VALUES]
    query = "SELECT " + ", ".join(f"{sign}{cast} AS c{at}" for at, cast in enumerate(casts))
    results = [connection.execute(query, VALUES, binary=binary).pgresult for connection in [klamm, postgres]]
    ours, theirs = ([(repr(value), result.ftype(at), result.get_value(0, at)) for at, value in enumerate(VALUES)] for result in results)
    assert ours == theirs


@pytest.mark.parametrize("binary", [False, True])
def test_values_that_postgresql_lacks(klamm, binary):
    query = "SELECT CAST('18446744073709551615' AS BIGINT UNSIGNED) AS u, TIMESTAMP '2026-01-02 03:04:05.123456789' AS t"
    assert klamm.execute(query, binary=binary).fetchone() == (2**64 - 1, datetime.datetime(2026, 1, 2, 3, 4, 5, 123456))
    assert len(klamm.warnings) == 1 and "column t is cut to microseconds" in klamm.warnings[0]
    assert math.isnan(klamm.execute("SELECT %s", [Decimal("NaN")], binary=binary).fetchone()[0])
    with pytest.raises(psycopg.DataError, match=r"\$1.*more than 76 digits"):
        klamm.execute("SELECT %s", [Decimal("1" * 77)], binary=binary)


def test_fractions_are_not_cut_off(klamm):
    klamm.execute("CREATE TABLE whole (n BIGINT)")
    klamm.execute("INSERT INTO whole VALUES (%s)", [1.0])
    for value in [1.5, Decimal("1.5")]:
        assert klamm.execute("SELECT n = %s AS a, n = ANY(%s) AS b, n < %s AS c FROM whole", [value, [value], value]).fetchall() == [
            (False, False, True)
        ]
        for statement in ["INSERT INTO whole VALUES (%s)", "UPDATE whole SET n = %s"]:
            with pytest.raises(psycopg.Error, match="whole numbers"):
                klamm.execute(statement, [value])


def test_warnings_and_tags(klamm, shared_broker):
    for statement in [
        "SET TIME ZONE 'UTC'",
        "SET client_encoding TO 'utf-8'",
        "SET SESSION client_encoding=LATIN1",
    ]:
        klamm.execute(statement)
    assert [warning.split()[0] for warning in klamm.warnings] == ["client_encoding"]
    with pytest.raises(psycopg.errors.FeatureNotSupported, match="use AT TIME ZONE"):
        klamm.execute("SET TIME ZONE 'Europe/Berlin'")
    shared_broker.klamm("produce", "torn", input='{"a": 1}\n{"a": 2}\n{"a":\n')
    for statement in ["SELECT a FROM torn", "CREATE TABLE mended AS SELECT a FROM torn"]:
        klamm.warnings.clear()
        klamm.execute(statement)
        assert len(klamm.warnings) == 1 and "torn" in klamm.warnings[0]
    for tag, rest in [("CREATE INDEX", "by_a ON mended (a)"), ("DROP INDEX", "by_a"), ("ALTER TABLE", "mended ADD COLUMN b INT")]:
        assert klamm.execute(f"{tag} {rest}").statusmessage == tag


def test_a_column_that_widens_is_described_as_it_comes(klamm, shared_broker):
    shared_broker.produce("widening", [{"p": 1}] * 1500 + [{"p": 2.5}] + [{"p": 1}] * 1500)
    assert klamm.execute("SELECT max(p) FROM widening WHERE _offset >= %s", [0], binary=True).fetchall() == [(2.5,)]


def test_copy(klamm, postgres):
    def read(connection, options):
        with connection.cursor().copy(f"COPY (SELECT * FROM copied ORDER BY id LIMIT 3) TO STDOUT {options}") as copy:
            return [bytes(message) for message in copy]

    def write(data, options=""):
        with klamm.cursor().copy(f"COPY copied FROM STDIN {options}") as copy:
            copy.write(data)

    for connection in [klamm, postgres]:
        connection.execute("CREATE TABLE copied (id INT, s TEXT, d DECIMAL(8, 2), l TEXT[], b BYTEA)")
    postgres.execute(r"""INSERT INTO copied VALUES (1, E'a\t"b",;\\N\r\nä', 0, '{"x y",NULL}', '\x00ff'),
        (2, '', -1.5, '{}', ''), (3, NULL, NULL, NULL, NULL)""")
    for options in ["", "(FORMAT binary)", "WITH CSV HEADER", "(FORMAT csv, DELIMITER ';', NULL 'none')"]:
        klamm.execute("DELETE FROM copied")
        write(b"".join(read(postgres, options)), options)
        assert read(klamm, options) == read(postgres, options)
    for data, error in [("4\ta\t1\t{}\t\nx\ta\t1\t{}\t\n", "row 2 of COPY does not fit the column id"), ("4\n", "row 1 .* 5 values")]:
        with pytest.raises(psycopg.DataError, match=error):
            write(data)
    with pytest.raises(psycopg.DataError, match="row 1 .* 5 values"):
        write("4" + "\t" * 1000 + "\n")
    assert klamm.execute("SELECT count(*) FROM copied").fetchall() == [(3,)]


def test_patterns(klamm, postgres):
    times = [
        "YYYY-MM-DD HH24:MI:SS.MS US FF2",
        "Mon MON mon Month| Day|Dy FMDay FMMonth FMDD FMHH12 HH am PM",
        'IYYY-"W"IW-ID IDDD Q WW W D DDD J CC YY SSSS',
        r'"a \"b\"" TZ OF TZH:TZM',
    ]
    for time in ["2027-01-03 00:04:05.012345Z", "1969-09-30 13:00:00Z"]:
        check(
            klamm,
            postgres,
            [f"to_char(TIMESTAMPTZ '{time}', '{pattern}')" for pattern in times] + ["to_char(DATE '9999-12-31', 'DD.MM.YYYY')"],
        )
    numbers = ["999", "9,999.99", "FM9,999.99", "FM990.00", "0999.9", "S999D9", "999.9S", "999MI", "FM999MI", "990.9%", "FM9.909"]
    for number in ["0", "0.5", "-0.004", "-12.345", "1234.5"]:
        check(klamm, postgres, [f"to_char({number}, '{pattern}')" for pattern in numbers])
    check(
        klamm,
        postgres,
        [
            "to_date('2.1.2026', 'DD.MM.YYYY')",
            "to_date('20260102', 'YYYYMMDD')",
            "to_date('05 dec 69', 'DD Mon YY')",
            "to_date(NULL::text, 'YYYY')",
            "to_timestamp('March 4, 2026 12:06:07.5 am', 'Month DD, YYYY HH:MI:SS.MS AM')::timestamptz",
            """to_timestamp('2026-01-02T03:04 -03:30', 'YYYY-MM-DD"T"HH24:MI TZH:TZM')::timestamptz""",
        ],
    )
    assert klamm.execute("SELECT to_char(to_date('2/1/2026', '%d/%m/%Y'), '%Y-%m-%d')").fetchone() == ("2026-01-02",)
    for call, error in [
        ("to_char(now(), 'DDth')", "not supported at 'th'"),
        ("to_char(1, 'RN')", "not supported"),
        ("to_date('2026-02-30', 'YYYY-MM-DD')", "no such day"),
    ]:
        with pytest.raises(psycopg.Error, match=error):
            klamm.execute(f"SELECT {call}")


def test_json_operators(klamm, postgres, shared_broker):
    document = r'{"a": {"b": [10, 1.50, null, "x\u00e4"]}, "n": 12345678901234567890123.10, "k": 1, "k": "y", "0": true}'
    check(
        klamm,
        postgres,
        [
            "j->>'n'",
            "j->>'k'",
            "(j->'k')::text",
            "j->'a'->>'b'",
            "j->'a'->'b'->>-1",
            "j->'a'->'b'->>2",
            "(j->'a'->'b'->2)::text",
            "j->>'none'",
            "j->>0",
            "j->>'0'",
            "j#>>'{a,b,1}'",
            "(j#>ARRAY['a', 'b', '9'])::text",
            "j->>'k' = 'y'",
            "'y' = j->>'k' AND j->>'none' IS NULL",
            "j->>'k' || 'z'",
            "j->>'k' LIKE 'y%'",
            "j->>'k' IN ('y')",
            "(j#>>'{a,b,0}')::int % 7",
            "'[1]'::jsonb->>0",
        ],
        f"FROM (SELECT '{document}'::json AS j) t",
    )
    shared_broker.produce("nested", [{"to": {"zip": 7, "tags": ["a", "b"]}}], "-H", "h=v")
    shared_broker.sql("""CREATE VIEW zips AS SELECT "to"->>'zip' AS a, "to"->'tags'->>1 AS b, _value->'to'->>'zip' AS c,
        _headers->>'h' AS d FROM nested WHERE "to"->>'zip' = '7'""")
    assert shared_broker.sql("SELECT * FROM zips") == [("7", "b", "7", "v")]
    with pytest.raises(psycopg.Error, match="is no JSON"):
        klamm.execute("SELECT '{1' ->> 'a'")


QUANTIFIED = [f"{sign} {word}" for sign in ["=", "<>", "<", "<=", ">", ">="] for word in ["ANY", "ALL"]]


@pytest.mark.parametrize(("kind", "low", "high"), [("bigint", 1, 2), ("text", "a", "b"), ("numeric(5, 2)", Decimal("0.25"), Decimal(2))])
def test_any_and_all_have_three_values(klamm, postgres, kind, low, high):
    def same(query, parameters=None):
        ours, theirs = (connection.execute(query, parameters).fetchall() for connection in [klamm, postgres])
        assert ours == theirs, (query, parameters)

    def columns(left, right):
        tests = [f"{left} {how}({right})" for how in QUANTIFIED] + [f"NOT ({left} = SOME({right}))"]
        return ", ".join(f"{test} AS c{at}" for at, test in enumerate(tests))

    def literal(value):
        if isinstance(value, list):
            return f"ARRAY[{', '.join(map(literal, value))}]::{kind}[]"
        return "NULL" if value is None else f"'{value}'::{kind}"

    lists = [None, [], [None], [low], [high, None], [low, high]]
    pairs = [(value, items) for items in lists for value in [None, low, high]]
    rows = ", ".join(f"({at}, {literal(value)}, {literal(items)})" for at, (value, items) in enumerate(pairs))
    table = f"pairs_{kind[:4]}"
    for connection in [klamm, postgres]:
        connection.execute(f"CREATE TABLE {table} (id INT, x {kind}, l {kind}[])")
        connection.execute(f"INSERT INTO {table} VALUES {rows}")
    for left in ["x", f"NULL::{kind}", literal(low)]:
        same(f"SELECT {columns(left, 'l')} FROM {table} ORDER BY id")
    same(f"SELECT {columns('x', 'ARRAY[x, NULL]')} FROM {table} ORDER BY id")
    for items in lists:
        same(f"SELECT {columns('x', f'%(l)s::{kind}[]')} FROM {table} ORDER BY id", {"l": items})
        same(f"SELECT x = ANY({literal(items)}) AS a, {literal(low)} = ANY({literal(items)}) AS b FROM {table} ORDER BY id")
    for items in [[high, None], [high] * 5 + [None], []]:
        for condition in ["x = ANY(%s)", "NOT (x = ANY(%s))", "(x = ANY(%s)) IS NULL"]:
            same(f"SELECT id FROM {table} WHERE {condition} ORDER BY id", [items])
    # The optimizer merges the lists of one column.
    lows, highs = (", ".join([literal(value)] * 4) for value in [low, high])
    merged = [f"x IN ({lows}) AND x NOT IN ({highs}, NULL)", f"x = ANY(ARRAY[{lows}]) AND NOT (x = ANY(ARRAY[{highs}, NULL]))"]
    for condition in merged:
        same(f"SELECT id FROM {table} WHERE {condition}")
    for connection in [klamm, postgres]:
        connection.execute(f"DELETE FROM {table} WHERE NOT (x = ANY(%s))", [[high, None]])
        connection.execute(f"DELETE FROM {table} WHERE NOT (x = ANY(l))")
    same(f"SELECT id FROM {table} ORDER BY id")


def test_any_is_a_lookup(shared_broker):
    def plan(condition, *parameters):
        return shared_broker.sql(f"EXPLAIN SELECT * FROM {condition}", parameters=parameters)

    shared_broker.sql("CREATE TABLE indexed AS SELECT 1::int AS id")
    shared_broker.sql("CREATE INDEX ON indexed (id)")
    shared_broker.produce("keyed", [{"key": key, "value": '{"n": 1}'} for key in "ab"], "--json")
    listed = plan("indexed WHERE id IN (1, 2, 5, 7, 9)")
    assert listed[-1][0] == "index"
    assert plan("indexed WHERE id = ANY($1)", [1, 2, 5, 7, 9]) == plan("indexed WHERE id = ANY(ARRAY[1, 2, 5, 7, 9])") == listed
    assert plan("keyed WHERE _key = ANY($1)", ["a", "c"]) == plan("keyed WHERE _key IN ('a', 'c')")
    assert shared_broker.sql("SELECT _key FROM keyed WHERE _key = ANY($1)", parameters=[["a", "c", "d", "e", None]]) == [("a",)]


def test_two_lists_of_one_column_keep_its_null(klamm, postgres):
    for connection in [klamm, postgres]:
        connection.execute("CREATE TABLE two_lists (id INT, n INT, m INT)")
        connection.execute("INSERT INTO two_lists VALUES (1, NULL, 1), (2, 1, 1), (3, 5, 5), (4, 9, 1)")
    for condition in [
        "n IN (1, 2, 3, 4) AND n IN (5, 6, 7, 8)",
        "n NOT IN (1, 2, 3, 4) OR n NOT IN (5, 6, 7, 8)",
        "n IN (1, 2, 3, 4) AND n NOT IN (1, 2, 3, 4, 5)",
        "NOT (n IN (1, 2, 3, 4, 5) OR n NOT IN (1, 2, 3, 4))",
        "n + 1 IN (1, 2) AND n + 1 IN (5, 6) AND n + 1 IN (7, 8)",
        "(n = 1 OR n = 2) AND (n = 5 OR n = 6)",
        "n = ANY(ARRAY[1, 2, 3, 4]) AND n = ANY(ARRAY[5, 6, 7, 8])",
        "n IN (m, 2, 3, 4) AND n IN (5, 6, 7, 8)",
    ]:
        for query in [f"SELECT {condition} AS c FROM two_lists", f"SELECT id FROM two_lists WHERE {condition}"]:
            ours, theirs = (connection.execute(f"{query} ORDER BY id").fetchall() for connection in [klamm, postgres])
            assert ours == theirs, query
