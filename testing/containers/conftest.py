"""The images, and containers that are removed after their test. A test that fails shows their logs."""

import os
from pathlib import Path

import pytest

pytest.register_assert_rewrite("compose", "kafka_client", "runtime")
import image  # noqa: E402
from runtime import Container, make_bridge  # noqa: E402


@pytest.fixture(scope="session", autouse=True)
def bridge():
    make_bridge()


@pytest.fixture(scope="session")
def tools():
    return Path(os.environ["KLAMM_CACHE"]) / "containers"


@pytest.fixture(scope="session")
def klamm(tmp_path_factory):
    return image.build(tmp_path_factory.mktemp("image") / "root", Path(os.environ["KLAMM_BIN"]))


@pytest.fixture
def create(tmp_path):
    made = []

    def create(spec):
        made.append(Container(tmp_path, spec))
        return made[-1]

    yield create
    for container in made:
        container.remove()
        print(f"--- {container.address} {container.spec.command}\n{container.log()[-4000:]}")
    assert not any("panicked" in container.log() for container in made)
