"""A broker as a child process. `BrokerProcess` runs any command line; `Broker` adds ports, defaults and the ways to reach it."""

import base64
import json
import re
import subprocess
import urllib.error
import urllib.request
from collections.abc import Collection, Iterable, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from .ports import claim_address
from .processes import ENVIRONMENT, KLAMM, Process, spawn, wait_until_ready

# A debug build may replay gigabytes of journal on a busy machine.
START_DEADLINE_S = 900


class BrokerProcess:
    """Runs in the directory of its log, to which each start appends both outputs. A change of `configs` applies at the next start."""

    process: Process

    def __init__(
        self,
        stack: ExitStack,
        log_path: Path,
        configs: dict[str, str] | None = None,
        arguments: Sequence[str | Path] = ("serve",),
        binary: Path = KLAMM,
        environment: dict[str, str] = ENVIRONMENT,
    ) -> None:
        self.stack, self.log_path, self.folder = stack, log_path, log_path.parent
        self.configs, self.arguments, self.binary, self.environment = configs or {}, arguments, binary, environment
        self.start_offset = 0

    def start(self, wait: bool = True) -> None:
        self.start_offset = self.log_path.stat().st_size if self.log_path.exists() else 0
        flags = [f"--set={key}={value}" for key, value in self.configs.items()]
        self.process = spawn(self.stack, [self.binary, *self.arguments, *flags], self.log_path, self.environment)
        if wait:
            self.wait_until_ready()

    def wait_until_ready(self) -> None:
        ready_line = re.compile("Klamm is ready.*\n")
        wait_until_ready(self.process, self.log_path, lambda: ready_line.search(self.log_since_start()), START_DEADLINE_S)

    def wait_for_line(self, text: str) -> None:
        wait_until_ready(self.process, self.log_path, lambda: text in self.log_since_start())

    def kill(self) -> None:
        """kill -9."""
        self.process.kill()
        self.process.wait()

    def restart(self) -> None:
        self.kill()
        self.start()

    def log(self) -> str:
        return self.log_path.read_text()

    def log_since_start(self) -> str:
        return self.log_path.read_bytes()[self.start_offset :].decode(errors="replace")


def start_together(brokers: Collection[BrokerProcess]) -> None:
    """The brokers of a cluster are ready only when a majority runs."""
    for broker in brokers:
        broker.start(wait=False)
    for broker in brokers:
        broker.wait_until_ready()


def check_logs(paths: Iterable[Path]) -> None:
    """Prints the end of each log, which pytest shows after a failure, and fails if a log mentions a panic."""
    logs = {path: path.read_text(errors="replace") for path in sorted(paths)}
    for path, log in logs.items():
        print(f"--- the end of {path}\n{log[-4000:]}")
    panics = [f"{path}: {log[log.index('panic') :][:500]}" for path, log in logs.items() if "panic" in log]
    assert not panics, "\n".join(panics)


class Broker(BrokerProcess):
    """Starts at once, and keeps its ports across restarts. `login` is USER:PASSWORD for `klamm`, `call` and `client`."""

    content_type = "application/json"

    def __init__(
        self, folder: Path, *configs: str, login: str | None = None, wait: bool = True, stack: ExitStack | None = None, binary: Path = KLAMM
    ) -> None:
        """Without a stack, the caller has to kill the broker."""
        super().__init__(stack or ExitStack(), folder / "log", binary=binary)
        self.login, self.address, self.http = login, claim_address(self.stack), claim_address(self.stack)
        self.url = f"http://{self.http}"
        defaults = {"listen": self.address, "http": self.http, "postgres": "", "sql.priority": "normal"}
        # A configuration may name the Kafka port: "listen=SASL_PLAINTEXT://{address}".
        self.configs = defaults | dict(config.replace("{address}", self.address).split("=", 1) for config in configs)
        folder.mkdir(parents=True, exist_ok=True)
        self.start(wait)

    def klamm(self, *arguments: str, lines: str = "") -> str:
        command = [str(self.binary), "-b", self.address, *(["--as", self.login] if self.login else []), *arguments]
        done = subprocess.run(command, cwd=self.folder, env=self.environment, input=lines, text=True, capture_output=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def request(self, method: str, path: str, body: object = None, login: str | None = None) -> tuple[int, Any]:
        """The status and the JSON of a response."""
        headers = {"Content-Type": self.content_type}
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
