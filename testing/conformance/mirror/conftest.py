"""One Kafka and two Klamms for all tests, which have names of their own. A test that kills or configures a broker starts its own."""

import os
import secrets
import time

import pytest
from klamm_harness import Launcher

pytest.register_assert_rewrite("clusters", "mirrors", "moves")
from clusters import Cluster, Klamm, send  # noqa: E402
from mirrors import Mirror  # noqa: E402

COMPACTED = f"mirror-{secrets.token_hex(4)}"


def pytest_collection_modifyitems(items):
    items.sort(key=lambda item: "compacted" in item.fixturenames)


@pytest.fixture
def name():
    """That of the test's mirror, and the beginning of those of its topics, groups and transactional ids."""
    return f"mirror-{secrets.token_hex(4)}"


@pytest.fixture(scope="session")
def kafka():
    if not (address := os.environ.get("KLAMM_CONFORMANCE_BOOTSTRAP")):
        pytest.skip("KLAMM_CONFORMANCE_BOOTSTRAP names no Apache Kafka")
    kafka = Cluster(address)
    # Kafka's cleaner looks for work every 15 s. So this is written first, and its test comes last.
    kafka.create(COMPACTED, cleanup_policy="compact", segment_ms=1000, min_cleanable_dirty_ratio=0)
    producer, earlier_ms = kafka.producer(compression_type="lz4"), int(time.time() * 1000) - 60_000
    for keys in ["axb", "ab", "yb", "ab"]:
        send(producer, COMPACTED, [{"key": key, "value": "text " * 100, "timestamp": earlier_ms} for key in keys])
    send(producer, COMPACTED, [{"key": "last", "value": "is late enough to begin a segment"}])
    return kafka


@pytest.fixture
def compacted(kafka):
    """A topic of which Kafka's cleaner leaves the offsets 1, 5, 7, 8 and 9."""
    return COMPACTED


@pytest.fixture(scope="session")
def source(tmp_path_factory):
    with Launcher(tmp_path_factory.mktemp("source"), Klamm) as start:
        yield start("log.cleaner.backoff.ms=200")


@pytest.fixture(scope="session")
def target(tmp_path_factory):
    with Launcher(tmp_path_factory.mktemp("target"), Klamm) as start:
        yield start()


@pytest.fixture
def start(tmp_path):
    """Starts brokers for this test alone."""
    with Launcher(tmp_path, Klamm) as start:
        yield start


@pytest.fixture
def mirror_of(name, target):
    """Makes a mirror that is not started yet: to the common target, unless another is named."""
    known = len(target.log())
    yield lambda source, to=target: Mirror(name, source, to)
    print(f"--- the target\n{target.log()[known:][-3000:]}")
    target.request("DELETE", f"/api/v1/mirrors/{name}")


@pytest.fixture
def mirror(mirror_of, kafka):
    return mirror_of(kafka)
