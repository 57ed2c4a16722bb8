"""Snippets, logins, ACLs and quotas."""

import sys

import pytest
from cluster import Backend
from lake import running
from processes import PASSWORD, run
from readers import connect_duckdb
from servers import S3
from topic import Topic


@pytest.fixture(scope="module")
def secured():
    """A broker with logins, whose tables are in their default place in its object store."""
    with running(Backend(S3, {"store": "{}", "klamm.put.interval.ms": "0"}), has_logins=True) as lake:
        yield lake


def test_snippets_run_as_printed(lake, topic):
    topic.name += ".v-1"
    encode = topic.avro("string")
    snippets = {each["reader"].lower(): each["text"] for each in topic.create().commit([encode("apples")])["snippets"]}
    printed = lake.klamm("iceberg", "status", topic.name)
    assert snippets.keys() == {"duckdb", "pyiceberg", "spark", "trino"}
    assert all(line in printed for text in snippets.values() for line in text.splitlines())
    assert topic.name in lake.klamm("iceberg", "status")
    assert "apples" in str(connect_duckdb().execute(snippets["duckdb"]).fetchall())
    assert "apples" in run(sys.executable, "-c", snippets["pyiceberg"])


def test_logins_and_acls(secured):
    topic, tables = Topic(secured, "private"), "/iceberg/v1/namespaces/{}/tables"
    topic.create().send([b"value"])
    topic.check()
    secured.klamm("user", "set", "guest", "--password", PASSWORD)
    for login in [lambda request: request, ("guest", "wrong")]:
        assert secured.call("GET", tables.format("topics"), auth=login).status_code == 401
    form = {"grant_type": "client_credentials", "client_id": "guest", "client_secret": "wrong"}
    assert secured.call("POST", "/iceberg/v1/oauth/tokens", auth=lambda request: request, data=form).status_code in (400, 401)
    token = secured.call("POST", "/iceberg/v1/oauth/tokens", auth=lambda request: request, data=form | {"client_secret": PASSWORD})

    def bearer(request):
        request.headers["Authorization"] = f"Bearer {token.json()['access_token']}"
        return request

    for right, names, codes in [(None, [], (403, 404)), ("describe", ["private"], (403,)), ("read", ["private"], (200,))]:
        if right:
            secured.klamm("acl", "allow", "guest", right, "topic:private")
        for login in [("guest", PASSWORD), bearer]:
            for path in map(tables.format, ["topics", "errors"]):
                assert [each["name"] for each in secured.call("GET", path, auth=login).json()["identifiers"]] == names
                loaded = secured.call("GET", f"{path}/private", auth=login)
                assert loaded.status_code in codes
    assert loaded.json()["config"]["s3.endpoint"].rstrip("/") == f"http://{secured.server.address}"
    assert PASSWORD not in loaded.text + str(topic.status())
    assert not secured.call("DELETE", tables.format("topics") + "/private").ok


def test_default_quotas_do_not_throttle_the_export(secured):
    topic = Topic(secured, "unthrottled").create()
    for entity in ("--user", "--client"):
        secured.klamm("quota", "set", entity, "*", "--fetch", "10")
    for count in range(1, 4):
        assert topic.commit([bytes(100_000)] * 5)["rows"] == 5 * count
