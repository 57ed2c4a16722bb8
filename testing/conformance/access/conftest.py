"""Most tests share one broker, with users and topics of their own."""

import pytest
from klamm_harness import Launcher, claim_address
from secured import ADMIN, AUDIT, FREQUENT_COMPACTION, LOGINS, SECRET, TOPIC, AuditTrail, Certificates, Provider


def pytest_configure(config):
    config.addinivalue_line("markers", "optional: needs a binary with SQL")


@pytest.fixture(scope="session")
def provider(tmp_path_factory):
    return Provider(tmp_path_factory.mktemp("provider"))


@pytest.fixture(scope="session")
def certificates(tmp_path_factory):
    return Certificates(tmp_path_factory.mktemp("certificates"))


@pytest.fixture
def start(tmp_path):
    with Launcher(tmp_path) as launcher:
        yield launcher


@pytest.fixture(scope="session")
def broker(tmp_path_factory, provider):
    """A broker with logins, a provider and an audit topic, without TLS."""
    with Launcher(tmp_path_factory.mktemp("broker")) as start:
        broker = start(*LOGINS, *provider.configs, AUDIT, FREQUENT_COMPACTION, f"grpc={claim_address(start.stack)}", login=ADMIN)
        broker.klamm("produce", TOPIC, lines=f"{SECRET}\n")
        yield broker


@pytest.fixture(scope="session")
def audit(broker):
    with (trail := AuditTrail(broker.client())):
        yield trail
