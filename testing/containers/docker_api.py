"""A mock of Docker's Engine API, with the calls that Testcontainers' Kafka modules make. Any other call gets 501, and is noted."""

import contextlib
import io
import json
import re
import secrets
import struct
import tarfile
import threading
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

from image import Image
from runtime import SUBNET, Container, Spec

VERSION = {"Version": "28.0.0", "ApiVersion": "1.48", "MinAPIVersion": "1.24", "Os": "linux", "Arch": "amd64"}
INFO = {"ServerVersion": "28.0.0", "OperatingSystem": "mock", "OSType": "linux", "Architecture": "x86_64", "MemTotal": 1 << 30, "NCPU": 1}
LONG_AGO = "2020-01-01T00:00:00Z"


class Docker(ThreadingHTTPServer):
    def __init__(self, images: dict[str, Image], create: Callable[[Spec], Container]) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.images, self.create = images, create
        self.containers: dict[str, tuple[Container, dict[str, Any]]] = {}
        self.execs: dict[str, dict[str, Any]] = {}
        self.unknown_calls: list[str] = []
        self.url = f"tcp://127.0.0.1:{self.server_port}"
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()


def describe(container: Container, config: dict[str, Any]) -> dict[str, Any]:
    running = container.is_running()
    status = "running" if running else "exited" if container.process else "created"
    ended = {"ExitCode": container.wait(), "FinishedAt": LONG_AGO} if status == "exited" else {}
    ports = {f"{inner}/tcp": [{"HostIp": "0.0.0.0", "HostPort": str(published.port)}] for inner, published in container.ports.items()}
    network = {"NetworkID": "bridge", "IPAddress": container.address, "Gateway": f"{SUBNET}.1"}
    return {
        "Id": container.id,
        "Name": f"/{container.hostname}",
        "Image": config["Image"],
        "State": {"Status": status, "Running": running, "ExitCode": 0, "StartedAt": LONG_AGO, "FinishedAt": "0001-01-01T00:00:00Z"} | ended,
        "Config": config | {"Hostname": container.hostname, "Tty": False, "Env": ["=".join(pair) for pair in container.env.items()]},
        "HostConfig": config["HostConfig"] | {"NetworkMode": "bridge"},
        "NetworkSettings": {"Ports": ports, "Networks": {"bridge": network}},
    }


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Docker

    def log_message(self, format: str, *args: Any) -> None:
        print("docker:", format % args)

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError):
            super().handle()

    def read_body(self) -> bytes:
        if self.headers["Transfer-Encoding"] != "chunked":
            return self.rfile.read(int(self.headers["Content-Length"] or 0))
        body = b""
        while size := int(self.rfile.readline(), 16):
            body += self.rfile.read(size + 2)[:size]
        self.rfile.readline()
        return body

    def reply(self, status: int, value: object = None) -> None:
        body = b"" if value is None else json.dumps(value).encode()
        self.send_response(status)
        self.send_header("Api-Version", VERSION["ApiVersion"])
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def frame(self, data: bytes) -> bytes:
        return struct.pack(">BxxxI", 1, len(data)) + data if data else b""

    def dispatch(self) -> None:
        url, body, docker = urlsplit(self.path), self.read_body(), self.server
        query = dict(parse_qsl(url.query))
        match self.command, re.sub(r"^/(v[\d.]+/)?", "", unquote(url.path)).split("/"):
            case _, ["_ping"]:
                self.reply(200)
            case "GET", ["version"]:
                self.reply(200, VERSION)
            case "GET", ["info"]:
                self.reply(200, INFO | {"IndexServerAddress": "", "Labels": [], "Runtimes": {}})
            case "GET", ["images", "json"]:
                self.reply(200, [{"Id": name, "RepoTags": [name], "Created": 0} for name in docker.images])
            case "GET", ["images", name, "json"] if name in docker.images:
                config: dict[str, Any] = {"ExposedPorts": {f"{port}/tcp": {} for port in docker.images[name].exposed}}
                self.reply(200, {"Id": name, "Created": LONG_AGO, "Os": "linux", "Architecture": "amd64", "Config": config})
            case "GET", ["containers", "json"]:
                self.reply(200, [])
            case "GET", ["networks"]:
                self.reply(200, [{"Id": "bridge", "Name": "bridge"}])
            case "POST", [_, "prune"]:
                self.reply(200, {})
            case "POST", ["containers", "create"]:
                self.create(json.loads(body))
            case _, ["containers", key, *rest] if key in docker.containers:
                self.on_container(docker.containers[key][0], rest, query, body)
            case _, ["containers", key, *_]:
                self.reply(404, {"message": f"No such container: {key}"})
            case "POST", ["exec", key, "start"]:
                self.run_exec(docker.execs[key])
            case "GET", ["exec", key, "json"]:
                self.reply(200, {"ID": key, "Running": "status" not in docker.execs[key], "ExitCode": docker.execs[key].get("status")})
            case _:
                self.unknown()

    do_GET = do_HEAD = do_POST = do_PUT = do_DELETE = dispatch

    def unknown(self) -> None:
        self.server.unknown_calls.append(self.requestline)
        self.reply(501, {"message": f"the mock has no {self.requestline}"})

    def create(self, config: dict[str, Any]) -> None:
        ports = {int(port.removesuffix("/tcp")): ("127.0.0.1", 0) for port in config["HostConfig"].get("PortBindings") or {}}
        env = dict(pair.split("=", 1) for pair in config.get("Env") or [])
        container = self.server.create(Spec(self.server.images[config["Image"]], config["Cmd"], config.get("Entrypoint"), env, ports))
        self.server.containers[container.id] = (container, config)
        self.reply(201, {"Id": container.id, "Warnings": []})

    def on_container(self, container: Container, rest: list[str], query: dict[str, str], body: bytes) -> None:
        match self.command, rest:
            case "GET", ["json"]:
                self.reply(200, describe(*self.server.containers[container.id]))
            case "GET", ["logs"]:
                self.logs(container, query)
            case "POST", ["start"]:
                container.start()
                self.reply(204)
            case "POST", ["stop" | "kill"]:
                container.stop(float(query.get("t", 10)) if rest == ["stop"] else 0)
                self.reply(204)
            case "POST", ["exec"]:
                key = secrets.token_hex(8)
                self.server.execs[key] = {"container": container, "command": json.loads(body)["Cmd"]}
                self.reply(201, {"Id": key})
            case "PUT", ["archive"]:
                with tarfile.open(fileobj=io.BytesIO(body)) as archive:
                    for member in archive:
                        if file := archive.extractfile(member):
                            container.put(f"{query['path']}/{member.name}", file.read(), member.mode)
                self.reply(200)
            case "DELETE", []:
                container.remove()
                del self.server.containers[container.id]
                self.reply(204)
            case _:
                self.unknown()

    def logs(self, container: Container, query: dict[str, str]) -> None:
        """Both streams of the container count as its standard output."""
        wanted, follow = (query.get(name, "").lower() in ("1", "true") for name in ("stdout", "follow"))
        self.send_response(200)
        self.send_header("Content-Type", "application/vnd.docker.multiplexed-stream")
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        with container.log_file.open("rb") as log:
            while wanted:
                wanted = follow and container.is_running()
                if data := self.frame(log.read()):
                    self.wfile.write(b"%x\r\n%b\r\n" % (len(data), data))
                elif wanted:
                    time.sleep(0.05)
        self.wfile.write(b"0\r\n\r\n")

    def run_exec(self, call: dict[str, Any]) -> None:
        done = call["container"].exec(call["command"])
        call["status"] = done.returncode
        if self.headers["Upgrade"]:
            self.send_response(101)
            self.send_header("Connection", "Upgrade")
            self.send_header("Upgrade", "tcp")
        else:
            self.send_response(200)
        self.send_header("Content-Type", "application/vnd.docker.multiplexed-stream")
        self.end_headers()
        self.wfile.write(self.frame(done.stdout))
        self.close_connection = True
