"""Loopback addresses, names and TCP proxies. shim.c is the other half."""

import contextlib
import errno
import os
import random
import socket
import threading
from collections.abc import Callable
from pathlib import Path


class Subnet:
    """A /24 in 127.128.0.0/9 that no other run on this machine has. An abstract socket holds the claim."""

    def __init__(self) -> None:
        self._claim = socket.socket(socket.AF_UNIX)
        self._hosts = iter(range(1, 255))
        while True:
            self.prefix = f"127.{random.randrange(128, 255)}.{random.randrange(256)}"
            try:
                self._claim.bind(f"\0klamm-kubernetes-{self.prefix}")
                return
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise

    def address(self) -> str:
        """One that was not used before."""
        return f"{self.prefix}.{next(self._hosts)}"

    def close(self) -> None:
        self._claim.close()


class Dns:
    """One namespace's part of the folder of names."""

    def __init__(self, folder: Path, namespace: str) -> None:
        self._folder, self._namespace = folder, namespace
        self._published: dict[str, list[str]] = {}
        self._added: list[str] = []

    def variables(self, ip: str = "", hostname: str = "") -> dict[str, str]:
        """What puts a process into the namespace's network; with `ip` and `hostname`, as a pod."""
        pod = {"STANDIN_IP": ip, "STANDIN_HOSTNAME": hostname} if ip else {}
        return {"LD_PRELOAD": os.environ["LD_PRELOAD"], "STANDIN_DNS": str(self._folder), "STANDIN_NAMESPACE": self._namespace, **pod}

    def add(self, name: str, address: str) -> None:
        """A name outside the cluster's domain. All tests share these, so it should contain the namespace."""
        self._added.append(name)
        self._write(name, [address])

    def publish(self, records: dict[str, list[str]]) -> None:
        """Replaces the names of services and pods."""
        for name in self._published.keys() - records.keys():
            (self._folder / name).unlink()
        for name, addresses in records.items():
            if self._published.get(name) != addresses:
                self._write(name, addresses)
        self._published = records

    def _write(self, name: str, addresses: list[str]) -> None:
        new = self._folder / f".{name}"
        new.write_text("\n".join(addresses))
        new.replace(self._folder / name)

    def close(self) -> None:
        self.publish({})
        for name in self._added:
            (self._folder / name).unlink(missing_ok=True)


class Proxy:
    """Passes each connection on to one of the current backends. Without one it closes the connection."""

    def __init__(self, address: tuple[str, int], backends: Callable[[], list[tuple[str, int]]]) -> None:
        self._listener = socket.create_server(address)
        self._backends = backends
        threading.Thread(target=self._accept, name=f"proxy {address}", daemon=True).start()

    def _accept(self) -> None:
        with contextlib.suppress(OSError), self._listener:
            while True:
                threading.Thread(target=self._serve, args=(self._listener.accept()[0],), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with client, contextlib.suppress(OSError):
            if backends := self._backends():
                with socket.create_connection(random.choice(backends)) as server:
                    back = threading.Thread(target=_copy, args=(server, client), daemon=True)
                    back.start()
                    _copy(client, server)
                    back.join()

    def close(self) -> None:
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)


def _copy(source: socket.socket, sink: socket.socket) -> None:
    with contextlib.suppress(OSError):
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(1 << 16):
            sink.sendall(data)
    with contextlib.suppress(OSError):
        sink.shutdown(socket.SHUT_WR)
