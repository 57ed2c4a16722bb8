"""All tests share one cluster of each kind. Each test has its own group, whose id is the prefix of its topics."""

import os
import secrets
from contextlib import ExitStack

import pytest

pytest.register_assert_rewrite("application", "clusters", "groups", "targets", "wire")
from groups import Group  # noqa: E402
from targets import GROUP_TIMINGS, STREAMS_SETTINGS, KafkaBroker, KlammCluster, Target  # noqa: E402

RUNNING_KAFKA = os.environ.get("KLAMM_CONFORMANCE_BOOTSTRAP")


def pytest_addoption(parser):
    parser.addoption("--long", action="store_true", help="also run the slow tests, and test Kafka too")
    parser.addoption("--broker", choices=["klamm", "kafka"], help="test only this broker")
    parser.addoption("--classic", action="store_true", help="run only the application's kill tests, with group.protocol=classic")


def pytest_configure(config):
    config.addinivalue_line("markers", "long: runs only with --long")
    config.addinivalue_line("markers", "own: needs a cluster that the suite started")
    config.addinivalue_line("markers", "klamm: runs only against Klamm")
    config.addinivalue_line("markers", "kills: kills processes, so it runs last, and against Kafka only with --long")


def pytest_generate_tests(metafunc):
    option = metafunc.config.option
    kinds = [option.broker] if option.broker else ["klamm", "kafka"] if RUNNING_KAFKA or option.long else ["klamm"]
    metafunc.parametrize("target", kinds, indirect=True, scope="session")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config, items):
    def is_kafka(item):
        return item.callspec.params["target"] == "kafka"

    def kills(item):
        return bool(item.get_closest_marker("kills"))

    def is_selected(item):
        if item.get_closest_marker("klamm") and is_kafka(item):
            return False
        is_long = item.get_closest_marker("long") or (kills(item) and is_kafka(item))
        return (config.option.long or not is_long) and (not config.option.classic or (kills(item) and "application" in item.fixturenames))

    config.hook.pytest_deselected(items=[item for item in items if not is_selected(item)])
    items[:] = sorted(filter(is_selected, items), key=lambda item: (is_kafka(item), kills(item)))


@pytest.fixture(scope="session")
def target(request, tmp_path_factory):
    folder = tmp_path_factory.mktemp(request.param)
    with ExitStack() as stack:
        if request.param == "klamm":
            target = KlammCluster(stack, folder, [] if request.config.option.classic else STREAMS_SETTINGS)
        else:
            target = Target([RUNNING_KAFKA]) if RUNNING_KAFKA else KafkaBroker(stack, folder)
        yield target
        target.admin = None


@pytest.fixture
def bare_group(request, target):
    """A group without members, whose source topic does not exist."""
    group = Group(target, f"streams-{secrets.token_hex(4)}")
    if not target.is_own:
        if request.node.get_closest_marker("own"):
            pytest.skip("the suite did not start this Kafka")
        group.configure(**GROUP_TIMINGS)
    return group


@pytest.fixture
def group(target, bare_group):
    """A group without members, whose source topic has four partitions."""
    target.create(bare_group.source, 4)
    return bare_group
