"""Brokers that export topics, with their catalog and the tables' store."""

import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import cached_property
from pathlib import Path
from typing import Any
from urllib.parse import urlparse

import requests
from cluster import NEWEST_LEVEL, Backend, Cluster
from klamm_harness import DEADLINE_S, KLAMM, PASSWORD, PORTS
from readers import Access, DuckDb, PyIceberg, Reader


def local(url: str) -> Path:
    return Path(urlparse(url).path)


class Lake(Cluster):
    def __init__(self, stack: ExitStack, backend: Backend, has_logins: bool) -> None:
        super().__init__(stack, KLAMM, backend, NEWEST_LEVEL, "127.0.0.1", PORTS)
        self.user = "analyst" if has_logins else None
        self.session = stack.enter_context(requests.Session())
        self.session.auth = (self.user, PASSWORD) if self.user else None

    def settings(self, index: int, compacts: bool) -> dict[str, str]:
        listeners = {} if self.user else {"listen": self.plain[index]}
        return {**super().settings(index, compacts), **listeners, "log.retention.check.interval.ms": "200"}

    def call(self, method: str, path: str, broker: int = 1, **arguments: Any) -> Any:
        return self.session.request(method, f"http://{self.http[broker - 1]}{path}", timeout=DEADLINE_S, **arguments)

    def access(self, broker: int = 1) -> Access:
        return Access(f"http://{self.http[broker - 1]}/iceberg", self.user, self.server and self.server.address)

    @cached_property
    def pyiceberg(self) -> PyIceberg:
        return PyIceberg(self.access())

    @cached_property
    def readers(self) -> list[Reader]:
        """In a cluster, they use different brokers."""
        return [self.pyiceberg, DuckDb(self.access(len(self.http)))]

    def files(self, location: str) -> set[str]:
        """The URLs of the files below a URL."""
        if self.server:
            return {url for key in self.server.keys() if (url := f"s3://klamm/{key}").startswith(f"{location}/")}
        top = urlparse(location).path
        return {f"{location}{folder.removeprefix(top)}/{name}" for folder, _, names in os.walk(top) for name in names}

    def crash(self, broker: int, meanwhile: Callable[[], object] = lambda: None) -> None:
        """Kills a broker, and starts it again."""
        self.brokers[broker - 1].kill()
        self.session.close()
        meanwhile()
        self.brokers[broker - 1].start()


@contextmanager
def running(backend: Backend, has_logins: bool = False) -> Iterator[Lake]:
    with ExitStack() as stack:
        lake = Lake(stack, backend, has_logins)
        stack.callback(lake.check_logs)
        lake.start(compacts=True)
        if lake.user:
            lake.klamm("user", "set", lake.user, "--password", PASSWORD)
        yield lake
