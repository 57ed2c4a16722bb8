"""One browser and two brokers for all tests: one that is open, and one with logins. Each test has names of its own."""

import shutil

import pytest
from klamm_harness import Launcher
from playwright.sync_api import sync_playwright

pytest.register_assert_rewrite("harness", "web")
from harness import Console  # noqa: E402

SECURED = ["listen=SASL_PLAINTEXT://{address}", "sasl.first.user=admin:admin-secret"]


def pytest_configure(config):
    config.addinivalue_line("markers", "optional: needs a binary with optional features")


@pytest.fixture(scope="session")
def browser():
    """The headless shell has the same engine. The whole browser also builds a window, with processes of its own, for each test."""
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=shutil.which("chromium-headless-shell") or shutil.which("chromium"))


@pytest.fixture(scope="session")
def broker(tmp_path_factory):
    with Launcher(tmp_path_factory.mktemp("open")) as start:
        yield start("group.initial.rebalance.delay.ms=0")


@pytest.fixture(scope="session")
def secured(tmp_path_factory):
    """admin may do everything, viewer may describe the cluster, and guest may do nothing. Each password is NAME-secret."""
    with Launcher(tmp_path_factory.mktemp("secured")) as start:
        broker = start(*SECURED, "sasl.oauthbearer.groups.claim.name=groups", login="admin:admin-secret")
        for user in ["viewer", "guest"]:
            broker.call("PUT", f"/api/v1/users/{user}", {"password": f"{user}-secret"})
        acl = {"principal": "User:viewer", "permission": "allow", "operation": "describe", "resource": "cluster"}
        broker.call("POST", "/api/v1/acls", [acl])
        yield broker


@pytest.fixture
def start(tmp_path):
    """Starts brokers for this test alone."""
    with Launcher(tmp_path) as start:
        yield start


@pytest.fixture
def visit(browser):
    """Opens a view of a broker's console in a new profile, as a user of `secured` if one is named."""
    consoles = []

    def visit(broker, view="", user=None, url=None, zone="UTC"):
        consoles.append(console := Console(browser, url or broker.url, zone))
        console.open(view)
        if user:
            console.log_in(f"{user}:{user}-secret")
        return console

    yield visit
    try:
        for console in consoles:
            console.check()
    finally:
        for console in consoles:
            console.context.close()
