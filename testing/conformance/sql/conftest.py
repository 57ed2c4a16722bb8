"""Each test, or each file, has brokers of its own. A panic in any of them fails it."""

import contextlib, functools

import pytest
from klamm_harness import S3, S3_CREDENTIALS, Launcher, temporary

pytest.register_assert_rewrite("harness")
from harness import Broker


@contextlib.contextmanager
def launcher(folder):
    with Launcher(folder, Broker) as start:
        # The machine may be busy with other work.
        yield functools.partial(start, "sql.priority=normal")


@pytest.fixture
def folder():
    with contextlib.ExitStack() as stack:
        yield temporary(stack)


@pytest.fixture
def start(folder):
    with launcher(folder) as start:
        yield start


@pytest.fixture
def broker(start):
    return start("sql.files=files")


@pytest.fixture(scope="module")
def start_shared():
    """Starts brokers that last for all tests of a file."""
    with contextlib.ExitStack() as stack, launcher(temporary(stack)) as start:
        yield start


@pytest.fixture(scope="module")
def shared_broker(start_shared):
    """One for all tests of a file."""
    return start_shared()


@pytest.fixture
def s3():
    """The environment for a MinIO with the bucket klamm."""
    with contextlib.ExitStack() as stack:
        yield S3_CREDENTIALS | {"AWS_ENDPOINT_URL": f"http://{S3(stack).address}", "AWS_ALLOW_HTTP": "true"}
