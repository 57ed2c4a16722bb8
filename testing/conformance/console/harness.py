"""The console in a browser. The tests and bench/console use it."""

import os
import pathlib
import re
import urllib.parse
from typing import Any

from klamm_harness import CACHE, DEADLINE_S, eventually
from playwright.sync_api import Browser, Locator, Route, expect

WIDE, NARROW = {"width": 1280, "height": 800}, {"width": 390, "height": 800}
# As markup, it would make an element that `Console.check` finds.
MARKUP = "<img src=x class=injected onerror=alert(1)>\"'&amp;</td>"

expect.set_options(timeout=DEADLINE_S * 1000)


def segment(name: str) -> str:
    return urllib.parse.quote(name, safe="")


class Console:
    """One browser profile with one tab. It notes what must never happen: script errors, policy violations, requests to others."""

    def __init__(self, browser: Browser, url: str, zone: str = "UTC") -> None:
        self.url = url.rstrip("/") + "/"
        self.problems: list[str] = []
        # A test adds the prefixes of other URLs that it leads the browser to.
        self.other_urls = ["blob:", "data:"]
        self.context = browser.new_context(viewport=WIDE, locale="en-US", timezone_id=zone, reduced_motion="reduce")
        self.context.set_default_timeout(DEADLINE_S * 1000)
        if folder := os.environ.get("KLAMM_CONSOLE"):
            self.context.route(re.compile(r"/console/console\.(js|css)"), lambda route: from_folder(route, pathlib.Path(folder)))
        self.page = self.context.new_page()
        self.page.on("pageerror", lambda error: self.problems.append(f"{error}\n{error.stack}"))
        self.page.on("console", lambda line: self.note(re.search("Content.Security.Policy|Trusted", line.text), line.text))
        self.page.on("request", lambda request: self.note(not request.url.startswith((url.rstrip("/"), *self.other_urls)), request.url))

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
        if "KLAMM_SCREENSHOTS" in os.environ:
            self.page.emulate_media(color_scheme="dark")
            expect(self.page.locator("html")).to_have_attribute("data-theme", "dark")
            self.screenshot(f"{name}-narrow-dark")
            self.page.emulate_media(color_scheme="light")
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
