"""Each file of deploy/compose, with its own commands, variables, names, ports and volumes."""

import json
import urllib.request

import compose
import pytest
from image import CHECKOUT, of_postgres, of_program
from kafka_client import brokers, consume, create_topic, produce
from klamm_harness import wait_for

FILES = sorted((CHECKOUT / "deploy/compose").glob("*.yml"))
each_file = pytest.mark.parametrize("file", FILES, ids=lambda file: file.stem)
PARTITIONS = 6


@pytest.fixture
def services(file, tools, tmp_path):
    return compose.read(tools / "programs/bin/docker-compose", file, tmp_path)


@pytest.fixture
def project(services, klamm, tools, tmp_path, create):
    images = {
        "klamm": klamm,
        "quay.io/minio/minio": of_program(tmp_path / "minio", tools.parent / "minio/minio"),
        "quay.io/minio/mc": of_program(tmp_path / "mc", tools / "programs/bin/mc"),
        "postgres:17": of_postgres(tmp_path / "postgres", tools / "postgres"),
    }
    return compose.Project(services, images, tmp_path, create)


def published(services, port):
    """For each broker that publishes this port, the address on the host."""
    ours = {name: service for name, service in services.items() if service["image"] == "klamm"}
    return {name: f"{each['host_ip']}:{each['published']}" for name in ours for each in ours[name]["ports"] if each["target"] == port}


def client(address):
    return {"bootstrap.servers": address}


def values(word):
    return [f"{word}-{partition}" for partition in range(PARTITIONS)]


def up(project, addresses):
    project.up()
    for name in addresses:
        project.containers[name].wait_for("Klamm is ready")
    for address in addresses.values():
        wait_for(f"{address} names all brokers", lambda address=address: brokers(client(address)) == set(addresses.values()))


@each_file
def test_serves_clients_and_keeps_its_data_in_volumes(project, services):
    addresses = published(services, 9092)
    first, last = client(min(addresses.values())), client(max(addresses.values()))
    up(project, addresses)
    create_topic(first, "orders", PARTITIONS)
    produce(first, "orders", values("old"))
    assert consume(last, "orders", PARTITIONS, "billing") == values("old")
    for address in published(services, 8080).values():
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{address}/api/v1/topics") as response:
            assert "orders" in json.dumps(json.load(response))

    statuses = project.down()
    assert {statuses[name] for name in addresses} == {0}
    up(project, addresses)
    if len(addresses) > 1:
        assert project.stop(max(addresses, key=addresses.get)) == 0
    produce(first, "orders", values("new"))
    assert consume(first, "orders", PARTITIONS, "billing") == values("new")
    assert consume(first, "orders", 2 * PARTITIONS) == values("new") + values("old")


@each_file
def test_builds_the_image_once_and_publishes_only_on_loopback(services):
    [build] = [service["build"] for service in services.values() if "build" in service]
    assert build == {"context": str(CHECKOUT), "dockerfile": "deploy/Dockerfile", "args": {"KLAMM_COMMIT": "0123abc"}}
    for service in services.values():
        assert service["image"] != "klamm" or "build" in service or service["pull_policy"] == "never"
        assert all(port["host_ip"] == "127.0.0.1" for port in service.get("ports", []))
