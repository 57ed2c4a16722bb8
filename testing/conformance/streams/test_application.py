"""A stateful exactly-once Kafka Streams application has exact results through kills and migrations."""

import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest
from application import Application
from klamm_harness import eventually
from wire import CLASSPATH


@pytest.fixture(scope="session")
def classes(tmp_path_factory):
    folder, source = tmp_path_factory.mktemp("classes"), Path(__file__).with_name("Totals.java")
    subprocess.check_call(["javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", CLASSPATH, "-d", folder, source])
    return folder


@pytest.fixture
def application(request, group, classes, tmp_path):
    with ExitStack() as stack:
        yield Application(stack, group, classes, tmp_path, "classic" if request.config.option.classic else "streams")
    for log in sorted(tmp_path.glob("*.log")):
        print(f"--- {log}\n{log.read_text()[-3000:]}")


@pytest.mark.own
@pytest.mark.kills
def test_kills_of_the_coordinator_and_an_instance(target, group, application):
    application.start(1)
    application.start(2)
    application.assert_exact()
    assert target.partitions(f"{group.id}-totals-changelog") == 3
    assert target.topic_configs(f"{group.id}-totals-changelog", "cleanup.policy") == ["compact"]
    with application.traffic():
        with target.killed(target.coordinator(group.id)):
            application.await_progress()
        application.kill(1)
    application.assert_exact()


@pytest.mark.long
@pytest.mark.own
@pytest.mark.kills
def test_kills_of_every_instance_and_broker(target, application):
    threads = {1: 2, 2: 1, 3: 1}
    for port in threads:
        application.start(port, threads[port])
    application.assert_exact()
    brokers = list(target.addresses)
    for port in threads:
        with application.traffic(), ExitStack() as outage:
            application.kill(port)
            if brokers:
                outage.enter_context(target.killed(brokers.pop()))
            application.await_progress()
            application.start(port, threads[port])
        application.assert_exact()


@pytest.mark.long
def test_migration_from_classic_and_back(group, application):
    for protocol in ["classic", "streams", "classic"]:
        application.protocol = protocol
        application.start(1)
        application.assert_exact()
        with application.traffic():
            application.close(1)
            eventually(lambda: [(kind, state) for kind, _, state in group.listed()], [(protocol, "Empty")])
