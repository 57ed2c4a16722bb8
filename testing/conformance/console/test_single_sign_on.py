"""Logins by OpenID Connect: in a browser against a real provider, and by plain requests against one that issues bad tokens."""

import contextlib
import hashlib
import json
import pathlib
import socket
import struct
import subprocess
import time
import urllib.parse

import pytest
from conftest import SECURED
from harness import MARKUP
from klamm_harness import CACHE, Launcher, claim_address, claim_port, eventually
from playwright.sync_api import expect
from web import SESSION, base64url, cookies_set_by, create_key, send, serving, session_of, sign, user_of

CALLBACK = f"{SESSION}/oidc/callback"
CLIENT = ["http.oidc.client.id=console", "http.oidc.client.secret=console-secret", "sasl.oauthbearer.groups.claim.name=groups"]


def assert_refused(broker, response, status=401):
    assert (response.status, b"Login failed" in response.body) == (status, True), response.body
    assert user_of(broker, cookies_set_by(response)) is None


@contextlib.contextmanager
def real_provider(port, brokers):
    script = pathlib.Path(__file__).with_name("provider.mjs")
    command = ["node", script, CACHE / "console/node", str(port), *(broker.url + CALLBACK for broker in brokers)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert any(line.startswith("http://") for line in process.stdout), "the provider did not start"
            yield
        finally:
            process.kill()


@pytest.fixture
def cluster(start):
    """Three brokers and their provider's issuer. The group finance has all rights on the prefix `billing.`, through a role."""
    port = claim_port(start.stack)
    issuer = f"http://127.0.0.2:{port}"
    configs = [*SECURED, *CLIENT, f"http.oidc.issuer={issuer}", "cluster.secret=the-secret-of-these-brokers"]
    brokers = list(start.cluster(3, *configs, login="admin:admin-secret", wait=False).values())
    with real_provider(port, brokers):
        for broker in brokers:
            broker.wait_until_ready()
        first = brokers[0]
        eventually(lambda: first.request("GET", "/api/v1/topics")[0], 200)
        first.klamm("team", "create", "billing", "--member", "Group:finance")
        for team in ["billing", "shipping"]:
            first.call("POST", "/api/v1/topics", {"name": f"{team}.orders", "partitions": 1})
            first.call("POST", f"/api/v1/topics/{team}.orders/records", {"records": [{"value": f"an order of {team}"}]})
            first.call("POST", f"/api/v1/groups/{team}.readers/reset", {"topic": f"{team}.orders", "to": "earliest", "execute": True})
            first.call("POST", f"/subjects/{team}.orders-value/versions", {"schema": '"string"'})
        yield brokers, issuer


def test_a_team_member_logs_in_once_for_all_brokers(cluster, visit):
    (first, second, third), issuer = cluster
    console = visit(first, "groups")
    console.other_urls += [issuer, second.url]
    page, denied = console.page, []
    page.on("response", lambda response: response.status in (401, 403) and denied.append(response.url))

    def names(table):
        return [row[0] for row in console.rows(table)]

    console.click("Log in with single sign-on")
    page.get_by_label("Account").fill("carol")
    with page.expect_request(lambda request: CALLBACK in request.url.split("?")[0]) as callback:
        page.get_by_role("button", name="Sign in").click()
    expect(page).to_have_url(f"{first.url}/#/groups")
    eventually(lambda: names("Groups"), ["billing.readers"])
    sections = ["Topics", "Groups", "Clients", "Schemas", "SQL", "Resources"]
    expect(page.get_by_role("navigation", name="Sections").get_by_role("link")).to_have_text(sections)
    console.click("carol")
    eventually(lambda: [names("Your groups"), names("Your roles")], [["finance", "staff"], ["billing"]])
    console.audit("account")
    console.click("Close")

    console.open()
    eventually(lambda: names("Topics"), ["billing.orders"])
    for view, text in [
        ("topics/billing.orders/records", "an order of billing"),
        ("topics/billing.orders/partitions", "Online"),
        ("topics/billing.orders/groups", "billing.readers"),
        ("topics/billing.orders/configuration", "retention.ms"),
        ("groups/billing.readers", "billing.orders"),
        ("groups/billing.readers/diagnosis", "Not checked, for lack of rights"),
    ]:
        console.open(view)
        console.sees(text)
        expect(page.locator("[role=alert], a[href^='#/brokers'], a[href^='#/access']")).to_have_count(0)
    console.open("schemas")
    eventually(lambda: names("Subjects"), ["billing.orders-value"])
    console.open("topics")
    console.click("Create topic")
    console.field("Name").fill("billing.refunds")
    console.click("Create")
    console.sees("No records here.")
    assert denied == []

    # The replay has the cookie of the login's start, too, so only the used code can give it away.
    login_cookie = {"Cookie": callback.value.all_headers()["cookie"]}
    assert_refused(first, send(first, "GET", callback.value.url.removeprefix(first.url), login_cookie))

    cookie = {"Cookie": "; ".join(f"{each['name']}={each['value']}" for each in console.context.cookies(first.url))}
    page.goto(f"{second.url}/#/topics")
    eventually(lambda: names("Topics"), ["billing.orders", "billing.refunds"])
    first.kill()
    first.start()
    eventually(lambda: [user_of(broker, cookie) for broker in (first, second, third)], ["carol"] * 3)
    console.click("Log out")
    console.sees("Log in with single sign-on")
    console.audit("login-single-sign-on")
    eventually(lambda: [user_of(broker, cookie) for broker in (first, second, third)], [None] * 3)


class Forger:
    """A provider that gives any caller the ID token and the userinfo that a test has set."""

    def __init__(self, folder):
        self.key, self.other_key = folder / "key.pem", folder / "other-key.pem"
        self.jwks = create_key(self.key)
        create_key(self.other_key)
        self.issuer = self.broker = self.id_token = self.userinfo = None
        # The parameters of the latest authorization request and token request.
        self.authorization = self.token_request = None

    def respond(self, request):
        form = request.rfile.read(int(request.headers.get("Content-Length", 0)))
        if request.path == "/token":
            self.token_request = dict(urllib.parse.parse_qsl(form.decode()))
        endpoints = {f"{name}_endpoint": f"{self.issuer}/{name}" for name in ["authorization", "token", "userinfo"]}
        supported = {"response_types": ["code"], "subject_types": ["public"], "id_token_signing_alg_values": ["RS256"]}
        discovery = {"issuer": self.issuer, "jwks_uri": f"{self.issuer}/jwks", **endpoints}
        bodies = {
            "/.well-known/openid-configuration": discovery | {f"{name}_supported": values for name, values in supported.items()},
            "/jwks": self.jwks,
            # Real providers send such lifetimes and scopes.
            "/token": {"access_token": "access", "token_type": "Bearer", "id_token": self.id_token, "expires_in": "3599", "scope": []},
            "/userinfo": self.userinfo,
        }
        body = json.dumps(bodies[request.path]).encode()
        return 200, [("Content-Type", "application/json"), ("Content-Length", str(len(body))), ("Connection", "close")], body

    def begin(self, changes=None, key="key", userinfo=None, view="#/topics", broker=None):
        """Begins a login, and prepares its ID token. A claim that is changed to None is left out. Returns the state and the cookie."""
        response = send(broker or self.broker, "GET", f"{SESSION}/oidc?{urllib.parse.urlencode({'return': view})}")
        assert response.status == 303, response.body
        self.authorization = query = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(response.headers["Location"]).query))
        now = int(time.time())
        claims = {"iss": self.issuer, "aud": query["client_id"], "sub": "dave", "groups": ["finance"], "nonce": query["nonce"]}
        claims |= {"iat": now, "exp": now + 3600}
        claims = {name: value for name, value in (claims | (changes or {})).items() if value is not None}
        self.id_token, self.userinfo = sign(key and getattr(self, key), claims), userinfo or {"sub": "dave"}
        return query["state"], cookies_set_by(response)

    def finish(self, state, cookie, broker=None, **parameters):
        query = urllib.parse.urlencode({"state": state} | (parameters or {"code": "code"}))
        return send(broker or self.broker, "GET", f"{CALLBACK}?{query}", cookie)

    def log_in(self, broker):
        """Returns the cookie of a new session."""
        response = self.finish(*self.begin(broker=broker), broker)
        assert response.status == 303, response.body
        return cookies_set_by(response)


@pytest.fixture(scope="module")
def forger(tmp_path_factory):
    folder = tmp_path_factory.mktemp("forger")
    forger = Forger(folder)
    with serving(forger.respond) as forger.issuer, Launcher(folder) as start:
        forger.broker = start(*SECURED, *CLIENT, f"http.oidc.issuer={forger.issuer}", login="admin:admin-secret")
        yield forger


def test_claims_come_from_the_id_token_or_the_userinfo(forger):
    for login, groups in [
        ({}, ["finance"]),
        ({"changes": {"groups": None}, "userinfo": {"sub": "dave", "groups": ["sales"]}}, ["sales"]),
    ]:
        response = forger.finish(*forger.begin(**login))
        session = session_of(forger.broker, cookies_set_by(response))
        assert (session["user"], sorted(session["groups"])) == ("dave", groups)


@pytest.mark.parametrize(
    "login",
    [
        pytest.param({"changes": {"iat": 1_700_000_000, "exp": 1_700_003_600}}, id="expired"),
        pytest.param({"changes": {"aud": "another-client"}}, id="other audience"),
        pytest.param({"changes": {"iss": "http://127.0.0.1/another-issuer"}}, id="other issuer"),
        pytest.param({"changes": {"nonce": "another-nonce"}}, id="other nonce"),
        pytest.param({"changes": {"nonce": None}}, id="no nonce"),
        pytest.param({"key": "other_key"}, id="other signing key"),
        pytest.param({"key": None}, id="unsigned"),
        pytest.param({"changes": {"groups": None}, "userinfo": {"sub": "eve", "groups": ["sales"]}}, id="userinfo of another user"),
    ],
)
def test_a_bad_token_is_refused(forger, login):
    assert_refused(forger.broker, forger.finish(*forger.begin(**login)))


def test_a_callback_holds_only_for_the_browser_that_began_the_login(forger):
    other_state, other_cookie = forger.begin()
    state, cookie = forger.begin()
    for wrong in [("wrong", cookie), ("", cookie), (other_state, cookie), (state, other_cookie), (state, {})]:
        assert_refused(forger.broker, forger.finish(*wrong))
    declined = forger.finish(state, cookie, error="access_denied", error_description=MARKUP)
    assert_refused(forger.broker, declined)
    assert b"<img" not in declined.body
    assert user_of(forger.broker, cookies_set_by(forger.finish(state, cookie))) == "dave"


def test_a_login_returns_only_to_the_console(forger):
    for view in ["#/topics?search=a%20b", "//example.com/", "https://example.com/", "../../other"]:
        target = urllib.parse.urljoin(forger.broker.url + CALLBACK, forger.finish(*forger.begin(view=view)).headers["Location"])
        assert target.split("#")[0] == f"{forger.broker.url}/"
        assert target.endswith(view) or not view.startswith("#")


def test_a_login_begins_on_one_broker_and_finishes_on_another(forger, start):
    """The brokers are behind one public URL, which the provider must get in both requests."""
    configs = [*SECURED, *CLIENT, f"http.oidc.issuer={forger.issuer}", "http.oidc.console.url=https://kafka.example.com/console"]
    configs += ["cluster.secret=the-secret-of-these-brokers"]
    first, second = brokers = list(start.cluster(2, *configs, login="admin:admin-secret").values())
    eventually(lambda: [broker.request("GET", "/api/v1/topics")[0] for broker in brokers], [200] * 2)

    response = forger.finish(*forger.begin(broker=first), second)
    assert (response.status, response.headers["Location"]) == (303, "../../../../#/topics"), response.body
    eventually(lambda: [user_of(broker, cookies_set_by(response)) for broker in brokers], ["dave"] * 2)
    assert all("; Secure" in line for line in response.headers.get_all("Set-Cookie"))
    authorization, token_request = forger.authorization, forger.token_request
    assert authorization["redirect_uri"] == token_request["redirect_uri"] == f"https://kafka.example.com/console{CALLBACK}"
    assert authorization["code_challenge"] == base64url(hashlib.sha256(token_request["code_verifier"].encode()).digest())


def test_a_session_ends_after_its_configured_time(forger, start):
    """The ID token is valid for an hour."""
    broker = start(*SECURED, *CLIENT, f"http.oidc.issuer={forger.issuer}", "http.oidc.session.ms=1000")
    cookie = {}

    def has_new_session():
        cookie.update(forger.log_in(broker))
        return user_of(broker, cookie) == "dave"

    # On a busy machine, a session may end before its first use.
    eventually(has_new_session)
    eventually(lambda: user_of(broker, cookie), None)
    assert send(broker, "GET", "/api/v1/topics", cookie).status == 401


def test_a_session_ends_when_its_provider_is_changed_or_removed(forger, start):
    broker = start(*SECURED, *CLIENT, f"http.oidc.issuer={forger.issuer}")
    original, cookie = broker.configs, forger.log_in(broker)
    for changes, expected in [
        # The first row shows that a restart alone ends no session.
        ({"http.oidc.client.secret": "another-secret"}, ("dave", 200)),
        ({"http.oidc.issuer": f"{forger.issuer}/another-realm"}, (None, 401)),
        ({"http.oidc.required.group": "kafka"}, (None, 401)),
        ({"http.oidc.client.id": "another-client", "http.oidc.required.group": ""}, (None, 401)),
        ({f"http.oidc.{key}": "" for key in ["issuer", "client.id", "client.secret"]}, (None, 401)),
    ]:
        broker.kill()
        broker.configs = original | changes
        broker.start()
        assert (user_of(broker, cookie), send(broker, "GET", "/api/v1/topics", cookie).status) == expected, changes


def test_without_a_provider(secured, start):
    assert (send(secured, "GET", f"{SESSION}/oidc").status, session_of(secured, {})["oidc_login"]) == (404, False)
    broker = start(*SECURED, *CLIENT, f"http.oidc.issuer=http://{claim_address(start.stack)}")
    assert_refused(broker, send(broker, "GET", f"{SESSION}/oidc"), 502)


def test_a_large_session_keeps_the_groups_that_the_cluster_uses(forger, start):
    many = [f"department-{number:03}-of-a-large-company" for number in range(1000)]
    broker = start(*SECURED, *CLIENT, f"http.oidc.issuer={forger.issuer}", f"super.users=Group:{many[5]}", login="admin:admin-secret")

    def log_in(groups):
        response = forger.finish(*forger.begin({"groups": many}, broker=broker), broker)
        assert session_of(broker, cookies_set_by(response))["groups"] == groups
        return response

    broker.klamm("role", "add", "readers", f"Group:{many[6]}")
    first = log_in(many[5:7])
    assert len(str(first.headers)) < 4096, "nginx refuses larger headers"
    broker.klamm("acl", "deny", f"Group:{many[7]}", "read", "topic:orders")
    assert user_of(broker, cookies_set_by(first)) is None
    log_in(many[5:8])
    broker.klamm("role", "add", "readers", *(f"Group:{group}" for group in many[:150]))
    assert all(len(line) <= 4096 for line in log_in(many[:150]).headers.get_all("Set-Cookie")), "browsers drop larger cookies"


def test_a_user_needs_a_verified_address_and_the_required_group(forger, start):
    names = [f"sasl.oauthbearer.{each}" for each in ["sub.claim.name=email", "sub.prefix=staff/", "fallback.claim.name=aud"]]
    broker = start(*SECURED, *CLIENT, *names, f"http.oidc.issuer={forger.issuer}", "http.oidc.required.group=finance")
    email = {"email": "dave@example.com"}
    for claims, userinfo, user in [
        (email, email | {"email_verified": True}, "staff/dave@example.com"),
        (email, email | {"email_verified": False}, None),
        (email, {"email": "other@example.com", "email_verified": True}, None),
        (email | {"email_verified": True, "groups": ["sales"]}, {}, None),
        ({}, {}, None),
    ]:
        response = forger.finish(*forger.begin(claims, userinfo={"sub": "dave"} | userinfo, broker=broker), broker)
        assert user_of(broker, cookies_set_by(response)) == user, (claims, userinfo)


def test_a_valid_token_is_not_refused_while_its_key_is_unknown(forger, start, tmp_path):
    keys, token = tmp_path / "keys.json", sign(forger.key, {"iss": "me", "sub": "dave", "exp": int(time.time()) + 3600})
    broker = start(*SECURED, f"sasl.oauthbearer.jwks.endpoint.url={keys.as_uri()}", "sasl.oauthbearer.expected.issuer=me")

    def status():
        return send(broker, "GET", "/api/v1/topics", {"Authorization": f"Bearer {token}"}).status

    message = f"n,,\1auth=Bearer {token}\1\1".encode()
    host, port = broker.address.split(":")
    with socket.create_connection((host, int(port))) as connection, connection.makefile("rb") as responses:
        for api, body in [(17, b"\0\x0bOAUTHBEARER"), (36, struct.pack(">i", len(message)) + message)]:
            connection.sendall(struct.pack(">ihhih", 10 + len(body), api, 1, 0, 0) + body)
            response = responses.read(int.from_bytes(responses.read(4), "big"))
            assert bool(response) == (api == 17), "Java's clients retry only after a closed connection"
    assert status() == 503
    keys.write_text(json.dumps({"keys": [key | {"kid": "earlier"} for key in forger.jwks["keys"]]}))
    eventually(status, 401)
    keys.write_text(json.dumps(forger.jwks))
    assert status() != 401
    eventually(status, 200)


def test_the_catalog_reports_the_lifetime_of_its_token(start):
    broker = start(*SECURED, "connections.max.reauth.ms=600000")
    form = b"grant_type=client_credentials&client_id=admin&client_secret=admin-secret"
    assert 500 < json.loads(send(broker, "POST", "/iceberg/v1/oauth/tokens", body=form).body)["expires_in"] <= 600
