"""The brokers and clusters of a test or a fixture, each in a folder of its own."""

from collections.abc import Callable, Iterable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from .broker import Broker, check_logs
from .ports import claim_address


class Launcher:
    """A context manager. At its end it kills the brokers, and checks their logs.

    `kind` is the default class of a broker: `Broker`, or another `BrokerProcess` whose constructor takes the same arguments."""

    def __init__(self, folder: Path, kind: type[Broker] = Broker) -> None:
        self.folder, self.kind, self.stack = folder, kind, ExitStack()
        self.brokers: list[Broker] = []

    def __enter__(self) -> Launcher:
        return self

    def __exit__(self, *_: object) -> None:
        with self.stack:
            for broker in self.brokers:
                broker.kill()
        check_logs(broker.log_path for broker in self.brokers)

    def __call__(self, *configs: str, kind: type[Broker] | None = None, **more: Any) -> Broker:
        """Starts one broker."""
        self.brokers.append((kind or self.kind)(self.folder / f"broker-{len(self.brokers)}", *configs, stack=self.stack, **more))
        return self.brokers[-1]

    def cluster(self, size: int, *configs: str, own: Callable[[int], Iterable[str]] = lambda _: (), **more: Any) -> dict[int, Broker]:
        """Starts brokers that replicate with Raft, and returns them by node id. `own` gives the further configurations of a node."""
        peers, wait = ",".join(claim_address(self.stack) for _ in range(size)), more.pop("wait", True)
        shared = [*configs, f"cluster.brokers={peers}"]
        brokers = {node: self(*shared, f"node.id={node}", *own(node), wait=False, **more) for node in range(1, size + 1)}
        if wait:
            for broker in brokers.values():
                broker.wait_until_ready()
        return brokers
