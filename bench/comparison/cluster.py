"""A running cluster of one subject, and what its brokers use together."""

import math
import shutil
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from . import usage
from .processes import Command, Server, free_ports
from .subjects import BUCKET, Node, Subject, minio_environment, s3_environment, wait_for_minio
from .tools import PACKAGE


@dataclass
class Cluster:
    """Broker `id` is `brokers[id - 1]`. `helpers` are the proxy and MinIO, whose CPU time does not count."""

    subject: Subject
    brokers: list[Server]
    helpers: list[Server]
    bootstrap: str
    data: Path
    launched_at: float
    # The URL of the object store, if there is one.
    endpoint: str
    start_s: float = 0
    # When the last topic was deleted, by the monotonic clock.
    deleted_at: float = -math.inf
    # Whether it has topics that are never deleted.
    filled: bool = False

    def check(self) -> None:
        for server in (*self.helpers, *self.brokers):
            server.check()

    def pids(self) -> list[int]:
        self.check()
        return [broker.process.pid for broker in self.brokers]

    def cpu_s(self) -> float:
        return sum(map(usage.cpu_s, self.pids()))

    def resident_bytes(self) -> int:
        return sum(map(usage.resident_bytes, self.pids()))

    def written_bytes(self) -> int:
        return sum(map(usage.written_bytes, self.pids()))

    def read_bytes(self) -> int:
        return sum(map(usage.read_bytes, self.pids()))

    def stored_bytes(self) -> int:
        return usage.stored_bytes(self.data)


@contextmanager
def launch(subject: Subject, count: int, delay_ms: float | None, folder: Path) -> Iterator[Cluster]:
    """Starts the processes in a new folder, and removes both at the end. The brokers may not serve yet."""
    with ExitStack() as stack:
        data = folder / "data"
        data.mkdir(parents=True)
        stack.callback(shutil.rmtree, folder)

        def start(name: str, command: Command, environment: dict[str, str]) -> Server:
            server = Server(command, folder / f"{name}.log", environment)
            stack.callback(server.kill)
            return server

        ports = free_ports(4 * count + 1)
        nodes = []
        for index in range(count):
            client, peer, proxy, controller = ports[4 * index : 4 * index + 4]
            nodes.append(Node(index + 1, data / str(index + 1), client, peer, peer if delay_ms is None else proxy, controller))
        helpers, endpoint = [], ""
        if delay_ms is not None:
            routes = [f"{node.advertised_peer_port}:{node.peer_port}" for node in nodes]
            helpers.append(start("proxy", [sys.executable, "-I", PACKAGE / "proxy.py", str(delay_ms / 2), *routes], {}))
        if subject.minio:
            (data / "s3" / BUCKET).mkdir(parents=True)
            address = f"127.0.0.1:{ports[-1]}"
            endpoint = f"http://{address}"
            minio: Command = [subject.minio, "server", "--quiet", "--address", address, data / "s3"]
            helpers.append(start("minio", minio, minio_environment(folder)))
            wait_for_minio(endpoint)
        commands = [subject.command(node, nodes, endpoint) for node in nodes]
        launched_at, environment = time.monotonic(), s3_environment(endpoint) if endpoint else {}
        brokers = [start(f"broker-{index}", command, environment) for index, command in enumerate(commands, 1)]
        bootstrap = ",".join(f"127.0.0.1:{node.client_port}" for node in nodes)
        yield Cluster(subject, brokers, helpers, bootstrap, data, launched_at, endpoint)


@contextmanager
def join(cluster: Cluster, client_port: int) -> Iterator[Server]:
    """Starts one more broker over the cluster's object store, through which it finds the others. It chooses its peer port."""
    number = len(cluster.brokers) + 1
    node = Node(number, cluster.data / str(number), client_port, 0, 0, 0)
    command = cluster.subject.command(node, [node], cluster.endpoint)
    broker = Server(command, cluster.data.parent / f"broker-{number}.log", s3_environment(cluster.endpoint))
    cluster.brokers.append(broker)
    try:
        yield broker
    finally:
        cluster.brokers.remove(broker)
        broker.kill()
