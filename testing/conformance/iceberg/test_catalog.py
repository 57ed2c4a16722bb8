"""Snippets, table names, logins, ACLs and quotas."""

import sys

import pytest
from cluster import Backend
from confluent_kafka import KafkaException
from klamm_harness import PASSWORD, S3, run
from lake import running
from readers import Access, DuckDb, PyIceberg, connect_duckdb
from topic import Topic, record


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


def test_table_name_and_namespace(lake, topic):
    def values(namespace, table):
        return [[row["value"] for row in reader.rows(namespace, table, "true")] for reader in lake.readers]

    catalog = lake.pyiceberg.catalog
    location = topic.create("upsert", namespace="sales", table="orders").commit([{"key": "k", "value": "row"}, b"no key"])["location"]
    assert (values("sales", "orders"), values("sales_errors", "orders")) == ([[b"row"]] * 2, [[b"no key"]] * 2)
    assert {("sales",), ("sales_errors",)} < set(catalog.list_namespaces())
    assert not catalog.table_exists(("topics", topic.name))

    other = Topic(lake, f"{topic.name}_other")
    with pytest.raises(KafkaException, match="another topic has the Iceberg table sales.orders"):
        other.create(namespace="sales", table="orders")
    other.create(table="orders")
    for settings, reason in [
        ({"namespace": "sales"}, "another topic"),
        ({"namespace": "Sales"}, "small letters"),
        ({"namespace": "sales_errors"}, "can't end with"),
        ({"table": "a/b"}, "letters, digits"),
    ]:
        with pytest.raises(KafkaException, match=reason):
            other.configure(**settings)

    topic.configure(table="old_orders")
    other.configure(namespace="sales")
    other.commit([b"other"])
    assert sorted(catalog.list_tables("sales")) == [("sales", "old_orders"), ("sales", "orders")]
    assert (values("sales", "old_orders"), values("sales", "orders")) == ([[b"row"]] * 2, [[b"other"]] * 2)
    assert topic.status()["location"] == location
    other.delete()


@pytest.mark.parametrize(("exported", "other"), [("pk", "PK"), ("PK", "pk")])
def test_topic_never_gets_the_table_of_a_name_in_another_case(lake, exported, other):
    first, second = Topic(lake, exported).create(), Topic(lake, other)
    first.commit([b"first"])
    # Trino sends names in lower case.
    assert lake.pyiceberg.catalog.table_exists(("topics", "pk"))
    second.create("off")
    assert lake.call("GET", f"/iceberg/v1/namespaces/topics/tables/{other}").status_code == 404
    second.configure(commit_interval_ms=200, mode="append")
    second.commit([b"second"])
    assert [each.table().scan().to_arrow()["value"].to_pylist() for each in (first, second)] == [[b"first"], [b"second"]]
    first.check_warnings(["differs only in case"])
    first.delete()
    second.delete()


@pytest.mark.parametrize("before, after", [(0, 3), (2, 12)])
def test_duckdb_reads_a_table_that_changed_after_its_transaction_began(lake, before, after):
    topic = Topic(lake, f"begun{before}").create()
    topic.commit([b"before"] * before)
    reader = DuckDb(lake.access())
    reader.connection.execute("BEGIN")
    reader.connection.execute("SELECT now()").fetchall()
    for _ in range(after):
        topic.commit([b"after"])
    assert reader.count("topics", topic.name) == before
    reader.connection.execute("COMMIT")
    assert reader.count("topics", topic.name) == before + after


def test_reader_keeps_its_own_address_of_the_store(secured):
    Topic(secured, "addressed").create().commit([b"value"])
    address = secured.server.address.replace("127.0.0.1", "localhost")
    table = PyIceberg(Access(secured.access().url, secured.user, address)).catalog.load_table(("topics", "addressed"))
    assert table.io.properties["s3.endpoint"] == f"http://{address}"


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
    config = secured.call("GET", "/iceberg/v1/config")
    assert config.json()["defaults"]["s3.endpoint"].rstrip("/") == f"http://{secured.server.address}"
    assert PASSWORD not in loaded.text + config.text + str(topic.status())
    assert not secured.call("DELETE", tables.format("topics") + "/private").ok


def test_default_quotas_do_not_throttle_the_export(secured):
    topic = Topic(secured, "unthrottled").create()
    for entity in ("--user", "--client"):
        secured.klamm("quota", "set", entity, "*", "--fetch", "10")
    for count in range(1, 4):
        assert topic.commit([bytes(100_000)] * 5)["rows"] == 5 * count


def test_an_export_has_only_the_rights_of_its_owner(secured):
    def enable(user):
        body = {"configs": {"klamm.iceberg.mode": "append"}}
        return secured.call("PATCH", "/api/v1/topics/shop.orders", auth=(user, PASSWORD), json=body)

    topic = Topic(secured, "shop.orders").create("off")
    own, foreign = topic.avro(record(total="long")), Topic(secured, "staff.plans").avro(record(severance="long"))
    secured.klamm("user", "set", "clerk", "--password", PASSWORD)
    secured.klamm("acl", "allow", "clerk", "describe,alterconfigs", "topic:shop.orders")
    assert "needs the right Read" in enable("clerk").text
    secured.klamm("acl", "allow", "clerk", "read", "topic:shop.orders")
    assert enable("clerk").ok
    topic.mode = "append"
    status = topic.commit([own({"total": 1}), foreign({"severance": 2})])
    assert (status["rows"], status["error_rows"]) == (1, 1)
    assert "severance" not in str(topic.table().schema()) + str(topic.table("errors").scan().to_arrow())

    secured.klamm("acl", "deny", "clerk", "read", "topic:shop.orders")
    assert "User:clerk lacks the right Read" in topic.wait(state="paused")["message"]
    topic.send([own({"total": 3})])
    assert topic.wait(state="paused", lag=1)["rows"] == 1
    assert enable(secured.user).ok
    assert topic.caught_up()["rows"] == 2
