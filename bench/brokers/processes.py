"""Child processes on loopback: their environment, logs and end."""

import os
import re
import subprocess
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

from klamm_harness import spawn

from .errors import BenchError
from .waiting import START_S, poll

Command = Sequence[str | Path]
# Names the file that an instrumented broker writes when it exits.
PROFILE_VARIABLE = "LLVM_PROFILE_FILE"
# The user's settings for brokers and object stores must not reach the ones under test.
ENVIRONMENT = {name: os.environ[name] for name in ("PATH", "JAVA_HOME", "LD_LIBRARY_PATH", PROFILE_VARIABLE) if name in os.environ}
READY_LINE = re.compile(rb"Klamm is ready on ([\d.:]+)")


def last_lines(log: Path) -> str:
    return " / ".join(log.read_text(errors="replace").strip().splitlines()[-3:])[-600:] or "its log is empty"


def run(command: Command, environment: Mapping[str, str] | None = None) -> str:
    """Runs a tool to its end, and returns its output."""
    done = subprocess.run(command, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    if done.returncode:
        raise BenchError(f"{Path(command[0]).name} ended with status {done.returncode}: {(done.stdout + done.stderr).strip()[-1000:]}")
    return done.stdout.strip()


class Server:
    """A process that runs in the folder of its log, and can be started again."""

    def __init__(self, command: Command, log: Path, environment: Mapping[str, str] | None = None) -> None:
        self.command, self.log, self.environment = command, log, ENVIRONMENT | dict(environment or {})
        self.stack = ExitStack()
        self.start()

    def start(self) -> None:
        self.log_offset = self.log.stat().st_size if self.log.exists() else 0
        self.process = spawn(self.stack, self.command, self.log, self.environment)

    def check(self) -> None:
        if (status := self.process.poll()) is not None:
            raise BenchError(f"{self.log.stem} ended with status {status}: {last_lines(self.log)}")

    def ready_address(self) -> str | None:
        """The address in Klamm's ready line, if it has printed one since its last start. Raises if the process has ended."""
        self.check()
        ready = READY_LINE.search(self.log.read_bytes(), self.log_offset)
        return ready[1].decode() if ready else None

    def wait_for_response(self, request: Callable[[], object]) -> None:
        """Repeats a request until it raises no OSError. A server that refuses its configuration is reported at once, with its log."""

        def responds() -> bool:
            self.check()
            with suppress(OSError):
                request()
                return True
            return False

        if not poll(responds, START_S):
            raise BenchError(f"{self.log.stem} did not respond within {START_S} s: {last_lines(self.log)}")

    def kill(self) -> None:
        """There is no orderly shutdown: the data is discarded, and the last broker of a quorum would wait for the others.

        Only an instrumented broker gets one, because it has a profile to write."""
        if PROFILE_VARIABLE in self.environment:
            self.process.terminate()
            self.process.wait(START_S)
        self.stack.close()
