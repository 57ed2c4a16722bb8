"""One control plane for the whole run, and a namespace for each test."""

import contextlib
import os
from pathlib import Path

import pytest
from harness import Namespace
from harness import plane as control_plane

CLEANUP = contextlib.ExitStack()


@pytest.hookimpl(tryfirst=True)
def pytest_sessionstart(session):
    """With several workers, the first process starts the control plane, and they inherit its variable."""
    if session.config.getoption("numprocesses", None) and not hasattr(session.config, "workerinput"):
        start_plane()


def pytest_configure(config):
    config.addinivalue_line("markers", "long: not in the short form, which ./test runs")


def pytest_unconfigure():
    CLEANUP.close()


def start_plane():
    if control_plane.VARIABLE not in os.environ:
        os.environ[control_plane.VARIABLE] = str(CLEANUP.enter_context(control_plane.running()).folder)


@pytest.fixture(scope="session")
def plane():
    start_plane()
    running = control_plane.Plane(Path(os.environ[control_plane.VARIABLE]))
    os.environ["STANDIN_DNS"] = str(running.dns)
    return running


@pytest.fixture
def ns(plane, tmp_path):
    with contextlib.closing(Namespace(plane, tmp_path)) as namespace:
        yield namespace


@pytest.fixture
def operator(ns):
    return ns.operator()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    report = yield
    namespace = getattr(item, "funcargs", {}).get("ns")
    if namespace and call.when == "call":
        report.user_properties.extend(("verdict", load.verdict) for load in namespace.loads if load.verdict)
        if report.failed:
            report.sections.append((f"namespace {namespace.name}", namespace.describe()))
    return report


def pytest_terminal_summary(terminalreporter):
    for report in terminalreporter.stats.get("passed", []):
        for name, verdict in report.user_properties:
            if name == "verdict":
                terminalreporter.write_line(f"{report.nodeid}: {verdict}")
