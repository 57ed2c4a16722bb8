"""Containers as processes in Linux namespaces: each has its image's folder as root, an address on a bridge, and published ports.

It works only in the sandbox that `run` makes, whose network and mounts are not the machine's.
"""

import contextlib
import itertools
import os
import secrets
import shlex
import shutil
import signal
import socket
import subprocess
import threading
from dataclasses import dataclass, field
from pathlib import Path

from image import Image
from klamm_harness import DEADLINE_S, wait_for

SUBNET = "172.30.0"
ADDRESSES = (f"{SUBNET}.{number}" for number in itertools.count(2))
LIBRARIES = [path for path in ("/lib", "/lib64", "/usr/lib", "/usr/lib64") if Path(path).is_dir()]
DEVICES = ["/dev/null", "/dev/urandom"]


def ip(*commands: str, namespace: str = "") -> None:
    inside = ["nsenter", f"--net=/run/netns/{namespace}"] if namespace else []
    subprocess.run([*inside, "ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)


def make_bridge() -> None:
    assert os.environ.get("KLAMM_CONTAINERS_SANDBOX"), "start these tests with testing/containers/run"
    # Without an address of its own, a bridge takes that of a container, and changes it when that one goes.
    bridge = "link add name bridge0 address 02:00:00:00:00:01 type bridge"
    ip("link set lo up", bridge, f"address add {SUBNET}.1/24 dev bridge0", "link set bridge0 up")


class PublishedPort:
    """Forwards connections to a container, as docker-proxy does."""

    def __init__(self, host: str, port: int, target: tuple[str, int]) -> None:
        self.listener = socket.create_server((host, port))
        self.port: int = self.listener.getsockname()[1]
        self.target = target
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.forward, args=[self.listener.accept()[0]], daemon=True).start()

    def forward(self, client: socket.socket) -> None:
        with client, contextlib.suppress(OSError), socket.create_connection(self.target) as server:
            back = threading.Thread(target=self.pump, args=[server, client], daemon=True)
            back.start()
            self.pump(client, server)
            back.join()

    @staticmethod
    def pump(source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(65536):
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()


@dataclass
class Spec:
    """What `docker run` would be told."""

    image: Image
    command: list[str] = field(default_factory=list)
    entrypoint: list[str] | None = None
    env: dict[str, str] = field(default_factory=dict)
    # For a port of the container, the host's address and port; 0 for any port.
    ports: dict[int, tuple[str, int]] = field(default_factory=dict)
    volumes: dict[str, Path] = field(default_factory=dict)


class Container:
    def __init__(self, folder: Path, spec: Spec) -> None:
        self.spec, self.id, self.address = spec, secrets.token_hex(32), next(ADDRESSES)
        self.hostname = self.id[:12]
        self.root, self.log_file = folder / self.hostname, folder / f"{self.hostname}.log"
        self.env = spec.image.env | {"HOSTNAME": self.hostname} | spec.env
        self.process: subprocess.Popen[bytes] | None = None
        shutil.copytree(spec.image.root, self.root, symlinks=True)
        self.log_file.touch()
        self.add_hosts({"localhost": "127.0.0.1", self.hostname: self.address})
        name = self.hostname
        ip(f"netns add {name}", f"link add name v{name} up master bridge0 type veth peer name eth0 netns {name}")
        ip("link set lo up", f"address add {self.address}/24 dev eth0", "link set eth0 up", namespace=name)
        self.ports = {inner: PublishedPort(host, port, (self.address, inner)) for inner, (host, port) in spec.ports.items()}

    def path(self, inside: str) -> Path:
        return self.root / inside.lstrip("/")

    def add_hosts(self, hosts: dict[str, str]) -> None:
        with self.path("/etc/hosts").open("a") as file:
            file.writelines(f"{address} {name}\n" for name, address in hosts.items())

    def put(self, inside: str, content: bytes, mode: int) -> None:
        """Adds a file of root's. It appears whole, since start scripts are run as soon as they exist."""
        path, draft = self.path(inside), self.root / ".draft"
        path.parent.mkdir(parents=True, exist_ok=True)
        draft.write_bytes(content)
        draft.chmod(mode & ~0o222)
        draft.rename(path)

    def mounts(self) -> list[list[str]]:
        read_only = {path: Path(path) for path in LIBRARIES} | self.spec.image.mounted
        commands = [["mount", "-n", "-t", "proc", "proc", str(self.path("/proc"))]]
        for inside, source in (read_only | {path: Path(path) for path in DEVICES} | self.spec.volumes).items():
            point = self.path(inside)
            if inside in self.spec.volumes and not source.exists():
                # A new volume is like the image's folder, or else root's.
                shutil.copytree(point, source) if point.exists() else source.mkdir(0o555)
            point.mkdir(parents=True, exist_ok=True) if source.is_dir() else point.touch()
            commands.append(["mount", "-n", "--rbind", *["-o", "ro"] * (inside in read_only), str(source), str(point)])
        return commands

    def as_user(self, command: list[str]) -> list[str]:
        image = self.spec.image
        enter = ["unshare", f"--map-user={image.user}", f"--map-group={image.user}", f"--root={self.root}", f"--wd={image.workdir}"]
        return [*enter, "/usr/bin/env", "-i", *(f"{name}={value}" for name, value in self.env.items()), *command]

    def start(self) -> None:
        entrypoint = self.spec.image.entrypoint if self.spec.entrypoint is None else self.spec.entrypoint
        steps = [*self.mounts(), ["hostname", self.hostname], ["exec", *self.as_user(entrypoint + self.spec.command)]]
        isolate = ["nsenter", f"--net=/run/netns/{self.hostname}", "unshare", "--mount", "--uts", "--pid", "--fork", "--kill-child"]
        with self.log_file.open("ab") as log:
            script = " && ".join(map(shlex.join, steps))
            self.process = subprocess.Popen([*isolate, "sh", "-c", script], stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def first_process(self) -> int | None:
        """The id here of the container's process 1."""
        for status in Path("/proc").glob("[0-9]*/status"):
            with contextlib.suppress(OSError):
                if self.process and f"\nPPid:\t{self.process.pid}\n" in status.read_text():
                    return int(status.parent.name)
        return None

    def exec(self, command: list[str]) -> subprocess.CompletedProcess[bytes]:
        enter = ["nsenter", f"--target={self.first_process()}", "--mount", "--uts", "--net", "--pid", *self.as_user(command)]
        return subprocess.run(enter, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=DEADLINE_S)

    def log(self) -> str:
        return self.log_file.read_text(errors="replace")

    def wait_for(self, text: str, times: int = 1) -> None:
        wait_for(f"{text!r} is in the log", lambda: not self.is_running() or self.log().count(text) >= times)
        assert self.log().count(text) >= times, f"the container ended:\n{self.log()}"

    def wait(self, limit_s: float = DEADLINE_S) -> int:
        assert self.process, "it was never started"
        return self.process.wait(limit_s)

    def signal(self, number: signal.Signals) -> None:
        if self.is_running() and (first := self.first_process()):
            with contextlib.suppress(ProcessLookupError):
                os.kill(first, number)

    def stop(self, grace_s: float) -> int:
        self.signal(signal.SIGTERM)
        with contextlib.suppress(subprocess.TimeoutExpired):
            return self.wait(grace_s)
        self.signal(signal.SIGKILL)
        return self.wait()

    def remove(self) -> None:
        if self.process and self.is_running():
            self.process.kill()
            self.process.wait()
        while self.ports:
            self.ports.popitem()[1].close()
