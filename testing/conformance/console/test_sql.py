"""The SQL editor, and the state of the materialized views."""

import csv
import json

import pytest
from harness import MARKUP, segment
from klamm_harness import eventually
from playwright.sync_api import expect


def sql(broker, statement):
    return broker.call("POST", "/api/v1/sql", {"sql": statement})["rows"]


def run(console, statement):
    console.field("Statement").fill(statement)
    console.field("Statement").press("Control+Enter")


@pytest.mark.optional
def test_values_are_exact_in_the_table_and_safe_in_the_export(broker, visit):
    text, name = MARKUP.replace("'", "''"), MARKUP.replace('"', '""')
    statement = f"""SELECT 9223372036854775807 AS "2", '-12345678901234567890.10'::DECIMAL(30, 2) AS "1", NULL AS "__proto__", '' AS e,
        '=1+1' AS f, [9007199254740993] AS l, '{text}]}}\\' AS "{name}", a.id, b.id FROM (SELECT 1 AS id) a, (SELECT 2 AS id) b"""
    console = visit(broker, f"sql?statement={segment(statement)}")
    console.click("Run")
    names = ["2", "1", "__proto__", "e", "f", "l", MARKUP, "id", "id_1"]
    numbers, rest = ["9223372036854775807", "-12345678901234567890.10"], ["[9007199254740993]", MARKUP + "]}\\", "1", "2"]
    eventually(lambda: console.rows("Result"), [[*numbers, "null", "empty", "=1+1", *rest]])
    expect(console.page.get_by_role("columnheader")).to_have_text(names)
    with console.page.expect_download() as download:
        console.click("Export CSV")
    lines = download.value.path().read_text("utf-8-sig").splitlines()
    assert list(csv.reader(lines)) == [names, [*numbers, "", "", "'=1+1", *rest]]
    assert lines[1].startswith(",".join([*numbers, "", '""']))


@pytest.mark.optional
def test_an_incomplete_result_says_so(broker, visit):
    console = visit(broker, "sql")
    run(console, "SELECT * FROM generate_series(1, 1000000000000)")
    console.sees("The result is cut at 10,000 rows.")
    console.sees("1 to 100 of 10,000")
    run(console, "SELECT repeat('x', 1000000) FROM generate_series(1, 20)")
    console.sees("The result is cut at 16 MiB.")

    def failure():
        # JSON has no form for the time in the second batch of rows.
        run(console, "SELECT value, to_timestamp_seconds(value / 9000 * 9000000000000000) AS far FROM generate_series(1, 9999) ORDER BY 1")
        return console.page.get_by_role("main").get_by_role("alert").inner_text()

    # A browser that lags drops what it has not read when the connection breaks off, and the page can only report the break.
    eventually(lambda: "far" in failure())
    console.sees("The statement failed after 8,192 rows.")
    run(console, "SELECT max(value % 7) FROM generate_series(1, 1000000000000)")
    console.click("Cancel")
    console.sees("Cancelled")


@pytest.mark.optional
def test_a_url_runs_nothing_and_deleting_needs_the_name(broker, visit):
    sql(broker, 'CREATE TABLE "sql_Kept" AS SELECT 1 AS id')
    insert = 'INSERT INTO "sql_Kept" VALUES (2)'
    console = visit(broker, f"sql?search=sql_kept&statement={segment(insert)}")
    expect(console.field("Statement")).to_have_value(insert)
    expect(console.page.get_by_role("list", name="Tables and topics")).to_contain_text("sql_Kept")
    console.sees("Each topic is a table.")
    for statement in [
        '/* a /* nested */ comment */ delete -- all\nfrom "sql_Kept"',
        ';TRUNCATE TABLE"sql_Kept"',
        'CREATE OR REPLACE TABLE "sql_Kept" AS SELECT 2',
        "WITH a AS (SELECT 'drop x') UPDATE \"sql_Kept\" SET id = 3",
    ]:
        run(console, statement)
        expect(console.dialog.locator("small code")).to_have_text("sql_Kept")
        console.click("Cancel")
        expect(console.dialog).to_have_count(0)
    run(console, "SELECT id, 'drop table x' AS \"delete\" FROM \"sql_Kept\"")
    eventually(lambda: console.rows("Result"), [["1", "drop table x"]])
    run(console, 'DROP TABLE IF EXISTS "sql_Kept"')
    console.confirm("sql_Kept", "Run")
    console.sees("Done in")
    expect(console.page.get_by_role("list", name="Tables and topics")).to_have_count(0)
    assert "sql_Kept" not in [row["name"] for row in sql(broker, "SHOW TABLES")]


@pytest.mark.optional
def test_a_topic_is_queried_charted_and_followed_by_a_view(broker, visit):
    broker.klamm("topic", "create", "sql.Sales")
    sales = [json.dumps({"item": item, "price": price}) for item, price in [("lamp", 30), ("desk", 120), ("chair", 45), ("lamp", 25)]]
    broker.klamm("produce", "sql.Sales", lines="\n".join([*sales, "no JSON\n"]))
    sql(broker, 'CREATE MATERIALIZED VIEW sql_shares AS SELECT item, 100 / price AS share FROM "sql.Sales"')
    console = visit(broker, "sql?search=sql")
    console.click("sql.Sales topic")
    console.click("Run")
    console.sees("5 rows in")
    console.sees("not a JSON object")
    console.audit("sql")
    run(console, 'SELECT item, sum(price) AS total, max(price) AS top\nFROM "sql.Sales" WHERE price > 0\nGROUP BY item ORDER BY total')
    console.click("Bars")
    console.field("top").check()
    expect(console.page.locator("figcaption > span")).to_have_text(["total 120", "top 120"])
    console.audit("sql-chart")
    console.click("Line")
    console.field("X axis").select_option(label="top")
    console.page.reload()
    console.click("Run")
    expect(console.field("X axis")).to_have_value("2")

    console.page.get_by_role("link", name="Materialized views").click()
    view = console.page.get_by_role("row").filter(has_text="sql_shares")
    expect(view).to_contain_text("Last undecoded")
    broker.klamm("produce", "sql.Sales", lines='{"item": "gift", "price": 0}\n')
    expect(view).to_contain_text("failing")
    expect(view).to_contain_text("Divide by zero")
    console.audit("sql-views")
    sql(broker, "DROP MATERIALIZED VIEW sql_shares")


@pytest.mark.optional
def test_a_user_without_rights_sees_why(secured, visit):
    console = visit(secured, "sql", "guest")
    console.sees("None yet, or none that you may describe.")
    run(console, "CREATE TABLE sql_denied (id BIGINT)")
    expect(console.page.get_by_role("alert")).to_contain_text("Not allowed")


def test_a_broker_without_sql_says_how_to_get_it(start, visit):
    console = visit(start("sql.enable=false"), "sql")
    expect(console.page.get_by_role("main")).to_contain_text("--features sql")
