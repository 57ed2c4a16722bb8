"""A broker as a child process, for the tests that pytest runs."""

import base64
import json
import os
import pathlib
import random
import socket
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from typing import Any

CACHE = pathlib.Path(os.environ.get("KLAMM_CACHE", pathlib.Path.home() / ".cache/klamm"))
KLAMM = os.environ.get("KLAMM_BIN", f"{os.environ.get('CARGO_TARGET_DIR', pathlib.Path(__file__).parents[3] / 'target')}/full/debug/klamm")
CLEAN = {name: value for name, value in os.environ.items() if not name.startswith("KLAMM_")}
WAIT_SECONDS = 60


def eventually(look: Callable[[], object], expected: object = True, wait_seconds: float = WAIT_SECONDS) -> None:
    until = time.monotonic() + wait_seconds
    while (found := look()) != expected and time.monotonic() < until:
        time.sleep(0.1)
    assert found == expected


def claim_port() -> socket.socket:
    """As free_port in testing/support: the system gives no such port away during a restart, and its UDP twin keeps other tests off."""
    for port in random.sample(range(12000, 13000), 1000):
        claim = socket.socket(type=socket.SOCK_DGRAM)
        try:
            claim.bind(("127.0.0.1", port))
            socket.create_server(("127.0.0.1", port)).close()
            return claim
        except OSError:
            claim.close()
    raise OSError("no port is free")


class Broker:
    """Its ports stay the same across restarts. `login` is USER:PASSWORD for `klamm` and `call`."""

    def __init__(self, folder: pathlib.Path, *configs: str, login: str | None = None, wait: bool = True) -> None:
        self.folder, self.login = folder, login
        self.claims = [claim_port(), claim_port()]
        self.address, self.http = (f"127.0.0.1:{claim.getsockname()[1]}" for claim in self.claims)
        self.url = f"http://{self.http}"
        defaults = {"listen": self.address, "http": self.http, "postgres": "", "sql.priority": "normal"}
        # A configuration may name the Kafka port: "listen=SASL_PLAINTEXT://{address}".
        self.configs = defaults | dict(config.replace("{address}", self.address).split("=", 1) for config in configs)
        folder.mkdir(parents=True, exist_ok=True)
        self.start(wait)

    def command(self) -> list[str]:
        return ["serve"]

    def start(self, wait: bool = True) -> None:
        command = [KLAMM, *self.command(), *(f"--set={key}={value}" for key, value in self.configs.items())]
        with open(self.folder / "log", "a") as log:
            self.process = subprocess.Popen(command, cwd=self.folder, env=CLEAN, stdout=subprocess.PIPE, stderr=log)
        if wait:
            self.wait_until_ready()

    def wait_until_ready(self) -> None:
        assert self.process.stdout and self.process.stdout.readline(), self.log()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def log(self) -> str:
        return (self.folder / "log").read_text()

    def klamm(self, *arguments: str, lines: str = "") -> str:
        command = [KLAMM, "-b", self.address, *(["--as", self.login] if self.login else []), *arguments]
        done = subprocess.run(command, cwd=self.folder, env=CLEAN, input=lines, text=True, capture_output=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def request(self, method: str, path: str, body: object = None, login: str | None = None) -> tuple[int, Any]:
        """The status and the JSON of a response."""
        headers = {"Content-Type": "application/json"}
        if login := login or self.login:
            headers["Authorization"] = "Basic " + base64.b64encode(login.encode()).decode()
        data = None if body is None else json.dumps(body).encode()
        try:
            response = urllib.request.urlopen(urllib.request.Request(self.url + path, data, headers, method=method))
        except urllib.error.HTTPError as error:
            response = error
        with response:
            return response.status, json.loads(response.read() or "null")

    def call(self, method: str, path: str, body: object = None, login: str | None = None) -> Any:
        """The JSON of a response that must be a success."""
        status, result = self.request(method, path, body, login)
        assert status < 300, result
        return result

    def client(self, **more: object) -> dict[str, object]:
        """The configuration of a confluent_kafka client."""
        if not self.login:
            return {"bootstrap.servers": self.address, **more}
        user, password = self.login.split(":", 1)
        sasl = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256", "sasl.username": user, "sasl.password": password}
        return {"bootstrap.servers": self.address, **sasl, **more}
