"""A broker as a child process, and the console in a browser. The tests and bench/console use it."""

import base64
import json
import os
import pathlib
import random
import re
import socket
import subprocess
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable
from typing import Any

from playwright.sync_api import Browser, Locator, Route, expect

CACHE = pathlib.Path(os.environ.get("KLAMM_CACHE", pathlib.Path.home() / ".cache/klamm"))
KLAMM = os.environ.get("KLAMM_BIN", f"{os.environ.get('CARGO_TARGET_DIR', CACHE / 'target')}/debug/full/klamm")
CLEAN = {name: value for name, value in os.environ.items() if not name.startswith("KLAMM_")}
WAIT_SECONDS = 60
WIDE, NARROW = {"width": 1280, "height": 800}, {"width": 390, "height": 800}
# As markup, it would make an element that `Console.check` finds.
MARKUP = "<img src=x class=injected onerror=alert(1)>\"'&amp;</td>"

expect.set_options(timeout=WAIT_SECONDS * 1000)


def eventually(look: Callable[[], object], expected: object = True) -> None:
    until = time.monotonic() + WAIT_SECONDS
    while (found := look()) != expected and time.monotonic() < until:
        time.sleep(0.1)
    assert found == expected


def segment(name: str) -> str:
    return urllib.parse.quote(name, safe="")


def claim_port() -> socket.socket:
    """As free_port in testing/support: the system gives no such port away during a restart, and its UDP twin keeps other tests off."""
    for port in random.sample(range(12000, 13000), 1000):
        claim = socket.socket(type=socket.SOCK_DGRAM)
        try:
            claim.bind(("127.0.0.1", port))
            socket.create_server(("127.0.0.1", port)).close()
            return claim
        except OSError:
            claim.close()
    raise OSError("no port is free")


class Broker:
    """Its ports stay the same across restarts. `login` is USER:PASSWORD for `klamm` and `call`."""

    def __init__(self, folder: pathlib.Path, *configs: str, login: str | None = None, wait: bool = True) -> None:
        self.folder, self.login = folder, login
        self.claims = [claim_port(), claim_port()]
        self.address, self.http = (f"127.0.0.1:{claim.getsockname()[1]}" for claim in self.claims)
        self.url = f"http://{self.http}"
        defaults = {"listen": self.address, "http": self.http, "postgres": "", "sql.priority": "normal"}
        # A configuration may name the Kafka port: "listen=SASL_PLAINTEXT://{address}".
        self.configs = defaults | dict(config.replace("{address}", self.address).split("=", 1) for config in configs)
        folder.mkdir(parents=True, exist_ok=True)
        self.start(wait)

    def start(self, wait: bool = True) -> None:
        command = [KLAMM, "serve", *(f"--set={key}={value}" for key, value in self.configs.items())]
        with open(self.folder / "log", "a") as log:
            self.process = subprocess.Popen(command, cwd=self.folder, env=CLEAN, stdout=subprocess.PIPE, stderr=log)
        if wait:
            self.wait_until_ready()

    def wait_until_ready(self) -> None:
        assert self.process.stdout and self.process.stdout.readline(), self.log()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def log(self) -> str:
        return (self.folder / "log").read_text()

    def klamm(self, *arguments: str, lines: str = "") -> str:
        command = [KLAMM, "-b", self.address, *(["--as", self.login] if self.login else []), *arguments]
        done = subprocess.run(command, cwd=self.folder, env=CLEAN, input=lines, text=True, capture_output=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def request(self, method: str, path: str, body: object = None, login: str | None = None) -> tuple[int, Any]:
        """The status and the JSON of a response."""
        headers = {"Content-Type": "application/json"}
        if login := login or self.login:
            headers["Authorization"] = "Basic " + base64.b64encode(login.encode()).decode()
        data = None if body is None else json.dumps(body).encode()
        try:
            response = urllib.request.urlopen(urllib.request.Request(self.url + path, data, headers, method=method))
        except urllib.error.HTTPError as error:
            response = error
        with response:
            return response.status, json.loads(response.read() or "null")

    def call(self, method: str, path: str, body: object = None, login: str | None = None) -> Any:
        """The JSON of a response that must be a success."""
        status, result = self.request(method, path, body, login)
        assert status < 300, result
        return result

    def client(self, **more: object) -> dict[str, object]:
        """The configuration of a confluent_kafka client."""
        if not self.login:
            return {"bootstrap.servers": self.address, **more}
        user, password = self.login.split(":", 1)
        sasl = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256", "sasl.username": user, "sasl.password": password}
        return {"bootstrap.servers": self.address, **sasl, **more}


class Console:
    """One browser profile with one tab. It notes what must never happen: script errors, policy violations, requests to others."""

    def __init__(self, browser: Browser, url: str) -> None:
        self.url = url.rstrip("/") + "/"
        self.problems: list[str] = []
        self.context = browser.new_context(viewport=WIDE, locale="en-US", timezone_id="UTC", reduced_motion="reduce")
        self.context.set_default_timeout(WAIT_SECONDS * 1000)
        if folder := os.environ.get("KLAMM_CONSOLE"):
            self.context.route(re.compile(r"/console/console\.(js|css)"), lambda route: from_folder(route, pathlib.Path(folder)))
        self.page = self.context.new_page()
        self.page.on("pageerror", lambda error: self.problems.append(f"{error}\n{error.stack}"))
        self.page.on("console", lambda line: self.note(re.search("Content.Security.Policy|Trusted", line.text), line.text))
        self.page.on("request", lambda request: self.note(not request.url.startswith((url.rstrip("/"), "blob:", "data:")), request.url))

    def note(self, is_problem: object, text: str) -> None:
        if is_problem:
            self.problems.append(text)

    def open(self, view: str = "") -> None:
        """`view` is what follows `#/`."""
        self.page.goto(f"{self.url}#/{view}")

    def log_in(self, login: str) -> None:
        user, password = login.split(":", 1)
        self.field("User").fill(user)
        self.field("Password").fill(password)
        self.click("Log in")
        expect(self.page.get_by_role("button", name="Log out")).to_be_visible()

    @property
    def dialog(self) -> Locator:
        return self.page.locator("dialog[open]").last

    def scope(self) -> Locator:
        return self.dialog if self.page.locator("dialog[open]").count() else self.page.locator("body")

    def click(self, button: str) -> None:
        """In the open dialog, if there is one."""
        self.scope().get_by_role("button", name=button, exact=True).click()

    def field(self, label: str) -> Locator:
        return self.scope().get_by_label(label, exact=True)

    def confirm(self, name: str, action: str) -> None:
        """Takes a destructive step, which must not be possible before the name is typed."""
        expect(self.dialog.get_by_role("button", name=action, exact=True)).to_be_disabled()
        self.field("Type the name to confirm").fill(name)
        self.click(action)

    def rows(self, table: str) -> list[list[str]]:
        cells = "rows => rows.map(row => [...row.cells].map(cell => cell.textContent.trim()))"
        found: list[list[str]] = self.page.get_by_role("table", name=table, exact=True).locator("tbody tr").evaluate_all(cells)
        return found

    def sees(self, text: str) -> None:
        expect(self.page.get_by_text(text).first).to_be_visible()

    def audit(self, name: str) -> None:
        """axe finds nothing in what is shown, light or dark, and a narrow screen needs no scrolling sideways."""
        if not self.page.evaluate("'axe' in window"):
            self.page.evaluate((CACHE / "console/node/node_modules/axe-core/axe.min.js").read_text())
        self.axe(name, "light", {"type": "tag", "values": ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa"]})
        self.axe(name, "dark", {"type": "rule", "values": ["color-contrast"]})
        self.page.emulate_media(color_scheme="light")
        self.page.set_viewport_size(NARROW)
        eventually(lambda: self.page.evaluate("document.documentElement.scrollWidth"), NARROW["width"])
        self.screenshot(f"{name}-narrow")
        self.page.set_viewport_size(WIDE)
        self.check()

    def axe(self, name: str, scheme: Any, rules: dict[str, object]) -> None:
        self.page.emulate_media(color_scheme=scheme)
        expect(self.page.locator("html")).to_have_attribute("data-theme", scheme)
        result = self.page.evaluate("runOnly => axe.run({runOnly, preload: false, resultTypes: ['violations']})", rules)
        self.screenshot(f"{name}-{scheme}")
        assert result["passes"]
        assert not [(each["id"], node["html"], node["failureSummary"]) for each in result["violations"] for node in each["nodes"][:3]]

    def screenshot(self, name: str) -> None:
        if folder := os.environ.get("KLAMM_SCREENSHOTS"):
            self.page.screenshot(path=pathlib.Path(folder) / f"{name}.png")

    def check(self) -> None:
        assert self.page.locator(".injected").count() == 0
        assert not self.problems


def from_folder(route: Route, folder: pathlib.Path) -> None:
    route.fulfill(path=folder / pathlib.PurePosixPath(urllib.parse.urlsplit(route.request.url).path).name)
