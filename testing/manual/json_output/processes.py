"""Runs the binary as a command and as a broker, in one folder."""

import http.client
import json
import os
import re
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from klamm_harness import DEADLINE_S, S3_CREDENTIALS, BrokerProcess, wait_until_ready


@dataclass
class Klamm:
    binary: Path
    folder: Path
    address: str = ""

    def environment(self) -> dict[str, str]:
        """Nothing of the caller's: no contexts, credentials or settings."""
        return {"HOME": str(self.folder), "PATH": os.defpath} | S3_CREDENTIALS | ({"KLAMM_BOOTSTRAP": self.address} if self.address else {})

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
def broker(klamm: Klamm, *flags: str) -> Iterator[str]:
    """Runs a broker on loopback, and gives its HTTP address."""
    arguments = ["serve", "--listen=127.0.0.1:0", "--http=127.0.0.1:0", *flags]
    with ExitStack() as stack:
        process = BrokerProcess(stack, klamm.folder / "output", arguments=arguments, binary=klamm.binary, environment=klamm.environment())
        process.start()
        klamm.address = re.findall(r"ready on ([\d.:]+)", process.log_since_start())[0]
        try:
            yield re.findall(r'broker started.* http="?([\d.:]+)', process.log_since_start())[0]
        finally:
            klamm.address = ""


@contextmanager
def dev(klamm: Klamm, *flags: str) -> Iterator[dict[str, Any]]:
    """Runs `klamm dev` on free ports of the loopback, and gives its ready line."""
    output = klamm.folder / "dev.out"
    with replace(klamm, address="").background("dev", "dev", "--json", *flags) as process:
        wait_until_ready(process, output.with_suffix(".err"), lambda: "\n" in output.read_text())
        yield json.loads(output.read_text())
