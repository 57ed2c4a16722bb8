"""The brokers under test, and the command that starts each."""

import urllib.request
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from . import security, tools
from .errors import BenchError
from .processes import ENVIRONMENT, Command, run

# Those of Kafka's bin/kafka-server-start.sh and bin/kafka-run-class.sh.
KAFKA_JVM = (
    "-Xmx1G -Xms1G -server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 "
    "-XX:+ExplicitGCInvokesConcurrent -XX:MaxInlineLevel=15 -Djava.awt.headless=true"
).split()
KAFKA_VERSION = "4.4.0"
QUIET_JAVA = "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"
BUCKET = "bench"
S3_KEY = "klamm-bench"


@dataclass(frozen=True)
class Node:
    """One broker's folder and ports. `advertised_peer_port` is the proxy's, if there is one.

    `settings` have the same meaning in Klamm and Kafka. With a `secure_port`, the broker has a second listener, for TLS and SCRAM."""

    id: int
    data: Path
    client_port: int
    peer_port: int
    advertised_peer_port: int
    controller_port: int
    settings: Sequence[str] = ()
    secure_port: int | None = None

    @property
    def cluster_folder(self) -> Path:
        return self.data.parent.parent

    def listeners(self, others: Sequence[str]) -> list[str]:
        secure = [f"SASL_SSL://127.0.0.1:{self.secure_port}"] if self.secure_port else []
        return [f"PLAINTEXT://127.0.0.1:{self.client_port}", *secure, *others]


@dataclass(frozen=True)
class Subject:
    """`command` gets a node, all nodes, and the URL of the object store. A subject with `minio` runs as one broker only."""

    label: str
    version: str
    command: Callable[[Node, list[Node], str], Command]
    topic_config: dict[str, str] = field(default_factory=dict)
    minio: Path | None = None
    profiled: bool = False
    is_jvm: bool = False
    # Files that the broker keeps open for each partition.
    files_per_partition: int = 0
    environment: dict[str, str] = field(default_factory=dict)


def klamm(
    label: str, binary: Path, settings: Sequence[str], minio: Path | None = None, with_http: bool = False, listeners: Sequence[str] = ()
) -> Subject:
    """Klamm has no listener for its controller, so HTTP gets that port. `listeners` are further ones, each NAME://HOST:PORT."""

    def command(node: Node, nodes: list[Node], endpoint: str) -> Command:
        http = f"127.0.0.1:{node.controller_port}" if with_http else ""
        listen = ",".join(node.listeners(listeners))
        words: list[str | Path] = [binary, "serve", "--listen", listen, "--http", http, "--data", node.data]
        if endpoint:
            words += ["--store", f"s3://{BUCKET}/cluster?endpoint={endpoint}"]
        if len(nodes) > 1:
            words += ["--cluster", ",".join(f"127.0.0.1:{each.advertised_peer_port}" for each in nodes)]
            words += ["-c", f"node.id={node.id}", "-c", f"peer.listen=127.0.0.1:{node.peer_port}"]
        secure = security.klamm_settings(node.cluster_folder) if node.secure_port else []
        return [*words, *(word for setting in (*node.settings, *secure, *settings) for word in ("-c", setting))]

    version = ", ".join([run([binary, "--version"]).splitlines()[0], *settings, *(["over MinIO"] if minio else [])])
    return Subject(label, version, command, minio=minio, profiled=True)


def kafka_properties(node: Node, nodes: list[Node], listeners: Sequence[str]) -> str:
    """Defaults, but for the addresses, and that the files of deleted topics go after a second and not after a minute."""
    clients = ",".join(node.listeners(listeners))
    properties = {
        "process.roles": "broker,controller",
        "node.id": node.id,
        "controller.quorum.voters": ",".join(f"{each.id}@127.0.0.1:{each.controller_port}" for each in nodes),
        "listeners": f"{clients},PEER://127.0.0.1:{node.peer_port},CONTROLLER://127.0.0.1:{node.controller_port}",
        "advertised.listeners": f"{clients},PEER://127.0.0.1:{node.advertised_peer_port}",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,PEER:PLAINTEXT,CONTROLLER:PLAINTEXT",
        "inter.broker.listener.name": "PEER",
        "controller.listener.names": "CONTROLLER",
        "log.dirs": node.data,
        "offsets.topic.replication.factor": len(nodes),
        "transaction.state.log.replication.factor": len(nodes),
        "transaction.state.log.min.isr": min(len(nodes), 2),
        "share.coordinator.state.topic.replication.factor": len(nodes),
        "share.coordinator.state.topic.min.isr": min(len(nodes), 2),
        "log.segment.delete.delay.ms": 1000,
        "log.initial.task.delay.ms": 1000,
    }
    if node.secure_port:
        properties |= security.kafka_settings(node.cluster_folder)
    return "".join(f"{key}={value}\n" for key, value in properties.items())


def kafka(
    label: str,
    version: str,
    class_path: str,
    flush: bool,
    settings: Sequence[str] = (),
    jvm: Sequence[str] = KAFKA_JVM,
    listeners: Sequence[str] = (),
) -> Subject:
    def command(node: Node, nodes: list[Node], _endpoint: str) -> Command:
        properties = node.cluster_folder / f"kafka-{node.id}.properties"
        properties.write_text(kafka_properties(node, nodes, listeners) + "".join(f"{setting}\n" for setting in (*node.settings, *settings)))
        storage_tool = ["java", "-XX:TieredStopAtLevel=1", QUIET_JAVA, "-cp", class_path, "kafka.tools.StorageTool"]
        run([*storage_tool, "format", "-t", "AAAAAAAAQACAAAAAAAAAAQ", "-c", properties], ENVIRONMENT)
        return ["java", *jvm, QUIET_JAVA, "-cp", class_path, "kafka.Kafka", properties]

    durability = "flush.messages=1" if flush else "does not sync"
    topic_config = {"flush.messages": "1"} if flush else {}
    return Subject(label, f"Apache Kafka {version}, {durability}", command, topic_config, is_jvm=True, files_per_partition=1)


def by_name(name: str, settings: Sequence[str] = (), listeners: Sequence[str] = ()) -> Subject:
    """The release build for `klamm`, and otherwise Apache Kafka. `kafka-flush` syncs each write to any topic."""
    if name == "klamm":
        return klamm(name, tools.RELEASE, settings, listeners=listeners)
    flush = ["log.flush.interval.messages=1"] if name == "kafka-flush" else []
    return kafka(name, KAFKA_VERSION, tools.kafka_class_path(KAFKA_VERSION), bool(flush), [*settings, *flush], listeners=listeners)


def nisshi(binary: Path, minio: Path) -> Subject:
    """The flags are those in the source of nisshi 0.8.1. No binary of it was run with them."""

    def command(node: Node, _nodes: list[Node], _endpoint: str) -> Command:
        url = f"tcp://127.0.0.1:{node.client_port}"
        return [binary, "broker", "--listener-url", url, "--advertised-listener-url", url, "--storage-engine", f"s3://{BUCKET}/"]

    return Subject("nisshi", f"{binary.name}, over MinIO", command, minio=minio)


def minio_environment(home: Path) -> dict[str, str]:
    keys = {"MINIO_ROOT_USER": S3_KEY, "MINIO_ROOT_PASSWORD": S3_KEY, "MINIO_PROMETHEUS_AUTH_TYPE": "public"}
    return keys | {"MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "HOME": str(home)}


def s3_environment(endpoint: str) -> dict[str, str]:
    """With explicit keys, the S3 client never asks an instance metadata service."""
    keys = {"AWS_ACCESS_KEY_ID": S3_KEY, "AWS_SECRET_ACCESS_KEY": S3_KEY}
    return keys | {"AWS_ENDPOINT": endpoint, "AWS_ALLOW_HTTP": "true", "AWS_DEFAULT_REGION": "us-east-1"}


def http_get(url: str) -> str:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=5) as response:
        return str(response.read().decode())


def minio_traffic_bytes(endpoint: str) -> tuple[float, float]:
    """What MinIO has sent and received for S3 requests."""
    lines = http_get(f"{endpoint}/minio/metrics/v3/api/requests").splitlines()

    def counter(name: str) -> float:
        values = [float(line.split()[-1]) for line in lines if line.startswith(name)]
        if not values:
            raise BenchError(f"MinIO does not report {name}")
        return sum(values)

    return counter("minio_api_requests_traffic_sent_bytes"), counter("minio_api_requests_traffic_received_bytes")
