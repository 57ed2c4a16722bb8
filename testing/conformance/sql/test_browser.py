"""clients/web in headless Chromium, served by a broker. The picture of the demo page goes to the cache, as logs/browser.png."""

import json, pathlib, shutil, subprocess

import pyarrow, pytest
from harness import CACHE, eventually
from playwright.sync_api import Error, sync_playwright

ROOT = pathlib.Path(__file__).parents[3]


@pytest.fixture
def broker(start):
    return start(f"sql.web={CACHE}/web/dist")


@pytest.fixture
def page(broker, folder):
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch_persistent_context(folder / "profile", executable_path=shutil.which("chromium"), viewport={"width": 960, "height": 600})
        page = browser.new_page()
        page.on("console", lambda message: print(message.text))
        page.goto(f"http://{broker.http}/sql")
        yield page
        browser.close()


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
