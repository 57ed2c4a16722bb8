"""The KDC, the brokers and the JVM that the tests share."""

import json
import subprocess
from contextlib import ExitStack

import pytest
from brokers import Kafka, Klamm
from kdc import Kdc
from klamm_harness import ENVIRONMENT, ORACLE, check_logs, temporary


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


@pytest.fixture(scope="session")
def kdc():
    with ExitStack() as stack:
        kdc = Kdc(stack, temporary(stack))
        yield kdc
        check_logs(kdc.folder.glob("*.log"))


def started(broker):
    broker.start()
    broker.create_topics()
    return broker


@pytest.fixture(scope="session")
def kafka(kdc):
    return started(Kafka(kdc.stack, kdc))


@pytest.fixture(scope="session")
def klamm(kdc):
    return started(Klamm(kdc.stack, kdc))


@pytest.fixture(scope="module", params=["kafka", "klamm"])
def broker(request):
    return request.getfixturevalue(request.param)


@pytest.fixture(scope="module")
def java(kdc, broker):
    """Runs one of Kafka's tools as a principal, and returns its output."""
    variables = ENVIRONMENT | kdc.java_variables
    command = ORACLE, "tool", "Tools", broker.sasl
    with subprocess.Popen(command, env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:

        def run(tool, principal, *flags):
            arguments = ["--command-config", kdc.client_file(principal), *flags]
            print(json.dumps({"do": "tool", "tool": tool, "args": arguments, "input": ""}), file=process.stdin, flush=True)
            return json.loads(process.stdout.readline())["out"]

        yield run
        process.kill()
