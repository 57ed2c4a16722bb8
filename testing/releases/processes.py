"""Child processes, their ports, and waiting for conditions. What is started ends with the ExitStack that it was given."""

import os
import random
import socket
import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path

CACHE = Path(os.environ.get("KLAMM_CACHE") or Path.home() / ".cache/klamm")
BUILT = Path(os.environ.get("CARGO_TARGET_DIR") or Path(__file__).resolve().parents[2] / "target") / "debug"
KLAMM = Path(os.environ.get("KLAMM_BIN") or BUILT / "klamm")
PASSWORD = "klamm-test"
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("KLAMM_", "AWS_", "PG", "MINIO_"))}
DEADLINE_S = 90
# Below the ports that the system gives to clients, so none is taken while its broker restarts.
PORTS = range(14000, 15000)


def wait_for(what: str, condition: Callable[[], object], seconds: float = DEADLINE_S) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"not within {seconds:.0f} s: {what}")
        time.sleep(0.2)


def claim_port(stack: ExitStack, host: str = "127.0.0.1", ports: range = PORTS) -> int:
    """A free port, claimed as by free_port in testing/support. The port 1000 above is free too: d0f5763 with Raft takes it."""
    for port in random.sample(ports, len(ports)):
        claim = socket.socket(type=socket.SOCK_DGRAM)
        try:
            claim.bind((host, port))
            for each in (port, port + 1000):
                socket.create_server((host, each)).close()
        except OSError:
            claim.close()
        else:
            stack.enter_context(claim)
            return port
    raise OSError(f"no port of {ports} is free on {host}")


def claim_address(stack: ExitStack, address: str) -> None:
    """Claims one given port as `claim_port` does. Another test run may hold it for the length of a test."""
    host, port = address.split(":")
    claim = stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))

    def is_claimed() -> bool:
        try:
            claim.bind((host, int(port)))
        except OSError:
            return False
        return True

    wait_for(f"{address} is free", is_claimed, 5 * DEADLINE_S)


def spawn(stack: ExitStack, command: Sequence[str | Path], log: Path, **variables: str) -> subprocess.Popen[bytes]:
    """Starts a process in the directory of its log."""
    with log.open("ab") as file:
        process = subprocess.Popen(command, cwd=log.parent, env=ENVIRONMENT | variables, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
    stack.enter_context(process)
    stack.callback(process.kill)
    return process


def wait_until_ready(process: subprocess.Popen[bytes], log: Path, is_ready: Callable[[], object]) -> None:
    def check() -> object:
        if process.poll() is not None:
            raise RuntimeError(f"the process of {log.name} ended with status {process.returncode}:\n{log.read_text()[-4000:]}")
        return is_ready()

    wait_for(f"the process of {log.name} is ready", check)


def wait_for_line(process: subprocess.Popen[bytes], log: Path, text: str) -> None:
    wait_until_ready(process, log, lambda: text in log.read_text())


def run(*command: str | Path) -> str:
    done = subprocess.run(command, cwd="/", env=ENVIRONMENT, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=DEADLINE_S)
    if done.returncode:
        raise RuntimeError(f"{' '.join(map(str, command))} ended with status {done.returncode}:\n{done.stderr}")
    return done.stdout
