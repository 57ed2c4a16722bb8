"""Most tests share one broker. Each has a topic of its own."""

import re

import pytest

pytest.register_assert_rewrite("lake", "topic")

from cluster import Backend  # noqa: E402
from klamm_harness import S3  # noqa: E402
from lake import running  # noqa: E402
from readers import Spark, Trino  # noqa: E402
from topic import Topic  # noqa: E402


def pytest_addoption(parser):
    parser.addoption("--kills", type=int, default=3, help="the number of brokers that test_kills kills")
    parser.addoption("--engines", action="store_true", help="read with Spark and Trino, from a folder and from MinIO")
    parser.addoption("--real", action="store_true", help="run test_real_*.py in place of the other tests")
    parser.addoption("--seed", type=int, default=1, help="the seed of the changes in test_real_debezium.py")
    parser.addoption("--seconds", type=int, default=60, help="the duration of those changes")
    parser.addoption("--outage-seconds", type=int, default=3, help="how long test_real_catalogs.py prolongs each outage")


def pytest_configure(config):
    config.addinivalue_line("markers", "engines: also runs with Spark and Trino")
    config.addinivalue_line("markers", "optional: needs a binary with the feature sql")
    config.addinivalue_line("filterwarnings", "ignore:Iceberg scan planning with the polars_iceberg plugin")


def pytest_ignore_collect(collection_path, config):
    name = collection_path.name
    return (name.startswith("test_") and name.startswith("test_real_") != config.option.real) or None


def pytest_generate_tests(metafunc):
    if metafunc.config.option.engines and "lake" in metafunc.fixturenames:
        metafunc.parametrize("lake", ["folder", "minio"], indirect=True, scope="session")


@pytest.fixture(scope="session")
def lake(request):
    is_remote = getattr(request, "param", None) == "minio"
    with running(Backend(S3, {"iceberg.store": "{}"}) if is_remote else Backend(), has_logins=is_remote) as lake:
        if request.config.option.engines:
            lake.readers = [Spark(lake.access(), lake.stack), Trino(lake.access(), lake.stack)]
        yield lake


@pytest.fixture
def topic(lake, request):
    """A topic that the test has yet to create. It is deleted afterwards, so that its export costs later tests nothing."""
    topic = Topic(lake, re.sub(r"\W+", "_", request.node.name.removeprefix("test_")).strip("_").lower())
    yield topic
    print(*[line for log in lake.logs().values() for line in log.splitlines() if topic.name in line][-20:], sep="\n")
    topic.delete()
