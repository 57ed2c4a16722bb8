"""Commits to an outside REST catalog, which applies them with pyiceberg's code and injects faults."""

import json
import threading
import uuid
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, urlparse

import pytest
from cluster import Backend
from klamm_harness import poll
from lake import running
from pyiceberg.catalog import MetastoreCatalog
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.exceptions import CommitFailedException
from pyiceberg.table import CommitTableRequest
from pyiceberg.table.update import update_table_metadata
from topic import assert_same_rows, record

SECRET = "s3cret:&+"
# Whether the commit is applied, and the response's status. None drops the connection.
FAULTS = [(True, 500), (False, 503), (True, None), (False, None)]


def error(status, message):
    return status, {"error": {"message": message, "type": "Error", "code": status}}


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        status, response = self.server.route(self.path, self.headers.get("Authorization", "").removeprefix("Bearer "), body)
        if status:
            data = json.dumps(response).encode()
            self.send_response(status)
            self.send_header("Content-Length", str(len(data)))
            self.end_headers()
            self.wfile.write(data)

    def do_POST(self):
        self.do_GET()


class Catalog(HTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}/api"
        self.token, self.is_down = "first-token", False
        self.namespaces, self.tables, self.files = set(), {}, {}
        self.faults, self.invalid_commits = [], []

    def route(self, path, token, body):
        match path.removeprefix("/api/v1/").split("/"):
            case ["oauth", "tokens"] if dict(parse_qsl(body))["client_secret"] == SECRET:
                return 200, {"access_token": self.token, "token_type": "bearer", "expires_in": 3600}
            case _ if token != self.token:
                return error(401, "unknown token")
            case ["config?warehouse=main"]:
                return 200, {"defaults": {}, "overrides": {"prefix": "tenant"}}
            case ["tenant", "namespaces"]:
                [namespace] = json.loads(body)["namespace"]
                if namespace in self.namespaces:
                    return error(409, "the namespace exists")
                self.namespaces.add(namespace)
                return 200, json.loads(body)
            case ["tenant", "namespaces", namespace, "tables", name] if namespace in self.namespaces:
                table = (namespace, urlparse(name).path)
                return self.commit_with_faults(table, body) if body else self.load(table)
        return error(404, "not found")

    def load(self, table):
        if table not in self.tables:
            return error(404, "no such table")
        return 200, {"metadata-location": self.files[table].as_uri(), "metadata": json.loads(self.files[table].read_text())}

    def commit_with_faults(self, table, body):
        if self.is_down:
            return error(503, f"maintenance, for the token {self.token}")
        if not self.faults or table[0] != "kafka":
            return self.commit(table, body)
        is_applied, status = self.faults.pop(0)
        if is_applied:
            self.commit(table, body)
        return error(status, "injected fault")

    def commit(self, table, body):
        current = self.tables.get(table)
        try:
            request = CommitTableRequest.model_validate_json(body)
            for requirement in request.requirements:
                requirement.validate(current)
            base = current or MetastoreCatalog._empty_table_metadata()
            updated = update_table_metadata(base, request.updates, enforce_validation=True)
        except (CommitFailedException, ValueError) as failure:
            self.invalid_commits.append(failure)
            return error(409, str(failure))
        # Like Iceberg's Java catalogs, this one keeps its metadata in the table's folder, where Klamm must not delete it.
        self.files[table] = Path(urlparse(updated.location).path) / f"metadata/00000-{uuid.uuid4()}.metadata.json"
        self.files[table].write_text(updated.model_dump_json())
        self.tables[table] = updated
        return self.load(table)

    def rows(self, namespace, name):
        client = RestCatalog("outside", uri=self.url, warehouse="main", token=self.token)
        return client.load_table((namespace, name)).scan().to_arrow().to_pylist()


@pytest.fixture
def catalog():
    with Catalog() as catalog:
        threading.Thread(target=catalog.serve_forever, daemon=True).start()
        yield catalog
        catalog.shutdown()
    assert not catalog.invalid_commits


@pytest.fixture
def lake(catalog):
    settings = {"url": catalog.url, "warehouse": "main", "namespace": "kafka", "credential": f"klamm:{SECRET}"}
    with running(Backend(settings={f"iceberg.catalog.{key}": value for key, value in settings.items()})) as lake:
        yield lake
        assert not any(SECRET in log or catalog.token in log for log in lake.logs().values())


def wait_until_published(catalog, topic, outside="kafka", own="topics"):
    def versions():
        tables = [catalog.tables.get((outside, topic.name)), topic.table(own).metadata]
        return [table and (table.table_uuid, [each.snapshot_id for each in table.snapshots]) for table in tables]

    poll("both catalogs have the same snapshots", versions, lambda pair: pair[0] == pair[1])


def check(catalog, topic):
    rows, _ = topic.expected(topic.messages())
    topic.caught_up()
    wait_until_published(catalog, topic)
    assert_same_rows(catalog.rows("kafka", topic.name), rows, "the outside catalog")
    return rows


@pytest.mark.parametrize("mode", ["append", "upsert"])
def test_unknown_outcomes_leave_exact_rows(catalog, topic, mode):
    catalog.faults.append((True, None))
    schemas = [record(a="int"), record(a="long", b="string")]
    encoders = [topic.avro(schema) for schema in schemas]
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


def test_table_stays_readable_during_an_outage(catalog, topic):
    topic.create(snapshot_retention_ms=0).send([b"before"])
    before = check(catalog, topic)
    catalog.is_down = True
    for rows in range(2, 5):
        topic.send([b"during"])
        message = topic.wait(state="failing", rows=rows)["message"]
        assert "maintenance" in message and catalog.token not in message
    assert_same_rows(catalog.rows("kafka", topic.name), before, "the outside catalog")
    catalog.is_down = False
    check(catalog, topic)


def test_another_table_is_refused_until_it_is_dropped(catalog, topic):
    topic.create().send([{"key": b"key", "value": value} for value in [b"old", b"new"]])
    before = check(catalog, topic)
    topic.configure(mode="upsert")
    assert "another UUID" in topic.wait(state="failing", mode="upsert")["message"]
    assert_same_rows(catalog.rows("kafka", topic.name), before, "the outside catalog")
    catalog.tables.clear()
    assert len(check(catalog, topic)) == 1
