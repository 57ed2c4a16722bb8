"""Starts programs so that none outlives the test run, even if that is killed."""

import contextlib
import os
import signal
import socket
import subprocess
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
SYSTEM_PATH = "/usr/bin:/bin"

Process = subprocess.Popen[bytes]

# The parent-death signal comes when the *thread* that forked ends, so one lasting thread starts all programs.
_parent = ThreadPoolExecutor(1, "spawn")


def tool(name: str) -> Path:
    """A program of Kubernetes, etcd or Helm."""
    return Path(os.environ["STANDIN_TOOLS"]) / name


def program(variable: str) -> Path:
    """A program of this repository, named by a variable."""
    path = Path(os.environ[variable])
    if not os.access(path, os.X_OK):
        raise FileNotFoundError(f"{path} is no program: build it, or set {variable}")
    return path


def spawn(command: Sequence[str | Path], log: Path, env: Mapping[str, str], cwd: Path) -> Process:
    """Starts a program in a process group of its own, and appends its output to `log`."""

    def start() -> Process:
        with log.open("ab") as output:
            line = ["/usr/bin/setpriv", "--pdeathsig", "KILL", "--", *map(str, command)]
            return subprocess.Popen(line, env=env, cwd=cwd, stdin=subprocess.DEVNULL, stdout=output, stderr=output, process_group=0)

    return _parent.submit(start).result()


def kill(process: Process) -> None:
    """Kills a program that `spawn` started, and its children."""
    if process.returncode is None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def run(
    command: Sequence[str | Path], env: Mapping[str, str], cwd: Path, stdin: str | None = None, check: bool = True
) -> subprocess.CompletedProcess[str]:
    """Runs a command to its end. With `check`, a failure shows its output."""
    line = ["/usr/bin/setpriv", "--pdeathsig", "KILL", "--", *map(str, command)]
    done = subprocess.run(line, env=env, cwd=cwd, input=stdin or "", capture_output=True, text=True, timeout=600)
    if check and done.returncode:
        raise AssertionError(f"{' '.join(line[4:])} ended with status {done.returncode}:\n{done.stdout}{done.stderr}")
    return done


def free_port(ip: str) -> int:
    with socket.socket() as probe:
        probe.bind((ip, 0))
        return int(probe.getsockname()[1])


def tail(log: Path, lines: int = 30) -> str:
    return "\n".join(line[:400] for line in log.read_text(errors="replace").splitlines()[-lines:])
