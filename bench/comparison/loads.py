"""The load processes. Each lives for the whole run, so that Java's client is warm too.

A job is one line of tab-separated KEY=VALUE; keys that begin with `config.` go to the client or the topic. The reply is one line
of JSON with numbers, or with `error`. librdkafka_load.py and JavaLoad.java are the other side."""

import json
import select
import subprocess
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path

from brokers.errors import BenchError
from brokers.processes import ENVIRONMENT, Command, last_lines

Reply = dict[str, float]
# Beyond the loads' own timeouts, whose errors say more.
TIMEOUT_S = 180


class Load:
    """Starts its process at the first job, and again after one that got no reply."""

    def __init__(self, command: Command, log: Path) -> None:
        self.command, self.log = command, log
        self.process: subprocess.Popen[bytes] | None = None
        self.pending = False

    def submit(self, job: Mapping[str, object], config: Iterable[tuple[str, str]] = ()) -> None:
        if self.pending:
            self.close()
        if self.process is None:
            with self.log.open("ab") as log:
                self.process = subprocess.Popen(self.command, env=ENVIRONMENT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log)
        fields = [*(f"{key}={value}" for key, value in job.items()), *(f"config.{key}={value}" for key, value in config)]
        assert self.process.stdin
        self.pending = True
        self.process.stdin.write("\t".join(fields).encode() + b"\n")
        self.process.stdin.flush()

    def done(self, timeout_s: float = 0) -> bool:
        assert self.process and self.process.stdout
        return bool(select.select([self.process.stdout], [], [], timeout_s)[0])

    def result(self, seconds: float = 0) -> Reply:
        """`seconds` is how long the job is meant to take."""
        assert self.process and self.process.stdout
        line = self.process.stdout.readline() if self.done(seconds + TIMEOUT_S) else b""
        if not line.startswith(b"{"):
            raise BenchError(f"the load {self.log.stem} ended or did not reply: {last_lines(self.log)}")
        self.pending = False
        reply = json.loads(line)
        if "error" in reply:
            raise BenchError(f"{self.log.stem}: {reply['error']}")
        return {key: float(value) for key, value in reply.items()}

    def call(self, job: Mapping[str, object], config: Iterable[tuple[str, str]] = ()) -> Reply:
        self.submit(job, config)
        return self.result()

    def close(self) -> None:
        if self.process:
            with suppress(BrokenPipeError), self.process:
                self.process.kill()
        self.process, self.pending = None, False
