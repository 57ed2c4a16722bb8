"""Runs the tour of README.md with an installed klamm, and checks what it prints.

The commands are the README's. Only the environment differs: the broker gets a port of its own, so no other broker is reached.
"""

import contextlib
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from common import ROOT, Failure

# The first command that fails ends the tour. `wait` reports the status of the broker that was killed on purpose.
PRELUDE = """set -o pipefail
trap '[[ $BASH_COMMAND == wait* ]] || { echo "failed: $BASH_COMMAND"; exit 1; }' ERR
"""
# What the README's comments promise, in order.
PROMISES = {
    "the first three records": r"^1\n2\n3$",
    "100000 records after the crash": r"^ *100000$",  # wc pads its count on macOS
    "the committed offset 3": r"\bnumbers +0 +3 +100000\b",
}


def script(readme: Path = ROOT / "README.md") -> str:
    found = re.search(r"^## A tour.*?^```sh\n(.*?)^```", readme.read_text(encoding="utf-8"), re.MULTILINE | re.DOTALL)
    if not found:
        raise Failure(f'{readme} has no block of sh below a heading "A tour"')
    return f"{PRELUDE}{found[1]}wait $!\n"


@contextlib.contextmanager
def reserved_address() -> Iterator[str]:
    """An address on which a server can listen, and whose port the kernel gives to nobody else, even while that server restarts."""
    with socket.socket() as holder:
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{holder.getsockname()[1]}"
        if sys.platform != "linux":
            holder.close()  # only Linux lets the server bind beside it
        yield address


def run(programs: Path, readme: Path = ROOT / "README.md", timeout_s: float = 300) -> str:
    """`programs` is the directory with `klamm`. Returns all that the tour printed."""
    if not os.access(programs / "klamm", os.X_OK):
        raise Failure(f"{programs} has no executable klamm")
    with tempfile.TemporaryDirectory() as home, tempfile.TemporaryFile("w+") as log, reserved_address() as address:
        environment = {"PATH": f"{programs}:{os.environ['PATH']}", "HOME": home}
        environment |= {"KLAMM_LISTEN": address, "KLAMM_BOOTSTRAP": address, "KLAMM_HTTP": "127.0.0.1:0"}
        shell = subprocess.Popen(
            ["bash", "-c", script(readme)], cwd=home, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log, process_group=0
        )
        try:
            status = shell.wait(timeout_s)
            problem = f"ended with status {status}" if status else None
        except subprocess.TimeoutExpired:
            problem = f"did not end within {timeout_s} s"
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)
            shell.wait()
        log.seek(0)
        printed = log.read()
    if problem:
        raise Failure(f"the tour {problem}:\n{printed}")
    check(printed)
    return printed


def check(printed: str) -> None:
    rest = printed
    for promise, pattern in PROMISES.items():
        found = re.search(pattern, rest, re.MULTILINE)
        if not found:
            raise Failure(f"the tour did not show {promise}:\n{printed}")
        rest = rest[found.end() :]
