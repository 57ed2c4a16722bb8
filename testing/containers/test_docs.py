"""Each `docker run` of the documentation, for a host that reaches only published ports, as under Docker Desktop."""

import argparse
import re
import shlex

import pytest
from image import CHECKOUT
from kafka_client import brokers, consume, create_topic, produce
from runtime import Spec

PAGES = [CHECKOUT / "README.md", *sorted((CHECKOUT / "docs").rglob("*.md"))]
COMMANDS = [line for page in PAGES for line in re.findall(r"^docker run (.*)", page.read_text().replace("\\\n", " "), re.MULTILINE)]
assert COMMANDS


def parse(command):
    parser = argparse.ArgumentParser()
    parser.add_argument("--rm", action="store_true")
    parser.add_argument("--name")
    parser.add_argument("--network")
    parser.add_argument("-p", dest="ports", action="append", default=[], type=lambda text: text.split(":"))
    parser.add_argument("-e", dest="env", action="append", default=[], type=lambda text: text.split("=", 1))
    parser.add_argument("image", choices=["klamm"])
    return parser.parse_args(shlex.split(command))


@pytest.mark.parametrize("command", COMMANDS, ids=range(len(COMMANDS)))
def test_advertises_addresses_that_its_clients_reach(command, klamm, create):
    flags = parse(command)
    ports = {int(inner): (host, int(port)) for host, port, inner in flags.ports}
    broker = create(Spec(klamm, env=dict(flags.env), ports=ports))
    broker.start()
    broker.wait_for("Klamm is ready")
    address = ":".join(map(str, ports[9092]))
    config = {"bootstrap.servers": address}
    assert brokers(config) == {address}
    create_topic(config, "orders", 1)
    produce(config, "orders", ["first-order"])
    assert consume(config, "orders", 1) == ["first-order"]

    read = ["consume", "orders", "--from-beginning", "-e"]
    assert b"first-order" in broker.exec(["klamm", *read]).stdout
    if flags.network:
        neighbour = create(Spec(klamm, [*read, "-b", f"{flags.name}:19092"]))
        neighbour.add_hosts({flags.name: broker.address})
        neighbour.start()
        assert neighbour.wait() == 0 and "first-order" in neighbour.log()
