"""A running cluster of one subject, and what its brokers use together."""

import math
import shutil
import socket
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from klamm_harness import claim_address, claim_port

from . import security, usage
from .processes import Command, Server
from .subjects import BUCKET, Node, Subject, http_get, minio_environment, s3_environment
from .waiting import wait_for

PROXY = Path(__file__).resolve().with_name("proxy.py")


@dataclass
class Cluster:
    """Broker `id` is `brokers[id - 1]`. `helpers` are the proxy and MinIO, whose CPU time does not count."""

    subject: Subject
    nodes: list[Node]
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

    def wait_for_listeners(self) -> None:
        for node, broker in zip(self.nodes, self.brokers, strict=True):
            broker.wait_for_response(partial(self.connect, node))

    def connect(self, node: Node) -> None:
        """Checks the other processes too, because this broker may be waiting for one that has ended."""
        self.check()
        socket.create_connection(("127.0.0.1", node.client_port)).close()

    def ready_times(self, brokers: Sequence[Server], interval_s: float = 0.001) -> list[float]:
        """Waits for these Klamm brokers' ready lines, and returns when each appeared, by the monotonic clock."""
        times: dict[Server, float] = {}

        def all_ready() -> bool:
            self.check()
            times.update({broker: time.monotonic() for broker in brokers if broker not in times and broker.ready_address()})
            return len(times) == len(brokers)

        wait_for("the brokers' ready lines", all_ready, interval_s=interval_s)
        return [times[broker] for broker in brokers]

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
def launch(
    subject: Subject, count: int, delay_ms: float | None, folder: Path, settings: Sequence[str] = (), secure: bool = False
) -> Iterator[Cluster]:
    """Starts the processes in a new folder, and removes both at the end. The brokers may not serve yet."""
    with ExitStack() as stack:
        data = folder / "data"
        data.mkdir(parents=True)
        stack.callback(shutil.rmtree, folder)

        def start(name: str, command: Command, environment: dict[str, str]) -> Server:
            server = Server(command, folder / f"{name}.log", environment)
            stack.callback(server.kill)
            return server

        if secure:
            security.write_certificate(folder)
        nodes = []
        for index in range(count):
            client, peer, proxy, controller = (claim_port(stack) for _ in range(4))
            ports = (client, peer, peer if delay_ms is None else proxy, controller)
            nodes.append(Node(index + 1, data / str(index + 1), *ports, settings, claim_port(stack) if secure else None))
        helpers, endpoint = [], ""
        if delay_ms is not None:
            routes = [f"{node.advertised_peer_port}:{node.peer_port}" for node in nodes]
            helpers.append(start("proxy", [sys.executable, "-I", PROXY, str(delay_ms / 2), *routes], {}))
        if subject.minio:
            (data / "s3" / BUCKET).mkdir(parents=True)
            address = claim_address(stack)
            endpoint = f"http://{address}"
            minio: Command = [subject.minio, "server", "--quiet", "--address", address, data / "s3"]
            helpers.append(start("minio", minio, minio_environment(folder)))
            helpers[-1].wait_for_response(partial(http_get, f"{endpoint}/minio/health/cluster"))
        commands = [subject.command(node, nodes, endpoint) for node in nodes]
        launched_at, environment = time.monotonic(), subject.environment | (s3_environment(endpoint) if endpoint else {})
        brokers = [start(f"broker-{index}", command, environment) for index, command in enumerate(commands, 1)]
        bootstrap = ",".join(f"127.0.0.1:{node.client_port}" for node in nodes)
        yield Cluster(subject, nodes, brokers, helpers, bootstrap, data, launched_at, endpoint)


@contextmanager
def serve(subject: Subject, count: int = 1, parent: Path | None = None) -> Iterator[Cluster]:
    """A cluster of Klamm or Kafka in a temporary folder below `parent`, once Klamm is ready or Kafka listens."""
    with tempfile.TemporaryDirectory(prefix="klamm-bench-", dir=parent) as folder:
        with launch(subject, count, None, Path(folder, "cluster").resolve()) as cluster:
            if subject.is_jvm:
                cluster.wait_for_listeners()
            else:
                cluster.ready_times(cluster.brokers)
            cluster.start_s = time.monotonic() - cluster.launched_at
            try:
                yield cluster
            except Exception:
                cluster.check()  # if a broker has died, its log says more than the client's error
                raise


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
