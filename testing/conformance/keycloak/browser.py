"""HTTP requests with a cookie jar, which follow redirects and fill in Keycloak's login form."""

import html
import json
import re
from dataclasses import dataclass
from http.cookiejar import CookieJar, DefaultCookiePolicy
from typing import Any
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import HTTPCookieProcessor, ProxyHandler, Request, build_opener

from klamm_harness import DEADLINE_S, PASSWORD


@dataclass
class Response:
    status: int
    url: str
    text: str

    def expect(self, status: int = 200) -> Any:
        """Checks the status, and returns the body's JSON, if there is a body."""
        assert self.status == status, self
        return json.loads(self.text or "null")


class Browser:
    def __init__(self, origin: str, token: str | None = None) -> None:
        # Browsers count loopback as secure, and Keycloak relies on that for its cookies.
        self.origin, self.cookies = origin, CookieJar(DefaultCookiePolicy(secure_protocols=("http",)))
        self.opener = build_opener(ProxyHandler({}), HTTPCookieProcessor(self.cookies))
        self.headers = {"Authorization": f"Bearer {token}"} if token else {"Origin": origin}

    def send(self, request: Request) -> Response:
        try:
            response = self.opener.open(request, timeout=DEADLINE_S)
        except HTTPError as error:
            response = error
        with response:
            return Response(response.status, response.url, response.read().decode())

    def call(self, method: str, path: str, body: object = None) -> Response:
        headers = self.headers | {"Content-Type": "application/json"}
        return self.send(Request(self.origin + path, None if body is None else json.dumps(body).encode(), headers, method=method))

    def submit(self, url: str, **fields: str) -> Response:
        return self.send(Request(url, urlencode(fields).encode()))

    def begin_sign_on(self) -> Response:
        return self.call("GET", "/api/v1/session/oidc?return=%23/topics")

    def sign_on(self, user: str) -> Response:
        """Returns the last page: the console, or the reason for a refusal."""
        page = self.begin_sign_on()
        form = re.search(r'<form id="kc-form-login"[^>]* action="([^"]+)"', page.text)
        assert form, page
        return self.submit(html.unescape(form[1]), username=user, password=PASSWORD)

    def session(self) -> Any:
        return self.call("GET", "/api/v1/session").expect()

    def topics(self) -> list[str]:
        return [each["name"] for each in self.call("GET", "/api/v1/topics?internal=false").expect()["topics"]]
