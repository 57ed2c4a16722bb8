"""The load generators: one program for each client, all with the same interface.

The arguments are BOOTSTRAP CLIENT_ID TOPIC. Each line of standard input is a command, and gets a `Status` as one line of JSON:

  produce RECORDS_PER_S RECORD_BYTES BATCH_BYTES   adds a producer; a rate of 0 is unthrottled, and a batch size of 0 is the default
  transact PARTITIONS RECORD_BYTES                 adds a producer whose transactions have one record for each partition
  consume GROUP                                    adds a consumer
  stop                                             stops sending
  status                                           changes nothing

A program closes its consumers and exits at the end of its input. It exits with status 1 if a record fails."""

import fcntl
import hashlib
import json
import select
import subprocess
from dataclasses import dataclass
from pathlib import Path

from brokers import tools
from brokers.errors import BenchError
from brokers.processes import ENVIRONMENT, Command, last_lines, run
from brokers.subjects import KAFKA_VERSION, QUIET_JAVA

PACKAGE = Path(__file__).resolve().parent
CLIENTS = ("java", "librdkafka", "franz-go")
RESPONSE_S = 60


@dataclass(frozen=True)
class Status:
    """Totals since the start. A checksum is the sum of the values' CRC-32s."""

    # Producers that still send, or wait for acknowledgements.
    pending: int
    # The checksum of the acknowledged records, and their number for each latency.
    checksum: int
    latencies_ms: dict[str, int]
    # For each consumer: records, checksum and assigned partitions.
    consumers: list[list[int]]


def build(client: str) -> Command:
    """Compiles the client's program, once for each version of the sources, and returns its command."""
    if client == "librdkafka":
        return [tools.installed("python", "python/bin/python", update=False), "-I", PACKAGE / "librdkafka_load.py"]
    sources = [PACKAGE / "CostLoad.java"] if client == "java" else sorted((PACKAGE / "franz").iterdir())
    folder = tools.CACHE / "bench/object-cost" / hashlib.sha256(b"".join(map(Path.read_bytes, sources))).hexdigest()[:12]
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if client == "franz-go":
            if not (folder / "load").exists():
                run(["go", "build", "-C", PACKAGE / "franz", "-buildvcs=false", "-o", folder / "load"])
            return [folder / "load"]
        jars = tools.kafka_class_path(KAFKA_VERSION)
        if not (folder / "CostLoad.class").exists():
            run(["javac", "-proc:none", "-cp", jars, "-d", folder, *sources])
        # The optimizing compiler would compete with the brokers for most of a short run.
        return ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", QUIET_JAVA, "-cp", f"{folder}:{jars}", "CostLoad"]


class Load:
    def __init__(self, command: Command, log: Path) -> None:
        self.log = log
        with log.open("w") as errors:
            pipe = subprocess.PIPE
            self.process = subprocess.Popen(command, env=ENVIRONMENT, stdin=pipe, stdout=pipe, stderr=errors, text=True)

    def call(self, *words: object) -> Status:
        assert self.process.stdout
        if self.process.poll() is None:
            print(*words, file=self.process.stdin, flush=True)
            if select.select([self.process.stdout], [], [], RESPONSE_S)[0] and (line := self.process.stdout.readline()):
                return Status(**json.loads(line))
        raise BenchError(f"{self.log.stem} does not respond: {last_lines(self.log)}")

    def close(self) -> None:
        try:
            self.process.communicate(timeout=RESPONSE_S)
        except subprocess.TimeoutExpired:
            raise BenchError(f"{self.log.stem} did not close its consumers: {last_lines(self.log)}") from None

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
