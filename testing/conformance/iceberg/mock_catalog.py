"""A REST catalog that applies commits with pyiceberg's code. Its attributes select faults, and the behaviour of real catalogs."""

import hashlib
import hmac
import json
import re
import uuid
from collections.abc import Mapping
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, quote, unquote

from lake import local
from pyiceberg.catalog.noop import NoopCatalog
from pyiceberg.exceptions import CommitFailedException
from pyiceberg.io import load_file_io
from pyiceberg.table import CommitTableRequest, Table
from pyiceberg.table.metadata import PartitionSpec, Schema, SortOrder, new_table_metadata
from pyiceberg.table.update import update_table_metadata
from readers import Row

SECRET = "s3cret:&+"
Name = tuple[str, str]
# A status of None drops the connection.
Response = tuple[int | None, Any]


def error(status: int | None, message: str) -> Response:
    return status, {"error": {"message": message, "type": "Error", "code": status}}


def sigv4(secret: str, scope: str, method: str, target: str, headers: Mapping[str, str], body: bytes) -> str:
    """Returns the signature for a service other than S3, which encodes the path a second time. `headers` are the signed ones."""
    path, _, query = target.partition("?")
    query = "&".join(f"{quote(name, safe='')}={quote(value, safe='')}" for name, value in sorted(parse_qsl(query)))
    lines = [f"{name}:{headers[name]}" for name in sorted(headers)]
    canonical = "\n".join([method, quote(path), query, *lines, "", ";".join(sorted(headers)), hashlib.sha256(body).hexdigest()])
    signature, digest = f"AWS4{secret}".encode(), hashlib.sha256(canonical.encode()).hexdigest()
    for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{headers['x-amz-date']}\n{scope}\n{digest}"]:
        signature = hmac.digest(signature, part.encode(), "sha256")
    return signature.hex()


class Handler(BaseHTTPRequestHandler):
    server: Catalog

    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        status, response = self.server.route(self.command, self.path, {name.lower(): value for name, value in self.headers.items()}, body)
        if status:
            data = b"" if status == 204 else json.dumps(response).encode()
            self.send_response_only(status)
            self.send_header("Content-Length", str(len(data)))
            self.end_headers()
            self.wfile.write(data)

    do_POST = do_GET


class Catalog(HTTPServer):
    def __init__(self, folder: Path) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}/api"
        self.warehouse, self.prefix, self.token = "main", "tenant", "first-token"
        # If it is set, requests need a signature of these: access key, secret, session token, and REGION/SERVICE.
        self.aws_login: tuple[str, str, str, str] | None = None
        # A proposed location is accepted, ignored or refused. The catalog's own locations are below `root`.
        self.proposals, self.root = "accepted", folder.as_uri()
        self.vended: dict[str, str] = {}
        self.is_down, self.removes_snapshots = False, True
        # For the next commits: whether each is applied, and the response's status.
        self.faults: list[tuple[bool, int | None]] = []
        self.invalid_commits: list[Exception] = []
        self.namespaces: set[str] = set()
        self.tables: dict[Name, Any] = {}
        self.files: list[Path] = []

    def is_authorized(self, method: str, target: str, headers: dict[str, str], body: bytes) -> bool:
        if not self.aws_login:
            return headers.get("authorization") == f"Bearer {self.token}"
        key, secret, session, service = self.aws_login
        parts = dict(re.findall(r"(\w+)=([^, ]+)", headers.get("authorization", "")))
        signed = {name: headers[name] for name in parts["SignedHeaders"].split(";")}
        scope = f"{signed['x-amz-date'][:8]}/{service}/aws4_request"
        found = (parts["Credential"], parts["Signature"], signed.get("x-amz-security-token"), signed.get("host"))
        return found == (f"{key}/{scope}", sigv4(secret, scope, method, target, signed, body), session, f"127.0.0.1:{self.server_port}")

    def route(self, method: str, target: str, headers: dict[str, str], body: bytes) -> Response:
        path, _, query = target.removeprefix("/api/v1/").partition("?")
        if path == "oauth/tokens" and dict(parse_qsl(body.decode()))["client_secret"] == SECRET:
            return 200, {"access_token": self.token, "token_type": "bearer", "expires_in": 3600}
        if not self.is_authorized(method, target, headers, body):
            return error(401, "the login is not valid")
        request = json.loads(body or "null")
        match path.split("/"):
            case ["config"] if parse_qsl(query) == [("warehouse", self.warehouse)]:
                return 200, {"defaults": {}, "overrides": {"prefix": self.prefix}}
            case _ if request and self.is_down:
                return error(503, f"maintenance, for the token {self.token}")
            case [self.prefix, "namespaces"]:
                [namespace] = request["namespace"]
                if namespace in self.namespaces:
                    return error(409, "the namespace exists")
                self.namespaces.add(namespace)
                return 200, request
            case [self.prefix, "namespaces", namespace, "tables"] if namespace in self.namespaces:
                return self.create((namespace, request["name"]), request)
            case [self.prefix, "namespaces", namespace, "tables", name] if (table := (namespace, unquote(name))) in self.tables:
                if request:
                    return self.commit_with_faults(table, request)
                return self.load(table, headers.get("x-iceberg-access-delegation") == "vended-credentials")
            case [self.prefix, "tables", "rename"]:
                old, new = ((request[side]["namespace"][0], request[side]["name"]) for side in ("source", "destination"))
                if new[0] in self.namespaces and new not in self.tables:
                    self.tables[new] = self.tables.pop(old)
                    return 204, None
        return error(404, "not found")

    def create(self, name: Name, request: Row) -> Response:
        if name in self.tables:
            return error(409, "the table exists")
        if "location" in request and self.proposals == "refused":
            return error(400, "the catalog chooses the location")
        location = request["location"] if self.proposals == "accepted" else f"{self.root}/{'/'.join(name)}"
        schema, spec = Schema.model_validate(request["schema"]), PartitionSpec.model_validate(request["partition-spec"])
        return self.store(name, new_table_metadata(schema, spec, SortOrder(order_id=0), location, request["properties"]))

    def load(self, name: Name, vends: bool = False) -> Response:
        metadata = self.tables[name]
        credentials = [{"prefix": metadata.location, "config": self.vended}] if vends and self.vended else []
        response = {"metadata-location": f"{metadata.location}/metadata/outside.json", "metadata": json.loads(metadata.model_dump_json())}
        return 200, response | {"storage-credentials": credentials}

    def store(self, name: Name, metadata: Any) -> Response:
        # Like Iceberg's Java catalogs, this one keeps its metadata in the table's folder, where Klamm must not delete it.
        if metadata.location.startswith("file:"):
            self.files.append(local(metadata.location) / f"metadata/00000-{uuid.uuid4()}.metadata.json")
            self.files[-1].parent.mkdir(parents=True, exist_ok=True)
            self.files[-1].write_text(metadata.model_dump_json())
        self.tables[name] = metadata
        return self.load(name)

    def commit_with_faults(self, name: Name, request: Row) -> Response:
        if not self.removes_snapshots and any(update["action"] == "remove-snapshots" for update in request["updates"]):
            return error(500, "the catalog manages its snapshots itself")
        if not self.faults or name[0].endswith("_errors"):
            return self.commit(name, request)
        is_applied, status = self.faults.pop(0)
        if is_applied:
            self.commit(name, request)
        return error(status, "injected fault")

    def commit(self, name: Name, request: Row) -> Response:
        current = self.tables[name]
        try:
            parsed = CommitTableRequest.model_validate(request)
            for requirement in parsed.requirements:
                requirement.validate(current)
            updated = update_table_metadata(current, parsed.updates, enforce_validation=True)
            if (updated.table_uuid, updated.location) != (current.table_uuid, current.location):
                raise ValueError("the UUID and the location can't change")
        except (CommitFailedException, ValueError) as failure:
            self.invalid_commits.append(failure)
            return error(409, str(failure))
        return self.store(name, updated)

    def rows(self, namespace: str, name: str, reference: str | None = None) -> list[Row]:
        """Reads the current rows, or those of a tag or branch."""
        metadata = self.tables[namespace, name]
        table = Table((namespace, name), metadata, "", load_file_io(self.vended, metadata.location), NoopCatalog("outside"))
        return list((table.scan().use_ref(reference) if reference else table.scan()).to_arrow().to_pylist())
