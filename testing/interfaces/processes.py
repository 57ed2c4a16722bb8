"""A klamm of any release as a command and as a broker, and the object store that it uses."""

import http.client
import json
import os
import random
import re
import socket
import subprocess
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from snapshot import Snapshot

CACHE = Path(os.environ.get("KLAMM_CACHE") or Path.home() / ".cache/klamm").resolve()
DEADLINE_S = 120
S3_KEY = "klamm-test"


@dataclass
class Klamm:
    binary: Path
    folder: Path
    commands: Snapshot = field(default_factory=Snapshot)
    address: str = ""

    def has(self, command: str) -> bool:
        return f"klamm {command}" in self.commands.inputs

    def environment(self) -> dict[str, str]:
        """Nothing of the caller's: no contexts, credentials or settings."""
        s3 = {"AWS_ACCESS_KEY_ID": S3_KEY, "AWS_SECRET_ACCESS_KEY": S3_KEY, "AWS_REGION": "us-east-1"}
        return {"HOME": str(self.folder), "PATH": os.defpath} | s3 | ({"KLAMM_BOOTSTRAP": self.address} if self.address else {})

    def run(self, *arguments: str, records: bytes = b"", status: int = 0) -> str:
        command = [str(self.binary), *arguments]
        done = subprocess.run(command, input=records, capture_output=True, cwd=self.folder, env=self.environment(), timeout=DEADLINE_S)
        if done.returncode != status:
            raise RuntimeError(f"klamm {' '.join(arguments)} ended with status {done.returncode}: {done.stderr.decode()}")
        return done.stdout.decode()

    @contextmanager
    def background(self, name: str, *arguments: str) -> Iterator[subprocess.Popen[bytes]]:
        """Runs a command until the block ends. It prints to the files `name`.out and `name`.err."""
        with (self.folder / f"{name}.out").open("w") as out, (self.folder / f"{name}.err").open("w") as err:
            command = [str(self.binary), *arguments]
            with subprocess.Popen(command, stdout=out, stderr=err, cwd=self.folder, env=self.environment()) as process:
                try:
                    yield process
                finally:
                    process.kill()


def wait_until(condition: Callable[[], object], what: str) -> None:
    deadline, pause_s = time.monotonic() + DEADLINE_S, 0.02
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {DEADLINE_S} s for {what}")
        time.sleep(pause_s)
        pause_s = min(pause_s * 1.5, 0.5)


def get(address: str, path: str) -> str:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{address}{path}", timeout=DEADLINE_S) as response:
        return str(response.read().decode())


def request(url: str, route: str, body: object) -> tuple[int, Any]:
    """Sends a request such as `POST /reset` with a JSON body or None, and returns the status and the JSON of the response."""
    method, path = route.split()
    with closing(http.client.HTTPConnection(url.removeprefix("http://"), timeout=DEADLINE_S)) as connection:
        connection.request(method, path, None if body is None else json.dumps(body), {"Content-Type": "application/json"})
        response = connection.getresponse()
        return response.status, json.load(response)


@contextmanager
def free_port() -> Iterator[int]:
    """As in testing/support: the system assigns no port of this range, and its UDP twin keeps other tests off."""
    for port in random.sample(range(12000, 13000), 1000):
        with socket.socket(type=socket.SOCK_DGRAM) as claim:
            try:
                claim.bind(("127.0.0.1", port))
                socket.create_server(("127.0.0.1", port)).close()
            except OSError:
                continue
            yield port
            return
    raise OSError("no port is free")


@contextmanager
def minio(folder: Path) -> Iterator[str]:
    """Runs an S3 server on loopback, and gives the URL of a store in it."""
    (folder / "s3/klamm").mkdir(parents=True)
    settings = {"MINIO_ROOT_USER": S3_KEY, "MINIO_ROOT_PASSWORD": S3_KEY, "MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
    environment = settings | {"HOME": str(folder), "PATH": os.defpath}
    with free_port() as port:
        address = f"127.0.0.1:{port}"
        with subprocess.Popen([CACHE / "minio/minio", "server", "--quiet", "--address", address, folder / "s3"], env=environment) as server:

            def is_ready() -> bool:
                try:
                    get(address, "/minio/health/cluster")
                except OSError:
                    return False
                return True

            try:
                wait_until(is_ready, "MinIO")
                yield f"s3://klamm/cluster?endpoint=http://{address}"
            finally:
                server.kill()


@contextmanager
def broker(klamm: Klamm, *flags: str) -> Iterator[str]:
    """Runs a broker on loopback, and gives its HTTP address, if it has one."""
    output = klamm.folder / "output"
    command = [str(klamm.binary), "serve", "--listen=127.0.0.1:0", *flags, *(["--http=127.0.0.1:0"] if klamm.has("serve --http") else [])]
    with output.open("w") as log, subprocess.Popen(command, stdout=log, stderr=log, cwd=klamm.folder, env=klamm.environment()) as process:
        try:
            wait_until(lambda: process.poll() is not None or re.search("ready on .*\n", output.read_text()), f"the broker; see {output}")
            if process.poll() is not None:
                raise RuntimeError(f"the broker did not start: {output.read_text()}")
            klamm.address = re.findall(r"ready on ([\d.:]+)", output.read_text())[0]
            yield "".join(re.findall(r'broker started.* http="?([\d.:]+)', output.read_text()))
        finally:
            klamm.address = ""
            process.kill()


@contextmanager
def dev(klamm: Klamm, *flags: str) -> Iterator[dict[str, Any]]:
    """Runs `klamm dev` on free ports of the loopback, and gives its ready line."""
    output = klamm.folder / "dev.out"
    with replace(klamm, address="").background("dev", "dev", "--json", *flags) as process:
        wait_until(lambda: process.poll() is not None or "\n" in output.read_text(), "klamm dev")
        if process.poll() is not None:
            raise RuntimeError(f"klamm dev did not start: {output.with_suffix('.err').read_text()}")
        yield json.loads(output.read_text())
