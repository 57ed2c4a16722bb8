"""Keycloak and nginx start once. Each test has its own broker."""

from contextlib import ExitStack

import pytest
from broker import TOPICS, Broker
from klamm_harness import check_logs
from provider import Provider


@pytest.fixture(scope="session")
def provider():
    with ExitStack() as stack:
        yield Provider(stack)


@pytest.fixture
def start(provider):
    """Starts the broker with further settings, and creates its topics."""
    with ExitStack() as stack:
        broker = Broker(stack, provider)

        def start(settings=None):
            broker.configs |= settings or {}
            broker.start()
            for topic in TOPICS:
                broker.klamm("topic", "create", topic)
            return broker

        yield start
        check_logs(broker.folder.glob("*.log"))
