"""Child processes, and where their programs are. What is started ends with the ExitStack that it was given."""

import os
import subprocess
import tempfile
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path

from .waiting import DEADLINE_S, wait_for

CACHE = Path(os.environ.get("KLAMM_CACHE") or Path.home() / ".cache/klamm").absolute()
BUILT = Path(os.environ.get("CARGO_TARGET_DIR") or Path(__file__).resolve().parents[3] / "target") / "debug"
KLAMM = Path(os.environ.get("KLAMM_BIN") or BUILT / "klamm")
PASSWORD = "klamm-test"
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("KLAMM_", "AWS_", "PG", "MINIO_"))}
TEMPORARY_PREFIX = "klamm-harness-"
Process = subprocess.Popen[bytes]


def temporary(stack: ExitStack) -> Path:
    return Path(stack.enter_context(tempfile.TemporaryDirectory(prefix=TEMPORARY_PREFIX)))


def spawn(stack: ExitStack, command: Sequence[str | Path], log: Path, base: dict[str, str] = ENVIRONMENT, /, **variables: str) -> Process:
    """Starts a process in the directory of its log. Its environment is `base` with the variables."""
    with log.open("ab") as file:
        process = subprocess.Popen(command, cwd=log.parent, env=base | variables, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
    stack.enter_context(process)
    stack.callback(process.kill)
    return process


def wait_until_ready(process: Process, log: Path, is_ready: Callable[[], object], seconds: float = DEADLINE_S) -> None:
    """Fails at once, with the end of the log, if the process exits."""

    def check() -> object:
        if process.poll() is not None:
            raise AssertionError(f"the process of {log} ended with status {process.returncode}:\n{log.read_text()[-4000:]}")
        return is_ready()

    wait_for(f"the process of {log} is ready", check, seconds)


def wait_for_line(process: Process, log: Path, text: str, seconds: float = DEADLINE_S) -> None:
    wait_until_ready(process, log, lambda: text in log.read_text(), seconds)


def run(*command: str | Path) -> str:
    done = subprocess.run(command, cwd="/", env=ENVIRONMENT, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=DEADLINE_S)
    if done.returncode:
        raise RuntimeError(f"{' '.join(map(str, command))} ended with status {done.returncode}:\n{done.stderr}")
    return done.stdout
