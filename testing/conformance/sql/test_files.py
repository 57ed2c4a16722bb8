"""Files as people and other engines save them. One broker reads them all, and DuckDB judges where it can read them."""

import bz2
import csv
import datetime
import decimal
import gzip
import io
import json
import lzma
import re

import duckdb
import fastavro
import pyarrow
import pyarrow.parquet
import pytest
from harness import Refused

CLEAN = 'zip,city,price,day\n01067,Köln,1234.5,2026-01-31\n20095,"a ""b"",;\nc",-0.25,2026-02-01\n80331,,7,\n'
ROWS = list(csv.reader(io.StringIO(CLEAN)))


@pytest.fixture(scope="module")
def broker(start_shared):
    return start_shared("sql.files=f")


def save(broker, name, data):
    path = broker.folder / "f" / name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(data.encode() if isinstance(data, str) else data)
    return f"'{path}'"


def ask(broker, sql):
    """The rows, and all warnings as one text."""
    answer = json.load(broker.post(sql))
    return answer["rows"], "\n".join(answer.get("warnings", []))


def judge(sql):
    rows = duckdb.sql(sql)
    return json.loads(json.dumps([dict(zip(rows.columns, row, strict=True)) for row in rows.fetchall()], default=str))


def written(rows=ROWS, **dialect):
    text = io.StringIO()
    csv.writer(text, **dialect).writerows(rows)
    return text.getvalue()


def spelled(prices, days, **dialect):
    return written([ROWS[0]] + [[*row[:2], price, day] for row, price, day in zip(ROWS[1:], prices, days, strict=True)], **dialect)


def zstd(data):
    return pyarrow.compress(data, "zstd", asbytes=True)


def parquet(table, **options):
    pyarrow.parquet.write_table(pyarrow.table(table), data := io.BytesIO(), **options)
    return data.getvalue()


def avro(fields, rows, **options):
    schema = {"type": "record", "name": "r", "fields": [{"name": name, "type": kind} for name, kind in fields.items()]}
    fastavro.writer(data := io.BytesIO(), fastavro.parse_schema(schema), rows, **options)
    return data.getvalue()


def test_each_form_gives_the_clean_result(broker):
    expected, data = judge(f"FROM {save(broker, 'clean.csv', CLEAN)}"), CLEAN.encode()
    german = spelled(["1.234,50", "-0,25", "7"], ["31.01.2026", "1.2.2026", ""], delimiter=";")
    padded = [["", *row, ""] for row in [["Prices", "", "", ""], [""] * 4, *ROWS[:2], [""] * 4, *ROWS[2:], [""] * 4]]
    for name, form, warning in [
        ("clean.csv", CLEAN, ""),
        ("upper.CSV", CLEAN.rstrip(), ""),
        ("tabs.tsv", written(delimiter="\t"), ""),
        ("pipes.txt", written(delimiter="|"), ""),
        ("quoted.csv", written(quoting=csv.QUOTE_ALL), ""),
        ("apostrophes.csv", written(quoting=csv.QUOTE_ALL, quotechar="'"), ""),
        ("escaped.csv", written(doublequote=False, escapechar="\\"), ""),
        ("mac.csv", written(quoting=csv.QUOTE_ALL, lineterminator="\r"), ""),
        ("hint.csv", "sep=;\r\n" + written(delimiter=";"), ""),
        ("german.csv", german, ""),
        ("mark.csv", german.encode("utf-8-sig"), ""),
        ("english.csv", spelled(["1,234.50", "-0.25", "7"], ["1/31/2026", "2/1/2026", ""]), ""),
        ("named.csv", spelled(["1'234.5", "\u22120.25", "7"], ["31 Jan 2026", "February 1, 2026", ""]), ""),
        ("french.csv", spelled(["1\u202f234,5", "-0,25", "7"], ["31/01/2026", "01/02/2026", ""], delimiter=";"), ""),
        ("unicode.txt", written(delimiter="\t").encode("utf-16"), ""),
        ("title.csv", "Prices, by city\n\n" + german, "title rows .*: 1, .*Prices"),
        ("padded.csv", written(padded, delimiter=";"), "title rows.*\n.*empty cells.*: 2"),
        ("blank.csv", "\n" + CLEAN.replace("31\n", "31\n\n") + "\n", ""),
        ("joined.csv", written([*ROWS[:2], ROWS[0], *ROWS[2:]]), "repeated headers.*line 3"),
        ("members.csv.gz", gzip.compress(data[:30]) + gzip.compress(data[30:]), ""),
        ("frames.csv.zst", zstd(data[:30]) + zstd(data[30:]), ""),
        ("a.csv.bz2", bz2.compress(data), ""),
        ("a.csv.xz", lzma.compress(data), ""),
    ]:
        rows, warnings = ask(broker, f"SELECT * FROM {save(broker, name, form)}")
        assert (name, rows) == (name, expected)
        assert re.search(warning or "^$", warnings), (name, warnings)


@pytest.mark.parametrize("encoding", ["windows-1252", "windows-1250", "koi8-r", "shift_jis", "utf-16le", "utf-16be"])
def test_an_encoding_is_named_and_never_guessed(broker, encoding):
    city = {"windows-1252": "Köln", "windows-1250": "Łódź", "koi8-r": "Омск", "shift_jis": "東京"}.get(encoding, "Ulm")
    file = save(broker, f"{encoding}.csv", f"city,n\n{city},1\n".encode(encoding))
    with pytest.raises(Refused, match="state the encoding"):
        broker.sql(f"SELECT * FROM {file}")
    assert broker.sql(f"SELECT * FROM read_csv({file}, encoding => '{encoding}')") == [(city, 1)]


def test_a_table_with_declared_columns_refuses_utf16(broker):
    file = save(broker, "wide.csv", "name\nabc\ndef".encode("utf-16"))
    with pytest.raises(Refused, match="wide.csv is not UTF-8"):
        broker.sql(f"CREATE EXTERNAL TABLE wide (name TEXT) STORED AS CSV LOCATION {file}")


def test_clean_files_keep_their_header(broker):
    for text in [
        "land,2026-01-01,2026-01-02\nx,1,2\ny,3,4\n",
        "id,v\n,\nx,NA\ny,2\nz,3\n",
        "id,v\r\n\r\nx,NA\r\n\r\ny,2\r\n\r\nz,3\r\n",
        "a;b\nx\ny\n",
    ]:
        query = f"SELECT * FROM {save(broker, 'plain.csv', text)}"
        assert (text, broker.objects(query)) == (text, judge(query))


def test_what_is_ambiguous_has_a_warning_and_an_option(broker):
    for text, guessed, warning, option, stated in [
        ("a;b\nx;1.234\n", [("x", "1.234")], "ambiguous numbers.*decimal =>", "decimal => ','", [("x", 1234)]),
        ("a;b\n0,5;1.234\n", [(0.5, 1234)], "1.234 as 1234", "all_varchar => true", [("0,5", "1.234")]),
        ('a,b\nx,"1,234"\n', [("x", "1,234")], "ambiguous numbers", "decimal = '.'", [("x", 1234)]),
        ("a\n01/02/2024\n", [("01/02/2024",)], "ambiguous dates.*dates =>", "dates => 'dmy'", [("2024-02-01",)]),
        ("x,1\ny,2\n", [("x", 1), ("y", 2)], "header => true", "header => true", [("y", 2)]),
        ("land,2024,2025\nx,1,2\n", [("x", 1, 2)], "header => false", "header => false", [("land", 2024, 2025), ("x", 1, 2)]),
        ("land,2024\nx,1\n", [("x", 1)], "header => false", "header => false", [("land", 2024), ("x", 1)]),
        ("0,1,2\n5,6,7\n", [(5, 6, 7)], "header => false", "header => false", [(0, 1, 2), (5, 6, 7)]),
        ("a,b\n1,2\n,\n", [(1, 2), (None, None)], "empty_rows", "empty_rows => 'skip'", [(1, 2)]),
        ("a\n1\n2\nNA\n", [("1",), ("2",), ("NA",)], "several types", "nullstr => 'NA'", [(1,), (2,), (None,)]),
        ("Towns\na;b\nc;d\n", [("a;b",), ("c;d",)], "skip => 1", "skip => 1", [("c", "d")]),
    ]:
        file = save(broker, "doubt.csv", text)
        rows, warnings = ask(broker, f"SELECT * FROM {file}")
        assert [tuple(row.values()) for row in rows] == guessed and re.search(warning, warnings), (text, rows, warnings)
        assert broker.sql(f"SELECT * FROM read_csv({file}, {option})") == stated
    for text, warning in [
        ("a\n$9\n$10\n", "with units"),
        ("a\n1/2/24\n", "two digits"),
        ("a,b\nx,1\nTotal,1\n", "like a sum"),
        ("", "empty files"),
    ]:
        assert warning in ask(broker, f"SELECT {'*' if text else 'count(*)'} FROM {save(broker, 'doubt.csv', text)}")[1]
    names = save(broker, "names.csv", "a,a,,a_1\n1,2,3,4\n")
    assert broker.objects(f"SELECT * FROM {names}") == [{"a": 1, "a_2": 2, "column_3": 3, "a_1": 4}]
    # One value with a semicolon makes no titles of the rows above it.
    lists = save(broker, "lists.csv", "c\nv\na;b\n")
    assert broker.sql(f"SELECT c FROM {lists}") == [("v",), ("a;b",)]


def test_errors_name_the_place_and_the_cause(broker):
    container = avro({"n": "long"}, [{"n": n} for n in range(100)])
    for name, data, why in [
        ("footer.csv", 'a,b\n1,"x\ny"\n2 rows\n', "footer.csv line 4: expected 2 cells.*found 1.*ignore_errors"),
        ("grows.csv", "a,b\n1,2\n" + "1,2,3\n" * 5, "line 3: expected 2 cells.*found 3"),
        ("open.csv", 'a,b\n1,"x\n2,y\n', "line 2: a quote is not closed"),
        ("stray.csv", 'a,b\n1,"x\n2,"y"\n', "line 2: a quote is not closed"),
        ("mixed.csv", "a\nä\n".encode() + b"\xe4\n", "line 3: .*not UTF-8.*encoding =>"),
        ("cut.csv.gz", gzip.compress(CLEAN.encode())[:-9], "cut off"),
        ("cut.csv.zst", zstd(CLEAN.encode())[:-3], "cut off"),
        ("cut.avro", container[:-20], "cut.avro .*cut off"),
        ("line.ndjson", '{"a":1}\n\noops\n', "line.ndjson line 3: not a JSON object"),
        ("cut.json", '[{"a":1},\n{"a":2}', "line 2: .*ends within"),
        ("numbers.json", "[1, 2]", "line 1: not a JSON object"),
        ("book.xlsx", b"PK\3\4\0\0", "save the sheet as CSV"),
        ("book.csv", b"PK\3\4\0\0", "save the sheet as CSV"),
        ("a.yaml", "a: 1\n", "format of .*a.yaml is not known"),
        ("no.parquet", CLEAN, "no.parquet .*Parquet"),
    ]:
        with pytest.raises(Refused, match=why):
            broker.sql(f"SELECT count(*) FROM {save(broker, name, data)}")
    for call in ["read_csv('f/footer.csv'", "read_json('f/line.ndjson'"]:
        rows, warnings = ask(broker, f"SELECT a FROM {call}, ignore_errors => true)")
        assert rows == [{"a": 1}] and "left out: 1" in warnings
    for source, why in [
        ("read_csv('f/footer.csv', colour => 1)", "no option colour"),
        ("read_csv('log')", "403"),
        ("read_csv(['f/footer.csv', 'log'])", "403"),
        ("'f/../*'", "403"),
        ("'./'", "403"),
        ("'f*/**'", "403"),
        ("'orders.v1'", "no table or topic"),
    ]:
        with pytest.raises(Refused, match=why):
            broker.sql(f"SELECT * FROM {source}")


def test_json_in_each_layout(broker):
    objects = [{"z": 1, "a": {"b": ['}"]', "ä"]}}, {"z": 2.5, "a": None}]
    lines = "".join(json.dumps(one) + "\n" for one in objects)
    for name, text in [
        ("lines.jsonl", "\ufeff" + lines.replace("\n", "\r\n\r\n")),
        ("array.json", json.dumps(objects)),
        ("lines.log", lines),
        ("pretty.JSON", json.dumps(objects, indent=2).encode("utf-16")),
        ("stream.json", "".join(json.dumps(one, indent=1) for one in objects)),
    ]:
        assert broker.sql(f"SELECT * FROM {save(broker, name, text)}") == [tuple(one.values()) for one in objects]


def test_late_values_and_line_breaks_in_a_large_file(broker):
    rows = (
        [["n", "zip", "price", "note", ""]]
        + [[n, 10000 + n, n, f'{n},1,2,"\n{"x" * 100}\n3,4,5,', ""] for n in range(6000)]
        + [[-1, "01067", 0.5, "ä", "late"]]
    )
    query = "SELECT count(*) AS n, min(zip) AS zip, sum(price) AS price, sum(length(note)) AS signs, max(note) AS note FROM "
    expected = judge(query + f"read_csv({save(broker, 'large.csv', written(rows))}, sample_size = -1)")
    for name, data in [("large.csv", written(rows)), ("wide.csv.gz", gzip.compress(written(rows).encode("utf-16"), 0))]:
        assert broker.objects(query + save(broker, name, data)) == expected
    broker.sql(f"CREATE TABLE large AS SELECT * FROM {save(broker, 'copied.csv', written(rows))}")
    assert broker.sql("SELECT zip, price, column_5 FROM large WHERE n < 0") == [("01067", 0.5, "late")]
    days = save(broker, "days.csv", "day\n" + "01/01/2026\n" * 2100 + "01/31/2026\n02/01/2026\n")
    assert broker.sql(f"SELECT max(day) FROM {days}") == [("2026-02-01",)]
    late = save(broker, "late.json", json.dumps([{"p": 1, "pad": "x" * 100}] * 5000 + [{"p": 2.9, "new": True}]))
    assert broker.objects(f"SELECT * FROM {late} WHERE p > 1") == [{"p": 2.9, "pad": None, "new": True}]


def test_folders_globs_and_partitions(broker):
    for name, text in [
        ("a.csv", "n,x\n1,a\n"),
        ("in/b.csv", "x;n;y\nb;2,5;c\n"),
        ("in/deep/c.csv", "n\n4\n"),
        ("in/.hidden.csv", "n\n8\n"),
        ("_SUCCESS", "ok"),
        ("empty.csv", ""),
    ]:
        save(broker, f"tree/{name}", text)
    for source, total in [("tree/**/*.csv", 7.5), ("tree", 7.5), ("tree/", 7.5), ("tree/*.csv", 1), ("tree/*/?.csv", 2.5)]:
        assert broker.sql(f"SELECT sum(n) FROM 'f/{source}'") == [(total,)]
    assert "without the column y" in ask(broker, "SELECT y FROM 'f/tree/'")[1]
    assert broker.sql("SELECT n FROM " + save(broker, "copy [1].csv", "n\n1")) == [(1,)]
    for n, folder in enumerate(["year=2025/zip=01067", "year=2026/zip=a%2Fb", "year=2026/zip=__HIVE_DEFAULT_PARTITION__"]):
        for extension, data in [("parquet", parquet({"n": [n]})), ("csv", f"n\n{n}\n"), ("avro", avro({"n": "long"}, [{"n": n}]))]:
            save(broker, f"{extension}/{folder}/part.{extension}", data)
    for kind in ["parquet", "csv", "avro"]:
        assert broker.sql(f"SELECT * FROM 'f/{kind}/**/*.{kind}' ORDER BY n") == [(0, 2025, "01067"), (1, 2026, "a/b"), (2, 2026, None)]
        assert broker.sql(f"SELECT count(*), count(zip) FROM 'f/{kind}/' WHERE year = 2026") == [(2, 1)]
    save(broker, "csv/year=2024/zip=1/broken.csv", "n\n1\n1,2\n")
    assert broker.sql("SELECT sum(n) FROM 'f/csv/' WHERE year > 2024") == [(3,)]


def test_parquet_and_avro_files_that_differ(broker):
    save(broker, "p/1.parquet", parquet({"n": pyarrow.array([1], "int32"), "d": [decimal.Decimal("1.5")], "s": [{"a": 1}], "k": [9]}))
    save(
        broker,
        "p/2.parquet",
        parquet({"d": [decimal.Decimal("100.25")], "n": [2.5], "s": [{"b": "x", "a": 2}], "k": ["10x"], "new": [True]}),
    )
    query = "SELECT n, CAST(d AS DOUBLE) AS d, s, k, new FROM {} WHERE k > '1' ORDER BY n"
    rows, warnings = ask(broker, query.format("'f/p/*.parquet'"))
    assert rows == judge(query.format(f"read_parquet('{broker.folder}/f/p/*.parquet', union_by_name = true)"))
    assert "column k" in warnings and "column new" in warnings
    times = [datetime.datetime(9999, 12, 31), datetime.datetime(1, 1, 1, 0, 0, 1)]
    spark = save(broker, "spark.parquet", parquet({"t": times}, use_deprecated_int96_timestamps=True, store_schema=False))
    broker.sql(f"CREATE EXTERNAL TABLE spark STORED AS PARQUET LOCATION {spark}")
    for source in [spark, "spark"]:
        assert broker.sql(f"SELECT t FROM {source}") == [(time.isoformat(),) for time in times]
    suit = {"type": "enum", "name": "suit", "symbols": ["A", "B"]}
    save(broker, "av/1.avro", avro({"n": "int", "e": suit}, [{"n": n, "e": "B"} for n in range(3000)], codec="deflate", sync_interval=500))
    save(broker, "av/2.avro", avro({"t": ["null", "string"], "n": "double"}, [{"n": 0.5, "t": "x"}]))
    assert broker.sql("SELECT count(*), sum(n), max(e), max(t) FROM 'f/av/*.avro'") == [(3001, 4498500.5, "B", "x")]


def test_what_copy_wrote_reads_back(broker):
    for number, values in enumerate(
        [
            "(1, 0.125, 'a,\"b\"\nc', '01067', DATE '9999-12-31', true, TIMESTAMP '2026-01-01 01:02:03.5'),"
            " (NULL, NULL, NULL, NULL, NULL, NULL, NULL)",
            "('a;b'), ('c;d'), (NULL), ('column1')",
            "(' a', 'b|c'), ('d\t', ' ')",
            "(NULL, 'x', NULL), ('a', 'b', 'c'), ('d', 'e', 'f')",
            "(1.234), (5.678)",
        ]
    ):
        broker.sql(f"COPY (VALUES {values}) TO 'f/copy{number}.csv'")
        assert broker.objects(f"SELECT * FROM 'f/copy{number}.csv'") == broker.objects(f"VALUES {values}")


def test_external_tables(broker):
    save(broker, "e/k=01/a.csv", "a;b\n1.234;x\n")
    save(broker, "e/old/a.csv", "a;b\n5;y\n")
    save(broker, "e.json", '{"n": 2.9}\n')
    for definition, expected in [
        ("STORED AS CSV LOCATION 'f/e/' OPTIONS (decimal ',')", [(1234, "x", "01")]),
        ("STORED AS CSV LOCATION 'f/e/old/a.csv' OPTIONS ('format.delimiter' ';', 'format.has_header' 'false')", [("a", "b"), ("5", "y")]),
        ("(p INT, q TEXT) STORED AS CSV LOCATION 'f/e/old/' OPTIONS ('format.delimiter' ';')", [(5, "y")]),
        ("(n DOUBLE, m TEXT) STORED AS JSON LOCATION 'f/e.json'", [(2.9, None)]),
    ]:
        broker.sql(f"CREATE OR REPLACE EXTERNAL TABLE e {definition}")
        assert broker.sql("SELECT * FROM e") == expected
    broker.sql("CREATE OR REPLACE EXTERNAL TABLE e (n INT) STORED AS JSON LOCATION 'f/e.json'")
    with pytest.raises(Refused, match="e.json line 1: field n"):
        broker.sql("SELECT * FROM e")


def test_csv_topics_have_dialects(broker):
    lines = "city;price\nKöln;1.234,5\nUlm;2,25\n"
    for topic, encoding in [("marked", "utf-8-sig"), ("ansi", "cp1252")]:
        broker.klamm("topic", "create", topic, "-p", "1", "-c", "klamm.sql.format=csv")
        broker.klamm("produce", topic, "--encoding=binary", save(broker, "lines", lines.encode(encoding)).strip("'"))
    rows, warnings = ask(broker, "SELECT min(column_1) AS city, sum(column_2) AS total FROM marked")
    assert rows == [{"city": "Köln", "total": 1236.75}] and "offset 0: a header" in warnings
    assert "not UTF-8" in broker.sql("SELECT _decode_error FROM ansi WHERE _offset = 1")[0][0]
    broker.sql("CREATE TABLE prices (city TEXT, price DOUBLE) WITH (format = 'csv', topic = 'marked')")
    broker.sql("INSERT INTO prices (city, price) VALUES ('Hof', 1.125)")
    assert broker.sql("SELECT _value, price FROM prices WHERE _offset > 1 ORDER BY _offset") == [("Ulm;2,25", 2.25), ("Hof;1,125", 1.125)]
