"""Commits to an outside REST catalog."""

import hashlib
import threading
import time
from contextlib import ExitStack, contextmanager
from unittest.mock import patch
from urllib.parse import quote

import pyarrow
import pytest
from cluster import Backend
from klamm_harness import PASSWORD, S3, S3_CREDENTIALS, poll, wait_for
from lake import local, running
from mock_catalog import SECRET, Catalog, sigv4
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.table.snapshots import Operation, Summary
from pyiceberg.table.update import AddSnapshotUpdate, RemoveSnapshotsUpdate, SetSnapshotRefUpdate
from topic import Topic, assert_same_rows, record

# Whether the commit is applied, and the response's status. None drops the connection.
FAULTS = [(True, 500), (False, 503), (True, None), (False, None)]
ARN = "arn:aws:s3tables:us-east-1:111122223333:bucket/lake"


@pytest.fixture
def catalog(tmp_path):
    with Catalog(tmp_path) as catalog:
        threading.Thread(target=catalog.serve_forever, args=[0.05], daemon=True).start()
        yield catalog
        catalog.shutdown()
    assert not catalog.invalid_commits


@contextmanager
def connected(catalog, login=None, **variables):
    """Runs a broker that commits to the catalog. The keywords are its environment variables."""
    settings = {"url": catalog.url, "warehouse": catalog.warehouse, "namespace": "kafka"} | (login or {"credential": f"klamm:{SECRET}"})
    backend = Backend(settings={f"iceberg.catalog.{key}": value for key, value in settings.items()})
    with patch.dict(S3_CREDENTIALS, AWS_EC2_METADATA_DISABLED="true", **variables), running(backend) as lake:
        yield lake
        assert not any(secret in log for secret in (SECRET, PASSWORD, catalog.token) for log in lake.logs().values())
        assert all(file.exists() for file in catalog.files)


@pytest.fixture
def lake(catalog):
    with connected(catalog) as lake:
        yield lake


def as_user(catalog, topic):
    return RestCatalog("outside", uri=catalog.url, warehouse=catalog.warehouse, token=catalog.token).load_table(("kafka", topic.name))


def insert(table, **options):
    table.append(pyarrow.Table.from_pylist([{"kafka_partition": 9, "kafka_offset": 0}], table.schema().as_arrow()), **options)


def wait_until_deleted(snapshot):
    wait_for("the snapshot's files are deleted", lambda: not local(snapshot.manifest_list).exists())


def wait_until_published(catalog, topic, outside="kafka", own="topics", has_other_snapshots=False):
    def snapshots(table):
        return table.current_snapshot_id if has_other_snapshots else [each.snapshot_id for each in table.snapshots]

    def versions():
        tables = [catalog.tables.get((outside, topic.name)), topic.table(own).metadata]
        return [table and (table.table_uuid, snapshots(table)) for table in tables]

    poll("both catalogs have the same snapshots", versions, lambda pair: pair[0] == pair[1])


def check(catalog, topic, has_other_snapshots=False):
    rows, _ = topic.expected(topic.messages())
    topic.caught_up()
    wait_until_published(catalog, topic, has_other_snapshots=has_other_snapshots)
    assert_same_rows(catalog.rows("kafka", topic.name), rows, "the outside catalog")
    return rows


@pytest.mark.parametrize("mode", ["append", "upsert"])
def test_unknown_outcomes_leave_exact_rows(catalog, topic, mode):
    schemas = [record(a="int"), record(a="long", b="string")]
    encoders = [topic.avro(schema) for schema in schemas]
    catalog.faults.append((True, None))
    topic.create(mode).caught_up()
    for step, fault in enumerate(FAULTS):
        catalog.faults.append(fault)
        value = encoders[step // 2]({"a": step, "b": "new"})
        topic.send([*({"key": b"%d" % key, "value": value} for key in range(step, step + 5)), {"key": b"%d" % step, "value": None}])
        check(catalog, topic)
        topic.configure(partitioning=["none", "day"][step % 2])
    assert not catalog.faults

    catalog.token = "second-token"
    topic.commit([{"key": b"bad", "value": b"not Avro"}])
    wait_until_published(catalog, topic, "kafka_errors", "errors")
    assert [row["value"] for row in catalog.rows("kafka_errors", topic.name)] == [b"not Avro"]

    topic.configure(snapshot_retention_ms=0)
    poll("the snapshots expire", lambda: len(catalog.tables["kafka", topic.name].snapshots), lambda count: count == 1)
    check(catalog, topic)


@pytest.mark.parametrize("removes_snapshots", [True, False], ids=["plain", "like_nessie"])
def test_table_stays_readable_during_an_outage(catalog, topic, removes_snapshots):
    catalog.removes_snapshots = removes_snapshots
    topic.create(snapshot_retention_ms=0).send([b"before"])
    before = check(catalog, topic)
    catalog.is_down = True
    for rows in range(2, 5):
        topic.send([b"during"])
        message = topic.wait(state="failing", rows=rows)["message"]
        assert "maintenance" in message and catalog.token not in message
    assert_same_rows(catalog.rows("kafka", topic.name), before, "the outside catalog")
    with pytest.raises(RuntimeError, match="lacks records.*maintenance"):
        topic.lake.klamm("topic", "delete", topic.name)
    catalog.is_down = False
    check(catalog, topic, has_other_snapshots=not removes_snapshots)
    if not removes_snapshots:
        wait_for("a warning", lambda: "manages its snapshots" in str(topic.status()["warnings"]))
        assert all(local(snapshot.manifest_list).exists() for snapshot in catalog.tables["kafka", topic.name].snapshots)


def test_another_table_is_refused_until_it_is_dropped(catalog, topic):
    topic.create().send([{"key": b"key", "value": value} for value in [b"old", b"new"]])
    before = check(catalog, topic)
    topic.configure(mode="upsert")
    assert "another UUID" in topic.wait(state="failing", mode="upsert")["message"]
    assert_same_rows(catalog.rows("kafka", topic.name), before, "the outside catalog")
    catalog.tables.clear()
    assert len(check(catalog, topic)) == 1

    # A dropped table that has rows is created again.
    catalog.tables.clear()
    topic.commit([{"key": b"other", "value": b"new"}])
    wait_for("the table is back", lambda: ("kafka", topic.name) in catalog.tables and len(catalog.rows("kafka", topic.name)) == 2)


@pytest.mark.parametrize("proposals", ["ignored", "refused"])
def test_table_takes_the_location_of_the_catalog(catalog, lake, topic, proposals):
    catalog.proposals, catalog.is_down = proposals, True
    topic.create("upsert").send([b"no key", *({"key": key, "value": "old"} for key in "abcd")])
    topic.wait(state="failing", rows=0)
    catalog.is_down = False
    check(catalog, topic)
    lake.crash(1)
    topic.send([{"key": "a", "value": "new"}])
    assert check(catalog, topic) and len(topic.check(errors=1)) == 4
    assert all(url.startswith(f"{catalog.root}/kafka/{topic.name}/") for url in topic.data_files())
    wait_until_published(catalog, topic, "kafka_errors", "errors")
    assert [row["value"] for row in catalog.rows("kafka_errors", topic.name)] == [b"no key"]


def test_new_name_renames_the_table(catalog, topic):
    topic.create().send([b"before"])
    check(catalog, topic)
    identity = catalog.tables["kafka", topic.name].table_uuid
    topic.configure(namespace="sales", table="orders")
    topic.commit([b"after"])
    poll("both tables are renamed", lambda: set(catalog.tables), {("sales", "orders"), ("sales_errors", "orders")}.__eq__)
    poll("the table has both rows", lambda: sorted(row["value"] for row in catalog.rows("sales", "orders")), [b"after", b"before"].__eq__)
    assert catalog.tables["sales", "orders"].table_uuid == identity


@pytest.mark.parametrize("kind", ["tag", "branch"])
def test_reference_keeps_its_files_until_it_is_dropped(catalog, topic, kind):
    topic.create("upsert").send([{"key": "balance", "value": "closing"}])
    check(catalog, topic)
    table = as_user(catalog, topic)
    named = table.current_snapshot()
    getattr(table.manage_snapshots(), f"create_{kind}")(named.snapshot_id, "audit").commit()
    if kind == "branch":
        insert(table, branch="audit")
    rows = catalog.rows("kafka", topic.name, "audit")
    assert len(rows) == 1 + (kind == "branch")

    topic.send([{"key": "balance", "value": "later"}])
    check(catalog, topic, has_other_snapshots=True)
    unnamed = topic.table().current_snapshot()
    topic.commit([{"key": "balance", "value": "last"}])
    topic.configure(snapshot_retention_ms=0)
    wait_until_deleted(unnamed)
    check(catalog, topic, has_other_snapshots=True)
    assert catalog.rows("kafka", topic.name, "audit") == rows
    if kind == "tag":
        as_user(catalog, topic).manage_snapshots().remove_tag("audit").commit()
        wait_until_deleted(named)


def test_reference_keeps_its_files_while_the_broker_has_no_catalog(catalog, lake, topic):
    topic.create("upsert", snapshot_retention_ms=0, purge_interval_ms=0).send([{"key": "k", "value": "tagged"}])
    check(catalog, topic)
    table, broker = as_user(catalog, topic), lake.brokers[0]
    table.manage_snapshots().create_tag(table.current_snapshot().snapshot_id, "audit").commit()
    configs, broker.configs = broker.configs, {key: value for key, value in broker.configs.items() if "iceberg.catalog" not in key}
    lake.crash(1)
    topic.commit([{"key": "k", "value": "replaced"}])
    later = topic.table().current_snapshot()
    topic.commit([{"key": "k", "value": "last"}])
    wait_until_deleted(later)
    assert "iceberg.catalog.url" in str(topic.status()["warnings"])
    broker.configs = configs
    lake.crash(1)
    check(catalog, topic, has_other_snapshots=True)
    assert [row["value"] for row in catalog.rows("kafka", topic.name, "audit")] == [b"tagged"]


def test_table_that_a_user_renames_keeps_its_files(catalog, topic):
    topic.create("upsert").send([{"key": "balance", "value": "closing"}])
    rows = check(catalog, topic)
    catalog.tables["kafka", "archive"] = catalog.tables.pop(("kafka", topic.name))
    topic.commit([{"key": "balance", "value": "later"}])
    wait_for("a warning", lambda: "renamed or dropped" in str(topic.status()["warnings"]))
    topic.commit([{"key": "balance", "value": "still later"}])
    unnamed = topic.table().current_snapshot()
    topic.commit([{"key": "balance", "value": "last"}])
    topic.configure(snapshot_retention_ms=0)
    wait_until_deleted(unnamed)
    assert_same_rows(catalog.rows("kafka", "archive"), rows, "the renamed table")


def test_comments_and_properties_stay(catalog, topic):
    topic.create().send([topic.avro(record(a="int"))({"a": 1})])
    check(catalog, topic)
    with as_user(catalog, topic).transaction() as change:
        change.set_properties(owner="finance").update_schema().update_column("a", doc="in cents").commit()
    topic.send([topic.avro(record(a="long", b="int"))({"a": 2, "b": 3})])
    check(catalog, topic)
    table = as_user(catalog, topic)
    assert (table.properties["owner"], table.schema().find_field("a").doc) == ("finance", "in cents")


CHANGES = {
    "another engine has changed its rows": insert,
    "rolled back": lambda table: table.manage_snapshots().rollback_to_snapshot(table.snapshots()[0].snapshot_id).commit(),
    "schema that Klamm did not write": lambda table: table.update_schema().rename_column("value", "payload").commit(),
}


def test_change_of_the_main_branch_is_never_undone(catalog, lake):
    for index, (reason, change) in enumerate(CHANGES.items()):
        topic = Topic(lake, f"changed{index}").create(partitioning="none")
        topic.commit([b"first"])
        topic.send([b"second"])
        check(catalog, topic)
        change(as_user(catalog, topic))
        metadata, rows = catalog.tables["kafka", topic.name], catalog.rows("kafka", topic.name)
        topic.configure(snapshot_retention_ms=0)
        topic.send([b"third"])
        assert reason in topic.wait(state="failing", rows=3, snapshots=1)["message"]
        assert catalog.tables["kafka", topic.name] is metadata and catalog.rows("kafka", topic.name) == rows


@pytest.mark.parametrize("expires", [False, True], ids=["kept", "expired"])
def test_export_continues_after_a_compaction(catalog, topic, expires):
    topic.create(partitioning="none").commit([b"first"])
    check(catalog, topic)
    table = as_user(catalog, topic)
    own = table.current_snapshot()
    changes = {"snapshot_id": 7, "parent_snapshot_id": own.snapshot_id, "sequence_number": own.sequence_number + 1}
    rewritten = own.model_copy(update=changes | {"summary": Summary(Operation.REPLACE), "timestamp_ms": int(time.time() * 1000)})
    updates = [AddSnapshotUpdate(snapshot=rewritten), SetSnapshotRefUpdate(ref_name="main", type="branch", snapshot_id=7)]
    table.catalog.commit_table(table, (), (*updates, *[RemoveSnapshotsUpdate(snapshot_ids=[own.snapshot_id])][:expires]))
    # Unlike Java, pyiceberg forgets the id of an expired parent.
    catalog.tables["kafka", topic.name].snapshots[-1] = rewritten
    topic.send([b"second"])
    assert len(check(catalog, topic, has_other_snapshots=True)) == 2


def test_vended_credentials(catalog):
    with ExitStack() as stack:
        store = S3(stack)
        catalog.proposals, catalog.root = "ignored", "s3://klamm/lake"
        catalog.vended = {"s3.endpoint": f"http://{store.address}", "s3.path-style-access": "true", "s3.region": "us-east-1"}
        catalog.vended |= {"s3.access-key-id": "klamm", "s3.secret-access-key": PASSWORD}
        # Neither the broker's own secret nor its own endpoint reaches the bucket.
        lake = stack.enter_context(connected(catalog, AWS_SECRET_ACCESS_KEY="wrong", AWS_ENDPOINT_URL=catalog.url.removesuffix("/api")))
        topic = Topic(lake, "vended").create("upsert")
        topic.commit({"key": key, "value": "old"} for key in "abcd")
        lake.crash(1)
        topic.send([{"key": "a", "value": "new"}, {"key": "b"}])
        assert len(check(catalog, topic)) == 3
        assert any(key.startswith("lake/kafka/vended/") and key.endswith(".parquet") for key in store.keys())
        own = lake.call("GET", "/iceberg/v1/namespaces/topics/tables/vended").text
        assert PASSWORD not in own + str(topic.status())


def test_sigv4_with_an_arn_as_the_prefix(catalog):
    # The mock's own check gives the signature that botocore 1.43.11 computes for this request.
    body, prefix = b'{"namespace":["topics"]}', quote(ARN, safe="")
    headers = {"host": "s3tables.us-east-1.amazonaws.com", "x-amz-date": "20150830T123600Z"}
    headers["x-amz-content-sha256"] = hashlib.sha256(body).hexdigest()
    signer = ("wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY", "20150830/us-east-1/s3tables/aws4_request")
    assert sigv4(*signer, "POST", f"/iceberg/v1/{prefix}/namespaces", headers, body).startswith("25cd273c14cab775243c854920d3cc0b")

    catalog.warehouse, catalog.prefix = ARN, prefix
    catalog.aws_login = ("klamm", "another secret", "session/token+=", "eu-west-1/s3tables")
    with connected(catalog, {"sigv4.service": "s3tables", "sigv4.region": "eu-west-1"}, AWS_SESSION_TOKEN="session/token+=") as lake:
        topic = Topic(lake, "signed").create()
        topic.send([b"value"])
        assert "401" in topic.wait(state="failing")["message"]
        catalog.aws_login = ("klamm", PASSWORD, *catalog.aws_login[2:])
        assert len(check(catalog, topic)) == 1
        assert "gc.enabled" not in catalog.tables["kafka", "signed"].properties
