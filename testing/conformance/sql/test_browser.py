"""clients/web in headless Chromium, served by a broker. The picture of the demo page goes to the cache, as logs/browser.png."""

import gzip, json, pathlib, shutil, subprocess

import pyarrow, pytest
from harness import CACHE, WAIT_SECONDS, eventually
from playwright.sync_api import Error, sync_playwright

ROOT = pathlib.Path(__file__).parents[3]


@pytest.fixture
def broker(start):
    return start(f"sql.web={CACHE}/web/dist")


@pytest.fixture
def page(broker, folder):
    """A tab at the broker's origin. It has no engine yet: loading one costs seconds of CPU time."""
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch_persistent_context(folder / "profile", executable_path=shutil.which("chromium"), viewport={"width": 960, "height": 600})
        browser.set_default_timeout(WAIT_SECONDS * 1000)
        page = browser.new_page()
        page.on("console", lambda message: print(message.text))
        page.goto(f"http://{broker.http}/sql/index.js")
        yield page
        print("the page's status:", page.locator("#status").all_inner_texts())
        browser.close()


def open_demo(broker, page):
    page.goto(f"http://{broker.http}/sql")


def reopen(page):
    page.reload()
    page.evaluate("async () => { Object.assign(window, await import('./index.js')); window.db = await KlammDb.open('test'); }")


def sql(page, text):
    return [tuple(row.values()) for row in page.evaluate("text => db.execute_sql(text)", text)["rows"]]


def test_tables_outlive_the_page(page):
    reopen(page)
    page.evaluate("db.create_table(new TableConfig('t').add_column('id', 'BIGINT', false).add_column('name', 'TEXT'))")
    page.evaluate("db.insert_data('t', [{id: 1, name: 'a'}, {id: 2}, {id: 3, name: 'c'}])")
    sql(page, "INSERT INTO t VALUES (4, 'd'); UPDATE t SET name = upper(name) WHERE id = 1; DELETE FROM t WHERE name = 'c'")
    for call, why in [("db.insert_data('t', [{id: 5}, {id: 'x'}])", "row 1: field id"), ("db.execute_sql('INSERT INTO t VALUES (NULL, NULL)')", "null"),
                      ("db.execute_sql('SELEC')", "Expected"), ("KlammDb.open('test')", "another tab")]:
        with pytest.raises(Error, match=why):
            page.evaluate(call)
    # Enough for the files to take turns.
    for _ in range(4):
        sql(page, "CREATE OR REPLACE TABLE big AS SELECT * FROM range(300000)")
    assert sql(page, "SELECT count(DISTINCT value) FROM big JOIN (SELECT id FROM t UNION ALL SELECT 7) ON value = id WHERE now() > '2020-01-01' AND random() < 2") == [(4,)]
    assert sql(page, "SELECT value FROM big ORDER BY -value OFFSET 299999") == [(0,)]
    assert sql(page, "SELECT count(*) FROM SESSION(t, id, INTERVAL '2 milliseconds') GROUP BY window_start ORDER BY 1") == [(1,), (2,)]
    assert sql(page, "SELECT kmeans(2, id) FROM t") == [([1.5, 4],)]
    sql(page, "DROP TABLE big; INSERT INTO t VALUES (9, 'torn')")
    page.evaluate("""async () => {
        await db.close();
        for await (const handle of (await (await navigator.storage.getDirectory()).getDirectoryHandle('klamm-test')).values()) {
            const [{size}, file] = [await handle.getFile(), await handle.createWritable({keepExistingData: true})];
            await file.truncate(Math.max(size - 5, 0));
            await file.close();
        }
    }""")
    reopen(page)
    sql(page, "INSERT INTO t VALUES (5, 'e')")
    reopen(page)
    assert page.evaluate("db.list_tables()") == ["t"]
    arrow = bytes(page.evaluate("async () => [...await db.execute_arrow('SELECT * FROM t ORDER BY id')]"))
    assert pyarrow.ipc.open_stream(arrow).read_all().to_pydict() == {"id": [1, 2, 4, 5], "name": ["A", None, "d", "e"]}


def test_the_page_goes_on_beside_an_endless_query(page):
    reopen(page)
    ended = page.evaluate("setTimeout(() => db.terminate(), 500); db.execute_sql('SELECT max(value % 7) FROM range(9000000000000000)').catch(String)")
    assert "closed" in ended


def test_each_record_arrives_once(broker, page):
    broker.klamm("topic", "create", "t", "-p", "2")
    for step in range(3):
        broker.produce("t", [{"n": step * 1500 + number} for number in range(1500)], "-p", str(step % 2))
        reopen(page)
        page.evaluate("new Promise((on_rows, on_error) => db.subscribe('t', {on_rows, on_error}))")
    eventually(lambda: sql(page, "SELECT count(*), count(DISTINCT n) FROM t"), [(4500, 4500)])


def test_the_demo_page(broker, page):
    broker.produce("orders", [{"item": item, "price": price} for item, price in [("pen", 2), ("lamp", 30.5), ("pen", 3), ("ink", 4)]])
    open_demo(broker, page)
    cells = page.locator("td")
    cells.wait_for()
    page.reload()
    print("ms from a reload to the first result:", page.wait_for_function("document.querySelector('td') && performance.now()").json_value())
    page.get_by_text("Follow into a table").click()
    page.get_by_text("Tables here: orders").wait_for()
    page.fill("#sql", "SELECT item, count(*) AS orders, sum(price) AS total\nFROM orders\nGROUP BY item\nORDER BY total DESC")
    for where in ["broker", "browser"]:
        page.select_option("#where", where)
        page.get_by_role("button", name="Run").click()
        eventually(cells.all_inner_texts, "lamp 1 30.5 pen 2 5 ink 1 4".split())
    page.screenshot(path=CACHE / "logs/browser.png")


def test_the_package_is_packed(folder):
    shutil.copy(ROOT / "clients/web/package.json", folder)
    shutil.copytree(CACHE / "web/dist", folder / "dist")
    [packed] = json.loads(subprocess.check_output(["npm", "pack", "--json", "--offline"], cwd=folder))
    names = "engine.js engine_bg.wasm index.d.ts index.js journal.js package.json worker.js".split()
    assert sorted(pathlib.Path(file["path"]).name for file in packed["files"]) == names


def test_files_become_tables(broker, page):
    open_demo(broker, page)
    reopen(page)

    def load(name, data, **options):
        call = "([name, data, options]) => db.import_file('t', new File([new Uint8Array(data)], name), options)"
        return page.evaluate(call, [name, list(data), options])["warnings"]

    sheet = "Preise;;\r\n;;\r\nplz;Ort;preis\r\n01067;Köln;1.234,5\r\n20095;\"a\r\nb\";2\r\n"
    for name, data in [("a.CSV", sheet.encode("utf-8-sig")), ("a.txt", sheet.encode("utf-16")), ("a.csv.gz", gzip.compress(sheet.encode()))]:
        assert any("title rows" in warning for warning in load(name, data, replace=True))
        assert sql(page, "SELECT plz, Ort, preis FROM t") == [("01067", "Köln", 1234.5), ("20095", "a\r\nb", 2)]
    # Two delimiters fit, so csv-nose runs.
    assert any("several delimiters" in warning for warning in load("a.csv", b"a|b,c\nd|e,f\ng|h,i\n", replace=True))
    assert load("a.json", b'[{"n": 1},\n {"n": 2.5}]', replace=True) == []
    for name, data, options, why in [("a.csv", b"a\n1\n", {}, "table t already"), ("a.xlsx", b"PK\3\4....", {"replace": True}, "save the sheet as CSV"),
                                     ("a.csv", b"a,b\n1,2\n3\n", {"replace": True}, "a.csv line 3"), ("a.csv", b"a\n1\n", {"colour": 1}, "no option colour")]:
        with pytest.raises(Error, match=why):
            load(name, data, **options)
    assert sql(page, "SELECT sum(n) FROM t") == [(3.5,)]
    page.locator("td").wait_for()
    page.set_input_files("#file", {"name": "prices.csv", "mimeType": "text/csv", "buffer": b"Prices\nitem;price\npen;1,5\n"})
    eventually(page.locator("td").all_inner_texts, ["pen", "1.5"])
    assert "title rows" in page.locator("#warnings").inner_text()


def test_later_records_widen_a_table_or_are_reported(broker, page):
    broker.klamm("topic", "create", "t", "-p", "1")
    follow = "table => new Promise((on_rows, on_error) => { window.told = []; db.subscribe('t', {table, on_rows, on_error, on_warning: text => told.push(text)}); })"
    for value in [{"userId": 1}, {"userId": 99.5, "tag": "x"}]:
        reopen(page)
        broker.produce("t", [value])
        page.evaluate(follow, "t")
    assert sql(page, "SELECT avg(userId), max(tag) FROM t") == [(50.25, "x")]
    sql(page, 'CREATE TABLE whole ("userId" BIGINT)')
    page.evaluate(follow, "whole")
    [warning] = page.evaluate("told")
    assert "t/0 offset 1" in warning and "userId" in warning
    assert sql(page, "SELECT CAST(sum(n) AS TEXT) FROM (VALUES (9223372036854775807), (1)) AS v (n)") == [("9223372036854775808",)]
