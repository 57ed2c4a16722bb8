"""How the console is served: its files, logins by cookie, the read-only mode, proxies, other origins, and the frame around its pages."""

import base64
import gzip
import json
import re
import subprocess
import time
from contextlib import ExitStack

import pytest
from conftest import SECURED
from harness import MARKUP
from klamm_harness import ENVIRONMENT, KLAMM, Broker, check_logs, eventually
from playwright.sync_api import expect
from web import SESSION, cookie_of, create_key, log_in, send, serving, sign, user_of

PAGE = {"Accept": "text/html,*/*;q=0.8"}
SCRIPT = {"X-Requested-With": "test"}
POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
)


def proxy(broker, prefix, strips):
    """A reverse proxy that serves nothing outside its prefix."""

    def forward(request):
        if not request.path.startswith(prefix):
            return 404, [], b""
        body = request.rfile.read(int(request.headers.get("Content-Length", 0)))
        path = request.path.removeprefix(prefix) if strips else request.path
        response = send(broker, request.command, path, dict(request.headers), body)
        return response.status, [pair for pair in response.headers.items() if pair[0].lower() != "transfer-encoding"], response.body

    return serving(forward)


def token(broker, user, seconds):
    return sign(broker.folder / "key.pem", {"iss": "me", "sub": user, "exp": int(time.time()) + seconds})


@pytest.fixture(scope="module")
def guarded(tmp_path_factory):
    """Read-only, below /kafka/prod, and with tokens."""
    folder = tmp_path_factory.mktemp("guarded")
    (folder / "jwks.json").write_text(json.dumps(create_key(folder / "key.pem")))
    tokens = ["sasl.enabled.mechanisms=SCRAM-SHA-256,OAUTHBEARER", f"sasl.oauthbearer.jwks.endpoint.url=file://{folder}/jwks.json"]
    tokens += ["sasl.oauthbearer.expected.issuer=me", "sasl.oauthbearer.shared.users=admin"]
    with ExitStack() as stack:
        settings = ["http.console=read-only", "http.path.prefix=/kafka/prod/"]
        yield Broker(folder, *SECURED, *tokens, *settings, login="admin:admin-secret", stack=stack)
    check_logs([folder / "log"])


def test_files_need_no_login_and_are_small(secured):
    size = 0
    for path in ["/", "/console/console.js", "/console/console.css", "/console/icon.svg", "/console/licenses.txt"]:
        plain = send(secured, "GET", path, PAGE | {"Accept-Encoding": "gzip;q=0"})
        packed = send(secured, "GET", path, PAGE | {"Accept-Encoding": "br, gzip"})
        assert (plain.status, packed.headers["Content-Encoding"], gzip.decompress(packed.body)) == (200, "gzip", plain.body)
        names = ["Content-Security-Policy", "X-Content-Type-Options", "Referrer-Policy", "Cache-Control"]
        assert [packed.headers[name] for name in names] == [POLICY, "nosniff", "same-origin", "no-cache"]
        assert send(secured, "GET", path, PAGE | {"If-None-Match": packed.headers["ETag"]}).status == 304
        assert send(secured, "GET", path, PAGE | {"If-None-Match": '"older"'}).status == 200
        size += len(packed.body)
    assert size < 300_000
    assert [send(secured, "GET", path).headers["Location"] for path in ["/console", "/console/"]] == ["./", "../"]
    assert {send(secured, "GET", f"/console/{name}").status for name in ["none.js", "../Cargo.toml", "index.html"]} == {404}
    registry = send(secured, "GET", "/", cookie_of(log_in(secured, "guest")))
    assert (registry.body, registry.headers["Vary"]) == (b"{}", "Accept")
    assert "Accept" in send(secured, "GET", "/", PAGE).headers.get_all("Vary")
    assert f"{secured.url}/" in next(line for line in secured.log().splitlines() if "the web console is served" in line)


def test_cookie_logs_in_on_all_routes(secured, guarded):
    for path in ["/api/v1/topics", "/subjects"]:
        plain, scripted = send(secured, "GET", path), send(secured, "GET", path, SCRIPT)
        assert (plain.status, scripted.status) == (401, 401)
        assert plain.headers["WWW-Authenticate"] and not scripted.headers["WWW-Authenticate"]
    assert {send(secured, method, SESSION, {"Host": "rebound.example.com"}).status for method in ["GET", "POST", "DELETE"]} == {403}
    for body in [{}, {"user": "admin"}, {"user": "admin", "password": "admin-secret", "token": "x"}, {"token": 1}]:
        assert send(secured, "POST", SESSION, body=body).status == 400
    assert log_in(secured, "admin", {"Origin": "http://other.example.com"}).status == 403

    response = log_in(secured, "admin")
    assert re.fullmatch(r"klamm_[0-9a-f]{32}=[\w-]+; Path=/; HttpOnly; SameSite=Strict", response.headers["Set-Cookie"])
    assert log_in(secured, "admin", {"X-Forwarded-Proto": "https"}).headers["Set-Cookie"].endswith("; Secure")
    cookie = cookie_of(response)
    name, value = cookie["Cookie"].split("=")
    other_name, foreign = cookie_of(log_in(guarded, "admin"))["Cookie"].split("=")
    altered = [value[:at] + ("B" if value[at] == "A" else "A") + value[at + 1 :] for at in range(0, len(value) - 1, 8)]
    assert name != other_name, "two clusters on one host keep their cookies apart"
    among_others = {"Cookie": f"other=\xff; {name}=stale; {name}={value}"}
    assert {send(secured, "GET", path, among_others).status for path in ["/api/v1/topics", "/subjects", "/metrics"]} == {200}
    assert send(secured, "GET", "/subjects", cookie).headers["Cache-Control"] == "no-store"
    assert {user_of(secured, {"Cookie": f"{name}={wrong}"}) for wrong in ["", value[:32], *altered, foreign, "é" * 40]} == {None}
    assert send(secured, "DELETE", SESSION, cookie).status == 204
    assert send(secured, "GET", "/subjects", cookie).status == 401


def test_rights_follow_the_address(secured):
    secured.call("PUT", "/api/v1/users/roamer", {"password": "roamer-secret"})
    rule = {"principal": "User:roamer", "permission": "allow", "operation": "describe", "resource": "cluster", "host": "127.0.0.1"}
    secured.call("POST", "/api/v1/acls", [rule])
    cookie = cookie_of(log_in(secured, "roamer"))
    statuses = [send(secured, "GET", "/api/v1/cluster", cookie, source=source).status for source in ["127.0.0.1", "127.0.0.2"]]
    assert statuses == [200, 401]


def test_sessions_end_with_their_login(guarded, start, visit):
    console = visit(guarded)
    console.page.get_by_text("By token").click()
    console.field("Token").fill(token(guarded, "carol", 3600))
    console.click("Log in")
    expect(console.page.locator(".account")).to_contain_text("carol")

    def short_login():
        responses.append(send(guarded, "POST", SESSION, body={"token": token(guarded, "carol", 2)}))
        return responses[-1].status

    responses = []
    eventually(short_login, 200)
    limited = start(*SECURED, "connections.max.reauth.ms=1000")
    cookie = cookie_of(log_in(limited, "admin"))
    eventually(lambda: [user_of(guarded, cookie_of(responses[-1])), user_of(limited, cookie)], [None, None])


def test_login_logout_and_changed_password(secured, visit):
    secured.call("PUT", "/api/v1/users/leaver", {"password": "leaver-secret"})
    console = visit(secured, "brokers")
    console.field("User").fill(MARKUP)
    console.field("Password").fill("wrong")
    console.click("Log in")
    console.sees("the user or the password is wrong")
    console.audit("login")

    console.log_in("leaver:leaver-secret")
    console.sees("This page needs the right to describe the cluster, which leaver does not have")
    assert console.page.url.endswith("#/brokers")
    assert console.page.evaluate("document.cookie") == ""
    console.audit("not-allowed")
    console.page.reload()
    console.click("Log out")
    console.sees("Log in to Klamm")
    assert console.context.cookies() == []

    console.log_in("leaver:leaver-secret")
    secured.call("PUT", "/api/v1/users/leaver", {"password": "another-secret"})
    console.open("schemas")
    console.sees("Log in to Klamm")


def test_read_only_refuses_changes_of_the_console_alone(guarded):
    schema, reset = {"schema": '"string"'}, {"topic": "kept", "to": "earliest"}
    guarded.call("POST", "/api/v1/topics", {"name": "kept"})
    guarded.call("POST", "/subjects/kept/versions", schema)
    changes = [
        ("POST", "/api/v1/topics", {"name": "refused"}),
        ("DELETE", "/api/v1/topics/kept", None),
        ("DELETE", "/kafka/prod/api/v1/topics/kept", None),
        ("POST", "/api/v1/topics/kept/records", {}),
        ("PATCH", "/api/v1/configs", {}),
        ("POST", "/api/v1/groups/idle/reset", reset | {"execute": True}),
        ("POST", "/api/v1/mirrors/default/promotion", {}),
        ("DELETE", "/api/v1/mirrors/default", None),
        ("POST", "/subjects/kept/versions", schema),
        ("POST", "/contexts/./subjects/kept/versions/", schema),
        ("PUT", "/config/kept", {"compatibility": "NONE"}),
        ("DELETE", "/subjects/kept", None),
    ]
    reads = [
        ("/api/v1/groups/idle/reset", reset),
        ("/api/v1/acls/check", {"principal": "User:admin", "operation": "read", "resource": "topic:kept"}),
        ("/subjects/kept", schema),
        ("/compatibility/subjects/kept/versions/latest", schema),
    ]
    cookie = cookie_of(log_in(guarded, "admin"))
    passed = [change for change in changes if b"read-only" not in send(guarded, *change[:2], cookie, change[2]).body]
    refused = [(read, response.body) for read in reads if (response := send(guarded, "POST", read[0], cookie, read[1])).status != 200]
    assert (passed, refused) == ([], [])
    basic = {"Authorization": "Basic " + base64.b64encode(guarded.login.encode()).decode()}
    assert send(guarded, "DELETE", "/api/v1/topics/kept", basic | SCRIPT).status == 403
    assert send(guarded, "DELETE", "/api/v1/topics/kept", basic).status == 204
    assert send(guarded, "DELETE", SESSION, cookie).status == 204


@pytest.mark.optional
def test_read_only_refuses_sql_that_writes(guarded):
    guarded.call("POST", "/api/v1/sql", {"sql": "CREATE TABLE numbers (n INT PRIMARY KEY)"})
    writes = [
        "INSERT INTO numbers VALUES (1)",
        "/* SELECT */ explain analyze INSERT INTO numbers SELECT 2",
        "EXPLAIN ANALYZE VERBOSE DELETE FROM numbers",
        "EXPLAIN ANALYZE EXPLAIN ANALYZE INSERT INTO numbers SELECT 3",
        "UPDATE numbers SET n = 4",
        "SELECT 1 AS n INTO copied",
        "COPY numbers TO 'numbers.csv'",
        "EXPLAIN ANALYZE COPY numbers TO 'numbers.csv'",
        "CREATE VIEW one AS SELECT 1",
        "DROP TABLE numbers",
        "PAUSE one",
    ]
    queries = ["SELECT * FROM numbers", "SHOW TABLES", "DESCRIBE numbers", "EXPLAIN DELETE FROM numbers", "EXPLAIN ANALYZE SELECT 1"]
    reads = [{"sql": "SELECT $1 + 1", "parameters": [1]}, *({"sql": sql} for sql in queries)]
    cookie = cookie_of(log_in(guarded, "admin"))
    passed = [sql for sql in writes if b"read-only" not in send(guarded, "POST", "/api/v1/sql", cookie, {"sql": sql}).body]
    refused = [(read, response.body) for read in reads if (response := send(guarded, "POST", "/api/v1/sql", cookie, read)).status != 200]
    assert (passed, refused) == ([], [])
    basic = {"Authorization": "Basic " + base64.b64encode(guarded.login.encode()).decode()}
    assert send(guarded, "POST", "/api/v1/sql", basic, {"sql": "SELECT n FROM numbers", "format": "csv"}).body.split() in ([], [b"n"])


def test_off_leaves_only_the_api(start):
    broker = start("http.console=off")
    assert send(broker, "GET", "/", PAGE).body == b"{}"
    assert {send(broker, "GET", path).status for path in ["/console", "/console/console.js", SESSION]} == {404}
    assert log_in(broker, "admin").status == 404
    assert send(broker, "GET", "/api/v1/topics").status == 200
    assert "web console" not in broker.log()


@pytest.mark.parametrize("prefix", ["kafka", "https://example.com/kafka", "/a//b", "/a/../b", "/a?b", "/api/kafka", "/schemas"])
def test_bad_prefix_is_refused(prefix, tmp_path):
    command = [KLAMM, "config", "check", "-c", f"http.path.prefix={prefix}"]
    done = subprocess.run(command, cwd=tmp_path, env=ENVIRONMENT, text=True, capture_output=True, check=False)
    assert done.returncode != 0 and "a path such as /kafka/prod" in done.stderr


@pytest.mark.parametrize("strips", [True, False])
def test_behind_a_proxy(strips, secured, guarded, visit):
    broker = secured if strips else guarded
    broker.call("POST", "/subjects/proxied/versions", {"schema": '"string"'})
    broker.call("POST", "/api/v1/topics", {"name": "proxied"})
    with proxy(broker, "/kafka/prod", strips) as url:
        console = visit(broker, "topics/proxied", "admin", f"{url}/kafka/prod")
        expect(console.page.get_by_role("heading", name="proxied")).to_be_visible()
        assert "proxied" in console.page.evaluate("fetch('subjects').then(response => response.json())")
        if not strips:
            console.page.goto(f"{url}/kafka/prod#/schemas")
            expect(console.page).to_have_url(f"{url}/kafka/prod/#/schemas")
            console.sees("Read-only")
            assert {send(broker, "GET", path).status for path in ["/livez", "/kafka/prod/livez", "/console/console.js"]} == {200}
            assert send(broker, "GET", "/kafka/production/livez").status == 404
        console.page.goto(f"{url}/kafka/prod/console")
        console.click("Log out")
        console.sees("Log in to Klamm")
        assert console.page.url == f"{url}/kafka/prod/"


def test_page_of_another_origin_changes_nothing(secured, visit):
    """Another port is the same site, so the browser does send the cookie."""
    console = visit(secured, "nowhere", "admin")
    form = f"""<form method=post enctype=text/plain action="{secured.url}/api/v1/reload"><button>Send</button></form>"""
    post = "([url, body]) => fetch(url, {method: 'POST', mode: 'no-cors', credentials: 'include', body: new Blob([body])}).then(() => {})"
    delete = "url => fetch(url, {method: 'DELETE', credentials: 'include'}).then(() => 'sent', () => 'blocked')"
    with serving(lambda _: (200, [("Content-Type", "text/html")], form.encode())) as url:
        page = console.context.new_page()
        page.goto(url)
        # The registry takes a body without a media type, for which a browser asks nobody first.
        page.evaluate(post, [f"{secured.url}/subjects/forged/versions", json.dumps({"schema": '"string"'})])
        assert page.evaluate(delete, secured.url + SESSION) == "blocked"
        with page.expect_response(f"{secured.url}/api/v1/reload") as sent:
            page.get_by_role("button").click()
        assert sent.value.status == 403 and "klamm_" in sent.value.request.all_headers()["cookie"]
        expect(page.locator("body")).to_contain_text("cross-origin requests may not make changes")
    assert "forged" not in secured.call("GET", "/subjects")
    assert console.context.request.get(secured.url + SESSION).json()["user"] == "admin"


def test_broker_that_is_gone_and_back(start, visit):
    broker = start("http.path.prefix=/console")
    console = visit(broker, "nowhere", url=f"{broker.url}/console")
    console.sees("The console has no such page.")
    assert send(broker, "GET", "/console/console.js").status == 200, "the page at / still finds its files"
    broker.kill()
    console.open("topics")
    banner = console.page.locator(".banner")
    expect(banner).to_contain_text("The broker does not respond.")
    console.audit("gone")
    broker.start()
    expect(banner).to_be_hidden()


def test_keyboard_and_theme(broker, visit):
    console = visit(broker, "topics")
    page, keys = console.page, console.page.keyboard
    opener = page.get_by_role("button", name="Create topic").first
    expect(opener).to_be_visible()
    keys.press("Tab")
    expect(page.get_by_role("button", name="Skip to the content")).to_be_focused()
    keys.press("Enter")
    expect(page.locator("main")).to_be_focused()
    opener.press("Enter")
    expect(console.dialog.locator("input").first).to_be_focused()
    keys.press("Escape")
    expect(page.locator("dialog[open]")).to_have_count(0)
    expect(opener).to_be_focused()

    console.click("Switch to the dark theme")
    page.reload()
    expect(page.locator("html")).to_have_attribute("data-theme", "dark")
    console.click("Switch to the light theme")
    expect(page.locator("html")).to_have_attribute("data-theme", "light")
