"""An S3 server in memory, with one bucket, that delays and counts requests. It checks no signatures and computes no checksums.

As in bench/src/distance.rs, a request takes effect at once and only its response is delayed."""

import math
import random
import re
import ssl
import threading
import time
import uuid
from collections import Counter, defaultdict
from contextlib import suppress
from dataclasses import dataclass, field
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, unquote, urlsplit
from xml.etree import ElementTree
from xml.sax.saxutils import escape

from brokers.processes import run

LATENCY_S = {"puts": 0.060, "deletes": 0.060, "gets": 0.025, "lists": 0.025}
# The log-normal distribution of distance.rs: a median of 60 ms has a p99 of 200 ms.
JITTER_SIGMA = math.log(200 / 60) / 2.326
LARGE_PUT_BYTES = 4 << 20
PAGE_KEYS = 1000


@dataclass(frozen=True)
class Object:
    data: bytes
    modified: float = field(default_factory=time.time)
    etag: str = field(default_factory=lambda: f'"{uuid.uuid4().hex}"')


@dataclass(frozen=True)
class Response:
    status: int
    body: bytes | memoryview = b""
    headers: dict[str, str] = field(default_factory=dict)


def element(tag: str, *children: str, **fields: object) -> str:
    leaves = (f"<{name}>{escape(str(value))}</{name}>" for name, value in fields.items())
    return "".join([f"<{tag}>", *leaves, *children, f"</{tag}>"])


def document(tag: str, *children: str, **fields: object) -> Response:
    return Response(200, element(tag, *children, **fields).encode())


def error(status: int, code: str) -> Response:
    return Response(status, element("Error", Code=code).encode())


class Bucket:
    def __init__(self, bytes_max: float) -> None:
        self.objects: dict[str, Object] = {}
        self.uploads: dict[str, dict[int, bytes]] = {}
        self.free_bytes = bytes_max
        self.overflowed = False

    def put(self, key: str, data: bytes, if_absent: bool) -> Response:
        if if_absent and key in self.objects:
            return error(412, "PreconditionFailed")
        if len(data) > self.free_bytes:
            self.overflowed = True
            return error(507, "InsufficientStorage")
        self.delete(key)
        self.objects[key] = Object(data)
        self.free_bytes -= len(data)
        return Response(200, headers={"ETag": self.objects[key].etag})

    def delete(self, key: str) -> Response:
        if deleted := self.objects.pop(key, None):
            self.free_bytes += len(deleted.data)
        return Response(204)

    def delete_many(self, body: bytes) -> Response:
        keys = [key.text or "" for key in ElementTree.fromstring(body).iterfind(".//{*}Key")]
        for key in keys:
            self.delete(key)
        return document("DeleteResult", *(element("Deleted", Key=key) for key in keys))

    def get(self, key: str, byte_range: str) -> Response:
        if not (found := self.objects.get(key)):
            return error(404, "NoSuchKey")
        headers, size = {"ETag": found.etag, "Last-Modified": formatdate(found.modified, usegmt=True)}, len(found.data)
        if not byte_range:
            return Response(200, found.data, headers)
        first, last = byte_range.removeprefix("bytes=").split("-")
        start, end = (int(first), min(int(last or size) + 1, size)) if first else (max(size - int(last), 0), size)
        if start >= size:
            return error(416, "InvalidRange")
        return Response(206, memoryview(found.data)[start:end], headers | {"Content-Range": f"bytes {start}-{end - 1}/{size}"})

    def list(self, query: dict[str, str]) -> Response:
        prefix, delimiter = query.get("prefix", ""), query.get("delimiter")
        after = query.get("continuation-token") or query.get("start-after", "")
        suffixes = (key.removeprefix(prefix) for key in self.objects if key.startswith(prefix))
        grouped = {prefix + ("".join(suffix.partition(delimiter)[:2]) if delimiter else suffix) for suffix in suffixes}
        names = sorted(name for name in grouped if name > after)
        page, contents, prefixes = names[:PAGE_KEYS], [], []
        for name in page:
            if found := self.objects.get(name):
                modified = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(found.modified))
                contents.append(element("Contents", Key=name, Size=len(found.data), LastModified=modified, ETag=found.etag))
            else:
                prefixes.append(element("CommonPrefixes", Prefix=name))
        more = {"IsTruncated": "true", "NextContinuationToken": page[-1]} if len(names) > PAGE_KEYS else {}
        return document("ListBucketResult", *contents, *prefixes, **more)

    def multipart(self, method: str, key: str, query: dict[str, str], body: bytes) -> Response:
        upload = query.get("uploadId") or uuid.uuid4().hex
        if "uploads" in query:
            self.uploads[upload] = {}
            return document("InitiateMultipartUploadResult", UploadId=upload)
        if upload not in self.uploads:
            return error(404, "NoSuchUpload")
        if method == "PUT":
            self.uploads[upload][int(query["partNumber"])] = body
            return Response(200, headers={"ETag": query["partNumber"]})
        parts = self.uploads.pop(upload)
        if method == "DELETE":
            return Response(204)
        stored = self.put(key, b"".join(parts[number] for number in sorted(parts)), if_absent=False)
        return document("CompleteMultipartUploadResult", **stored.headers) if stored.status == 200 else stored


def self_signed_context(host: str, certificate: Path) -> ssl.SSLContext:
    """Writes a new certificate for `host`, and its key beside it."""
    key, context = certificate.with_suffix(".key"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    extensions = ["-addext", f"subjectAltName=IP:{host}", "-addext", "basicConstraints=critical,CA:FALSE"]
    run(["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=store", *extensions, "-keyout", key, "-out", certificate])
    context.load_cert_chain(certificate, key)
    return context


class Store(ThreadingHTTPServer):
    request_queue_size = 1024

    def __init__(self, host: str, bytes_max: float, jitter: bool, certificate: Path | None) -> None:
        super().__init__((host, 0), Handler)
        if certificate:
            self.socket = self_signed_context(host, certificate).wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        self.endpoint = f"{'https' if certificate else 'http'}://{host}:{self.server_port}"
        self.sigma = JITTER_SIGMA if jitter else 0
        self.lock = threading.Lock()
        self.bucket = Bucket(bytes_max)
        self.counters: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self.last_request_at = 0.0
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def usage(self) -> dict[str, Counter[str]]:
        """Requests, bytes and response times so far, by access key."""
        with self.lock:
            return {key: counter.copy() for key, counter in self.counters.items()}

    def sizes(self, folder: str) -> list[int]:
        with self.lock:
            return [len(each.data) for key, each in self.bucket.objects.items() if folder in key]

    def stop(self) -> None:
        self.shutdown()
        self.server_close()
        with self.lock:
            self.bucket = Bucket(0)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Store

    def handle(self) -> None:
        with suppress(ConnectionError, ssl.SSLEOFError):  # brokers cancel hedged requests
            super().handle()

    def dispatch(self, body: bytes) -> tuple[str, Response]:
        """Returns the request's kind, as S3 bills it, and the response."""
        url, bucket, method = urlsplit(self.path), self.server.bucket, self.command
        key, query = unquote(url.path[1:].partition("/")[2]), dict(parse_qsl(url.query, keep_blank_values=True))
        if "list-type" in query:
            return "lists", bucket.list(query)
        if method in ("GET", "HEAD"):
            return "gets", bucket.get(key, self.headers.get("Range", ""))
        if "uploads" in query or "uploadId" in query:
            return "deletes" if method == "DELETE" else "puts", bucket.multipart(method, key, query, body)
        if method == "DELETE" or "delete" in query:
            return "deletes", bucket.delete(key) if key else bucket.delete_many(body)
        if method != "PUT" or "If-Match" in self.headers or "x-amz-copy-source" in self.headers:
            return "puts", error(501, "NotImplemented")
        return "puts", bucket.put(key, body, "If-None-Match" in self.headers)

    def respond(self) -> None:
        arrived_at, store, length = time.monotonic(), self.server, int(self.headers.get("Content-Length", 0))
        body = self.rfile.read(length)
        if len(body) < length:
            raise ConnectionAbortedError
        access_key = re.search(r"Credential=([^/]+)", self.headers.get("Authorization", ""))
        with store.lock:
            kind, response = self.dispatch(body)
            counter = store.counters[access_key[1] if access_key else ""]
            counter[kind] += 1
            if kind == "puts":
                counter.update(uploaded_bytes=length, large_puts=int(length >= LARGE_PUT_BYTES))
            store.last_request_at = arrived_at
        time.sleep(max(0, arrived_at + LATENCY_S[kind] * random.lognormvariate(0, store.sigma) - time.monotonic()))
        self.send_response_only(response.status)
        for name, value in (response.headers | {"Content-Length": str(len(response.body))}).items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(response.body)
        with store.lock:
            counter[f"{kind}_us"] += round((time.monotonic() - arrived_at) * 1e6)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = respond
