"""The broker under test, and a client for both of its protocols."""

import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path

from brokers import subjects
from brokers.cluster import serve
from brokers.errors import BenchError

from . import wire


@dataclass(frozen=True)
class Broker:
    pid: int
    kafka_port: int
    http_port: int


def to_json(value: object) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode()


def expect(condition: bool, expectation: str, response: object) -> None:
    if not condition:
        raise BenchError(f"expected {expectation}, but the response was {response!r:.400}")


class Client:
    """Keeps one connection for each protocol."""

    def __init__(self, broker: Broker) -> None:
        self.kafka = wire.Connection(broker.kafka_port)
        self.http = HTTPConnection("127.0.0.1", broker.http_port, timeout=wire.TIMEOUT_S)

    def rest(self, method: str, path: str, body: bytes | None = None, statuses: Sequence[int] = (200, 201)) -> bytes:
        self.http.request(method, path, body, {"Content-Type": "application/json"})
        response = self.http.getresponse()
        content = response.read()
        expect(response.status in statuses, f"the status {statuses[0]} for {method} {path}", (response.status, content[:400]))
        return content

    def create_topic(self, name: str, partitions: int = 1, configs: Mapping[str, str] | None = None) -> None:
        self.rest("POST", "/api/v1/topics", to_json({"name": name, "partitions": partitions, "configs": configs or {}}))

    def close(self) -> None:
        self.kafka.close()
        self.http.close()


@contextmanager
def running(binary: Path, settings: Sequence[str], parent: Path | None) -> Iterator[Broker]:
    """A new broker, with its data in a temporary folder below `parent`."""
    with serve(subjects.klamm("klamm", binary, settings, with_http=True), parent=parent) as cluster:
        [node], [server] = cluster.nodes, cluster.brokers
        server.wait_for_response(lambda: subjects.http_get(f"http://127.0.0.1:{node.controller_port}/readyz"))
        yield Broker(server.process.pid, node.client_port, node.controller_port)
