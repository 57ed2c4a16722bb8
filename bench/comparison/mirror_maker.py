"""MirrorMaker 2 as a connector in a standalone worker of Kafka Connect, so that a warm JVM can be given a further topic."""

import json
import urllib.request
from contextlib import ExitStack
from pathlib import Path

from brokers.processes import Server
from brokers.subjects import KAFKA_JVM, QUIET_JAVA
from brokers.waiting import START_S
from klamm_harness import claim_address

# The heap is that of bin/connect-mirror-maker.sh.
JVM = ["-Xms256M", "-Xmx2G", *(flag for flag in KAFKA_JVM if not flag.startswith("-Xm"))]
BYTES = "org.apache.kafka.connect.converters.ByteArrayConverter"
CONNECTOR = "mirror"


class MirrorMaker:
    """Starts the worker, which lasts as long as `stack`. `settings` are added to the connector's configuration."""

    def __init__(self, stack: ExitStack, class_path: str, folder: Path, source: str, target: str, settings: dict[str, str]) -> None:
        self.url = f"http://{claim_address(stack)}"
        self.config = {
            "connector.class": "org.apache.kafka.connect.mirror.MirrorSourceConnector",
            "source.cluster.alias": "source",
            "target.cluster.alias": "target",
            "source.cluster.bootstrap.servers": source,
            "target.cluster.bootstrap.servers": target,
            "replication.policy.class": "org.apache.kafka.connect.mirror.IdentityReplicationPolicy",
            "replication.factor": "1",
            "offset-syncs.topic.replication.factor": "1",
        } | settings
        worker = {
            "bootstrap.servers": target,
            "listeners": self.url,
            "key.converter": BYTES,
            "value.converter": BYTES,
            "header.converter": BYTES,
            "offset.storage.file.filename": folder / "mirror-maker.offsets",
            "plugin.discovery": "service_load",
        }
        properties = folder / "mirror-maker.properties"
        properties.write_text("".join(f"{key}={value}\n" for key, value in worker.items()))
        main = "org.apache.kafka.connect.cli.ConnectStandalone"
        self.server = Server(["java", *JVM, QUIET_JAVA, "-cp", class_path, main, properties], folder / "mirror-maker.log")
        stack.callback(self.server.kill)

    def call(self, method: str, path: str, body: object = None) -> None:
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, {"Content-Type": "application/json"}, method=method)
        urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=START_S).close()

    def wait_until_ready(self) -> None:
        self.server.wait_for_response(lambda: self.call("GET", "/health"))

    def start(self, topic: str) -> None:
        self.call("PUT", f"/connectors/{CONNECTOR}/config", self.config | {"topics": topic})

    def stop(self) -> None:
        self.call("DELETE", f"/connectors/{CONNECTOR}")
