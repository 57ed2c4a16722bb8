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


def pytest_configure(config):
    config.addinivalue_line("markers", "engines: also runs with Spark and Trino")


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
