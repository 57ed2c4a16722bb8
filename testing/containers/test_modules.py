"""Testcontainers' own Kafka modules start the image through the mock of Docker's API, and a client uses the broker."""

import contextlib
import shutil
import ssl
import subprocess
from pathlib import Path

import pytest
from confluent_kafka import KafkaError, Producer
from docker_api import Docker
from kafka_client import brokers, consume, produce
from klamm_harness import DEADLINE_S, wait_for

MODULES = Path(__file__).parent / "modules"
# Node's module and Python's take the tag for a version of Confluent Platform.
TAGS = ["klamm:latest", "klamm:7.6.0", "klamm:8.0.0"]


@pytest.fixture
def start(klamm, create, tools, tmp_path):
    docker = Docker(dict.fromkeys(TAGS, klamm), create)
    # No setting of the machine's or its user's reaches a module.
    env = {
        "HOME": str(tmp_path),
        "PATH": str(tmp_path),
        "DOCKER_HOST": docker.url,
        "TESTCONTAINERS_RYUK_DISABLED": "true",
        "TESTCONTAINERS_CHECKS_DISABLE": "true",
        "TESTCONTAINERS_CONNECTION_MODE": "docker_host",
    }
    (tmp_path / "node_modules").symlink_to(tools / "node/node_modules")
    classes = f"{tools / 'java'}:{(tools / 'java/classpath').read_text()}"
    programs = {
        "go": [tools / "go/start"],
        "python": [tools / "python/bin/python", MODULES / "start.py"],
        "node": [shutil.which("node"), shutil.copy(MODULES / "node/start.mjs", tmp_path)],
        "java": [shutil.which("java"), "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", f"-Duser.home={tmp_path}", "-cp", classes, "Start"],
    }

    @contextlib.contextmanager
    def start(language, *arguments):
        command = [*programs[language], *arguments]
        with subprocess.Popen(command, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as module:
            try:
                address = module.stdout.readline().strip()
                assert address, "the module did not start the container"
                [(container, _)] = docker.containers.values()
                yield address, container
                module.stdin.close()
                assert module.wait(DEADLINE_S) == 0
            finally:
                module.kill()
        assert not docker.containers and not docker.unknown_calls
        assert not any(error in container.log() for error in ("not found", "Permission denied", "No such file"))

    yield start
    docker.shutdown()
    docker.server_close()


def use(config):
    assert brokers(config) == {config["bootstrap.servers"]}
    produce(config, "greetings", ["hello"])
    assert consume(config, "greetings", 1) == ["hello"]


@pytest.mark.parametrize(
    "module",
    [
        "go klamm:latest",
        "python klamm:latest zookeeper",
        "python klamm:8.0.0 kraft",
        "node klamm:7.6.0",  # with ZooKeeper
        "node klamm:8.0.0",
        "java klamm:latest apache",
        "java klamm:latest confluent",
    ],
)
def test_module_starts_a_broker(start, module):
    with start(*module.split()) as (address, _):
        use({"bootstrap.servers": address})


def test_nodes_sasl_listener_admits_only_its_user(start, tmp_path):
    for command in [
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem -subj /CN=localhost"
        " -addext subjectAltName=DNS:localhost,IP:127.0.0.1",
        "pkcs12 -export -in cert.pem -inkey key.pem -out store.pfx -passout pass:store-password",
    ]:
        subprocess.run(["openssl", *command.split()], cwd=tmp_path, check=True)
    with start("node", "klamm:8.0.0", tmp_path / "store.pfx") as (address, container):
        config = {
            "bootstrap.servers": address,
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": str(tmp_path / "cert.pem"),
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": "app",
        }
        use(config | {"sasl.password": "app-password"})
        assert ssl.get_server_certificate((container.address, 8080), timeout=DEADLINE_S) == (tmp_path / "cert.pem").read_text()
        errors = []
        stranger = Producer(config | {"sasl.password": "wrong", "error_cb": lambda error: errors.append(error.code())})
        wait_for("the login is refused", lambda: stranger.poll(0.1) is not None and KafkaError._AUTHENTICATION in errors)
        assert "app-password" not in container.log() and "store-password" not in container.log()
