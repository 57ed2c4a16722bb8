"""The broker under test, and a client for both of its protocols."""

import json
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path

from comparison.errors import BenchError
from comparison.processes import Server, free_ports, last_lines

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


def wait_until_ready(server: Server, broker: Broker) -> None:
    deadline = time.monotonic() + wire.TIMEOUT_S
    while time.monotonic() < deadline:
        server.check()
        with suppress(OSError, BenchError), closing(Client(broker)) as client:
            client.rest("GET", "/readyz")
            return
        time.sleep(0.05)
    raise BenchError(f"the broker is not ready after {wire.TIMEOUT_S} s: {last_lines(server.log)}")


@contextmanager
def running(binary: Path, settings: Sequence[str], parent: Path | None) -> Iterator[Broker]:
    """A new broker, with its data in a temporary folder below `parent`."""
    kafka_port, http_port = free_ports(2)
    command = [str(binary), "serve", "--listen", f"127.0.0.1:{kafka_port}", "--http", f"127.0.0.1:{http_port}"]
    command += [word for setting in settings for word in ("-c", setting)]
    with tempfile.TemporaryDirectory(prefix="klamm-isolation-", dir=parent) as folder:
        server = Server(command, Path(folder, "broker.log"))
        try:
            broker = Broker(server.process.pid, kafka_port, http_port)
            wait_until_ready(server, broker)
            yield broker
        except (BenchError, OSError):
            # If the broker has died, its log says more than the client's error.
            server.check()
            raise
        finally:
            server.kill()
