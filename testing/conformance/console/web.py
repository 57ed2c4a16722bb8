"""HTTP without a browser: single requests, small servers, and signed tokens."""

import base64
import contextlib
import http.client
import http.server
import json
import pathlib
import subprocess
import threading
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple

from klamm_harness import Broker

SESSION = "/api/v1/session"

Headers = dict[str, str]
Reply = tuple[int, Iterable[tuple[str, str]], bytes]


class Response(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    body: bytes


def send(broker: Broker, method: str, path: str, headers: Headers | None = None, body: Any = None, source: str = "127.0.0.1") -> Response:
    """One request with only these headers. No redirect is followed."""
    with contextlib.closing(http.client.HTTPConnection(broker.http, source_address=(source, 0))) as connection:
        if body is not None and not isinstance(body, bytes):
            headers, body = {"Content-Type": "application/json", **(headers or {})}, json.dumps(body)
        connection.request(method, path, body, headers or {})
        response = connection.getresponse()
        return Response(response.status, response.headers, response.read())


def cookies_set_by(response: Response) -> Headers:
    """The header with which a browser would return the cookies of a response. Cookies that the response deletes are left out."""
    pairs = [line.split(";")[0] for line in response.headers.get_all("Set-Cookie", [])]
    return {"Cookie": "; ".join(pair for pair in pairs if not pair.endswith("="))}


def cookie_of(response: Response) -> Headers:
    """The session of a login that must have succeeded."""
    assert response.status == 200, response.body
    return cookies_set_by(response)


def log_in(broker: Broker, user: str, headers: Headers | None = None) -> Response:
    return send(broker, "POST", SESSION, headers, {"user": user, "password": f"{user}-secret"})


def session_of(broker: Broker, cookie: Headers) -> Any:
    return json.loads(send(broker, "GET", SESSION, cookie).body)


def user_of(broker: Broker, cookie: Headers) -> Any:
    return session_of(broker, cookie)["user"]


@contextlib.contextmanager
def serving(respond: Callable[[http.server.BaseHTTPRequestHandler], Reply]) -> Iterator[str]:
    """An HTTP server; `respond` gets each request's handler, and returns a status, headers and a body."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            status, headers, body = respond(self)
            with contextlib.suppress(ConnectionError):
                self.send_response_only(status)
                for name, value in headers:
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(body)

        do_POST = do_DELETE = do_GET

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.02], daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def openssl(*arguments: str | pathlib.Path, data: bytes = b"") -> bytes:
    return subprocess.run(["openssl", *arguments], input=data, capture_output=True, check=True).stdout


def create_key(key: pathlib.Path) -> dict[str, object]:
    """Writes a new RSA key to the file, and returns the JWKS of its public part."""
    openssl("genrsa", "-out", key, "2048")
    modulus = bytes.fromhex(openssl("rsa", "-in", key, "-noout", "-modulus").decode().split("=")[1])
    return {"keys": [{"kty": "RSA", "kid": "key", "n": base64url(modulus), "e": "AQAB"}]}


def sign(key: pathlib.Path | None, claims: dict[str, object]) -> str:
    """A JWT. Without a key it is unsigned."""
    parts = [{"alg": "RS256" if key else "none", "kid": "key"}, claims]
    signed = ".".join(base64url(json.dumps(part).encode()) for part in parts)
    return f"{signed}.{base64url(openssl('dgst', '-sha256', '-sign', key, data=signed.encode())) if key else ''}"
