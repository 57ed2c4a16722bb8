"""A minimal S3 client for a server on 127.0.0.1. It can send a request's headers and body separately, and never retries."""

import hashlib
import hmac
import re
import time
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPConnection
from urllib.parse import quote, urlencode

REGION = "eu-central-1"
TIMEOUT_S = 60


@dataclass(frozen=True)
class Response:
    status: int
    body: str
    server: str

    def values(self, element: str) -> list[str]:
        return re.findall(f"<{element}>(.*?)</{element}>", self.body)


def finish(connection: HTTPConnection, body: bytes) -> Response:
    """Sends the body of a request that `Client.begin` started."""
    with closing(connection):
        try:
            connection.send(body)
        except ConnectionError:
            pass  # The server may reject a request without reading its body.
        response = connection.getresponse()
        return Response(response.status, response.read().decode(errors="replace"), response.getheader("server", ""))


@dataclass(frozen=True)
class Client:
    port: int
    key: str
    secret: str

    def begin(self, method: str, path: str, size: int, query: dict[str, str] | None = None, is_create: bool = False) -> HTTPConnection:
        """Sends the headers, with Signature Version 4."""
        now, parameters = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), urlencode(sorted((query or {}).items()), quote_via=quote)
        headers = {"host": f"127.0.0.1:{self.port}", "x-amz-content-sha256": "UNSIGNED-PAYLOAD", "x-amz-date": now}
        names, scope = ";".join(headers), f"{now[:8]}/{REGION}/s3/aws4_request"
        canonical = "\n".join([method, path, parameters, *map(":".join, headers.items()), "", names, "UNSIGNED-PAYLOAD"])
        signature = f"AWS4{self.secret}".encode()
        for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}"]:
            signature = hmac.digest(signature, part.encode(), "sha256")
        headers["authorization"] = f"AWS4-HMAC-SHA256 Credential={self.key}/{scope}, SignedHeaders={names}, Signature={signature.hex()}"
        headers |= {"content-length": str(size)} | ({"if-none-match": "*"} if is_create else {})
        connection = HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT_S)
        connection.request(method, f"{path}?{parameters}".rstrip("?"), headers=headers)
        return connection

    def request(self, method: str, path: str, body: bytes = b"", query: dict[str, str] | None = None) -> Response:
        return finish(self.begin(method, path, len(body), query), body)

    def create(self, path: str, body: bytes) -> Response:
        """Puts an object on the condition that its name is free."""
        return finish(self.begin("PUT", path, len(body), is_create=True), body)
