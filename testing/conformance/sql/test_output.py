"""How results reach people: warnings by every way in, text that stays text, and values that don't change on the way."""

import codecs
import contextlib
import csv
import decimal
import http.client
import io
import json
import os
import pty
import re
import socket
import subprocess
import tty
import unicodedata

import pyarrow.ipc
import pytest
from harness import KLAMM, Refused, eventually

# A window title by OSC, an 8-bit CSI, a return to the start of the line, DEL, overrides of the direction, and what looks like an escape.
HOSTILE = "a\x1b]0;title\x07\x9b2J\r\t\x7f\u202eb\u2066 C:\\temp \\u001b"


@pytest.fixture(scope="module")
def broker(start_shared):
    """The topic `torn` has a record that is no JSON, so a statement that reads it has a warning."""
    broker = start_shared()
    broker.klamm("produce", "torn", input='{"n":1}\n{"n":\n{"n":2}\n')
    broker.produce("hostile", [{"s": HOSTILE}])
    return broker


@pytest.fixture(params=["local", "server"])
def shell(request, broker):
    """The start of a command line."""
    return [KLAMM, "-b", broker.address, "sql", *(["--server", broker.http] if request.param == "server" else [])]


def run(broker, command, **more):
    return subprocess.run(command, env=broker.environment, capture_output=True, **more)


def on_terminal(broker, command):
    """All that a terminal gets from standard output and standard error."""
    screen, device = pty.openpty()
    tty.setraw(device)
    shown = b""
    with (
        subprocess.Popen(command, env=broker.environment, stdin=subprocess.DEVNULL, stdout=device, stderr=device),
        open(screen, "rb", 0) as file,
    ):
        os.close(device)
        # Linux ends it with EIO.
        with contextlib.suppress(OSError):
            while more := file.read(4096):
                shown += more
    # The line of progress is the shell's own.
    return re.sub(r"\d+ % of \d+ records|\r\x1b\[K", "", shown.decode())


def unescaped(text):
    return re.sub(r"\\u([0-9a-f]{4})", lambda escape: chr(int(escape[1], 16)), text)


def text(broker, sql, form):
    return broker.post(sql, format=form).read().decode()


def post_raw(broker, body):
    """The status and the answer, with every digit."""
    with contextlib.closing(http.client.HTTPConnection(broker.http)) as connection:
        connection.request("POST", "/api/v1/sql", body, {"Content-Type": "application/json"})
        response = connection.getresponse()
        return response.status, json.load(response, parse_float=decimal.Decimal)


def test_warnings_by_http(broker):
    assert list(json.load(broker.post("SELECT 1"))) == ["columns", "rows"]
    answer = json.load(broker.post("SELECT sum(n) AS n FROM torn"))
    assert list(answer) == ["columns", "rows", "warnings"] and answer["rows"] == [{"n": 3}]
    assert "torn[0] offset 1" in answer["warnings"][0]

    def with_header():
        with broker.post("SELECT sum(n) AS n FROM torn", format="arrow") as response:
            return pyarrow.ipc.open_stream(response.read()).read_all().to_pylist(), json.loads(response.headers.get("klamm-warnings", "[]"))

    eventually(with_header, ([{"n": 3}], answer["warnings"]))

    long = "SELECT n, repeat('x', 100000) FROM torn"
    assert len(text(broker, long, "csv").splitlines()) == 4
    host, port = broker.http.split(":")
    with socket.create_connection((host, int(port))) as connection:
        body = json.dumps({"sql": long, "format": "csv"})
        head = f"POST /api/v1/sql HTTP/1.1\r\nHost: {host}\r\nTE: trailers\r\nConnection: close\r\nContent-Type: application/json"
        connection.sendall(f"{head}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        name, value = connection.makefile("rb").read().split(b"\r\n0\r\n")[1].split(b":", 1)
    assert (name, json.loads(value)) == (b"klamm-warnings", answer["warnings"])


def test_warnings_in_the_shell(broker, shell):
    statements = """SELECT n, repeat('x', 100000) AS x FROM torn WHERE n = 1; SELECT 7 AS n;
        CREATE OR REPLACE TABLE kept AS SELECT n FROM torn; INSERT INTO kept SELECT n FROM torn"""
    done = run(broker, [*shell, "-o", "csv", "-c", statements], text=True)
    assert done.returncode == 0 and "warning" not in done.stdout and "\nn\n7\n" in done.stdout, done.stderr
    assert [line.startswith("warning: ") and "torn[0] offset 1" in line for line in done.stderr.splitlines()] == [True] * 3


@pytest.mark.parametrize("form", ["table", "markdown", "csv", "ndjson"])
def test_no_control_character_reaches_a_terminal(broker, shell, form):
    statements = f'SELECT s AS "{HOSTILE}" FROM hostile; SELECT CAST(s AS INT) FROM hostile'
    rows, error = on_terminal(broker, [*shell, "-o", form, "-c", statements]).split("klamm: ")
    assert [sign for sign in rows + error if unicodedata.category(sign) in ("Cc", "Cf") and sign != "\n" or sign == "\ufffd"] == []
    assert HOSTILE in unescaped(error)
    if form == "ndjson":
        assert json.loads(rows) == {HOSTILE: HOSTILE}
    else:
        assert unescaped(re.sub(r"\\(.)", r"\1", rows) if form == "markdown" else rows).count(HOSTILE) == 2


def test_binary_is_for_pipes_and_pipes_are_exact(broker, shell):
    assert "arrow is binary" in on_terminal(broker, [*shell, "-o", "arrow", "-c", "SELECT s FROM hostile"])
    assert run(broker, [*shell, "-o", "csv", "-c", "SELECT s FROM hostile"]).stdout.decode() == f's\n"{HOSTILE}"\n'


def test_values_forge_no_rows_and_no_markup(broker):
    assert text(broker, "SELECT unnest(['a\nb', 'c\r\n']) AS s", "box").splitlines()[3:-1] == ["│ a      ↵│", "│ b       │", "│ c\\u000d↵│"]
    cells = {
        "<img src=x>": "&lt;img src=x&gt;",
        "&lt;": "&amp;lt;",
        "![a](b)": "!\\[a\\](b)",
        "\\|": "\\\\\\|",
        "*a* `b` _c_ d_e": "\\*a\\* \\`b\\` \\_c\\_ d_e",
        "a\nb": "a<br>b",
    }
    found = text(broker, f"""SELECT unnest([{", ".join(f"'{cell}'" for cell in cells)}]) AS "<b>" """, "markdown")
    assert found.splitlines() == ["| &lt;b&gt; |", "|---|", *(f"| {cell} |" for cell in cells.values())]


def test_csv_for_spreadsheets(broker):
    formulas = ["=1+1", "+1", "-2+3", "@SUM(A1)", "\t=1", "\r=1", "\n=1", "  =1", "＝1", "＋1", "－1", "＠a", '=A1&",=1"']
    plain = ["grün", "a=b", 'a",=1']
    values = ", ".join(f"'{value}'" for value in formulas + plain)
    found = broker.post(
        f"""SELECT unnest([{values}]) AS "=a", -5 AS i, -0.25::DECIMAL(3, 2) AS d, '-inf'::DOUBLE AS f""", format="safe-csv"
    ).read()
    assert found.startswith(codecs.BOM_UTF8)
    rows = list(csv.reader(io.StringIO(found.decode("utf-8-sig"), newline=""), quoting=csv.QUOTE_NONNUMERIC))
    assert rows == [["'=a", "i", "d", "f"], *([value, -5, -0.25, "'-inf"] for value in [f"'{formula}" for formula in formulas] + plain)]


def test_csv_tells_null_from_empty(broker):
    assert text(broker, "SELECT '' AS a, NULL::TEXT AS b, '=1' AS c", "csv") == 'a,b,c\n"",,=1\n'
    assert text(broker, "SELECT NULL::TEXT AS a", "csv") == 'a\n""\n'


def test_json_loses_no_value(broker):
    floats = "SELECT unnest(['NaN', 'inf', '-inf', '0.1', NULL])::REAL AS f"
    expected = ["NaN", "Infinity", "-Infinity", 0.1, None]
    assert broker.sql(f"SELECT f, [{{'g': f}}] FROM ({floats})") == [(value, [{"g": value}]) for value in expected]
    broker.sql("CREATE TABLE floats (n INT, f REAL) WITH (format = 'json')")
    broker.sql(f"INSERT INTO floats SELECT 1, f FROM ({floats})")
    assert [json.loads(record["value"])["f"] for record in broker.records("floats")] == expected
    assert broker.sql("SELECT f FROM floats ORDER BY _offset") == [(value,) for value in expected]

    answer = json.load(broker.post("SELECT * FROM (SELECT 1 AS id, 2 AS id_1) a, (SELECT 3 AS id) b"))
    assert answer["rows"] == [{"id": 1, "id_1": 2, "id_2": 3}] and [column["name"] for column in answer["columns"]] == [
        "id",
        "id_1",
        "id_2",
    ]
    assert broker.sql("SELECT DATE '9999-12-31', '9999-12-31 23:59:59.999999'::TIMESTAMP(6)") == [
        ("9999-12-31", "9999-12-31T23:59:59.999999")
    ]


@pytest.mark.parametrize("form", ["json", "csv", "table", "markdown"])
def test_a_value_without_text_is_an_error(broker, form):
    time = "to_timestamp_seconds(9000000000000000000)"
    for value in [time, f"[{{'t': {time}}}]"]:
        with pytest.raises(Refused, match="400 .*the column far can't be written"):
            broker.post(f"SELECT 1 AS near, {value} AS far", format=form)


def test_parameters_keep_their_digits(broker):
    numbers = [
        "12345678901234567.89",
        "123456789012345678901234",
        "18446744073709551615",
        "-9223372036854775809",
        "9" * 60 + ".5",
        "0.1",
        "1e300",
        "7",
    ]
    sql = "SELECT " + ", ".join(f"${number + 1}" for number in range(len(numbers) + 1))
    _, answer = post_raw(broker, f'{{"sql": "{sql}", "parameters": [{", ".join(numbers)}, [1.10, " a"]]}}')
    assert list(answer["rows"][0].values()) == [*map(decimal.Decimal, numbers), '[1.10," a"]']
    assert [column["type"] for column in answer["columns"][5:8]] == ["Float64", "Float64", "Int64"]
    status, answer = post_raw(broker, '{"sql": "SELECT $1", "parameters": [1e400]}')
    assert status == 400 and "$1: no type holds the number 1e400" in answer["error"]

    broker.sql("CREATE TABLE amounts (cents DECIMAL(20, 2), fine DECIMAL(38, 20))")
    post_raw(
        broker, '{"sql": "INSERT INTO amounts VALUES ($1, $2), ($3, $4)", "parameters": [12345678901234567.89, 0.1, 1.005, 1234567.891]}'
    )
    _, answer = post_raw(broker, '{"sql": "SELECT * FROM amounts ORDER BY cents DESC"}')
    assert [value for row in answer["rows"] for value in row.values()] == [
        *map(decimal.Decimal, ["12345678901234567.89", "0.1", "1.01", "1234567.891"])
    ]


def test_scripts_as_editors_save_them(broker):
    script = "-- grün\r\nSELECT 'grün' AS a;\r\n\r\nSELECT 2 AS b\r\n"
    command = [KLAMM, "-b", broker.address, "sql", "--server", broker.http, "-o", "csv"]
    for encoding in ["utf-8", "utf-16-le", "utf-16-be"]:
        assert run(broker, command, input=("\ufeff" + script).encode(encoding)).stdout.decode() == "a\ngrün\nb\n2\n"
    for encoding, cause in [("utf-16-le", "UTF-16 without a byte order mark"), ("cp1252", "not UTF-8 in line 1")]:
        done = run(broker, command, input=script.encode(encoding))
        assert done.returncode == 1 and cause in done.stderr.decode()
