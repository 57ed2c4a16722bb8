"""Sends one broker all inputs that strain its memory budget at once, beside another team's ordinary client. Then kills and restarts it.

The soak passes if peak resident memory stays within 1.1 x the budget before and after the restart, each input ran, and the ordinary
client gets back every acknowledged record without a long pause. Otherwise the exit status is 1, and the broker's log stays."""

import argparse
import base64
import json
import os
import re
import resource
import shutil
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from threading import Event, Thread

from confluent_kafka import Consumer, KafkaError, Message, Producer
from inputs import INPUTS, MEMBER, TIMEOUT_S
from klamm_harness import KLAMM, Broker

ADMIN, ORDINARY, MONITOR = "admin:admin-pw", "bob:bob-pw", "monitor:monitor-pw"
PAUSE_S_MAX = 30


class OrdinaryClient:
    """Produces numbered records of 1 kB, up to 50 a second, and consumes them in a group. A pause is a time without a new record."""

    def __init__(self, broker: Broker) -> None:
        self.acknowledged: set[bytes] = set()
        self.received: set[bytes] = set()
        self.errors: list[str] = []
        self.producing, self.progress_at = True, time.monotonic()
        user, password = ORDINARY.split(":")
        self.config = broker.client(**{"sasl.username": user, "sasl.password": password, "log_level": 0, "reconnect.backoff.max.ms": 1000})

    def delivered(self, error: KafkaError | None, message: Message) -> None:
        if error:
            self.errors.append(error.name())
        else:
            self.acknowledged.add(message.key())

    def run(self, stop: Event) -> None:
        producer = Producer(self.config | {"enable.idempotence": True})
        consumer = Consumer(self.config | {"group.id": "billing.readers", "auto.offset.reset": "earliest"})
        consumer.subscribe(["billing.payments"])
        sent = 0
        while not stop.wait(0.02):
            if self.producing:
                producer.produce("billing.payments", bytes(1000), str(sent := sent + 1), on_delivery=self.delivered)
            producer.poll(0)
            if keys := {message.key() for message in consumer.consume(1000, 0) if not message.error()} - self.received:
                self.received |= keys
                self.progress_at = time.monotonic()


class Life:
    """The measurements of one broker process. Memory is in MiB."""

    def __init__(self, broker: Broker, client: OrdinaryClient, budget_mib: int) -> None:
        self.broker, self.process, self.client, self.budget_mib = broker, broker.process, client, budget_mib
        self.peak_mib, self.pause_s, self.scraped_at, self.peak_age_s = 0, 0.0, time.monotonic(), 0.0
        self.components: dict[str, int] = {}
        self.peak_components: dict[str, int] = {}
        self.peak_status = {"VmRSS": 0}
        Thread(target=self.scrape, daemon=True).start()

    def scrape(self) -> None:
        """The monitor may describe no topic, so a scrape stays small however many partitions exist."""
        headers = {"Authorization": "Basic " + base64.b64encode(MONITOR.encode()).decode()}
        connection = HTTPConnection(self.broker.http)  # Kept open, because the broker verifies the password for each new one.
        while self.process.returncode is None:
            try:
                connection.request("GET", "/metrics", headers=headers)
                text = connection.getresponse().read().decode()
                if series := re.findall(r'^klamm_memory_used_bytes\{component="(\w+)"\} (\d+)', text, re.MULTILINE):
                    self.components, self.scraped_at = {name: int(used) >> 20 for name, used in series}, time.monotonic()
            except (OSError, HTTPException):
                connection.close()
            time.sleep(0.5)

    def watch(self, what: str, done: Callable[[], object], seconds_min: float = 0, serving: bool = True) -> None:
        """Samples until `done` holds. A broker far beyond its budget ends the soak, to protect the machine."""
        started = time.monotonic()
        while time.monotonic() < started + seconds_min or not done():
            time.sleep(0.1)
            assert self.process.poll() is None, f"the broker exited with status {self.process.returncode}"
            lines = re.findall(r"(VmHWM|VmRSS|RssAnon|RssFile):\s+(\d+)", Path(f"/proc/{self.process.pid}/status").read_text())
            status, now = {name: int(kib) >> 10 for name, kib in lines}, time.monotonic()
            self.peak_mib = max(self.peak_mib, status.pop("VmHWM"))
            if status["VmRSS"] >= self.peak_status["VmRSS"]:
                self.peak_status, self.peak_components, self.peak_age_s = status, self.components, now - self.scraped_at
            if serving:
                self.pause_s = max(self.pause_s, now - self.client.progress_at)
            assert self.peak_mib < 4 * self.budget_mib, "stopped at four times the budget"
            assert now < started + seconds_min + 2 * TIMEOUT_S, f"timed out waiting for {what}"
        print(f"{what}: {time.monotonic() - started:.0f} s, VmHWM {self.peak_mib} MiB", flush=True)

    def report(self, name: str) -> list[str]:
        """Prints the figures, and returns the failures."""
        limit_mib = 1.1 * self.budget_mib
        print(f"{name}: VmHWM {self.peak_mib} MiB (limit {limit_mib:.0f}), longest pause {self.pause_s:.1f} s (limit {PAUSE_S_MAX})")
        print(f"  highest sample, MiB: {listed(self.peak_status)}")
        print(f"  components {self.peak_age_s:.1f} s before it, MiB: {listed(self.peak_components)}")
        checks = {"memory is over the limit": self.peak_mib > limit_mib, "the ordinary client paused too long": self.pause_s > PAUSE_S_MAX}
        return [f"{name}: {failure}" for failure, failed in checks.items() if failed]


def listed(figures: dict[str, int]) -> str:
    return ", ".join(f"{name} {figure}" for name, figure in figures.items()) or "none"


def soak(options: argparse.Namespace, folder: Path, lives: list[Life], failures: list[str], cleanup: ExitStack) -> None:
    pool, stop_inputs, stop_client = cleanup.enter_context(ThreadPoolExecutor(len(INPUTS) + 2)), Event(), Event()
    logins = ["listen=SASL_PLAINTEXT://{address}", f"sasl.first.user={ADMIN}", f"sasl.initial.users={MEMBER},{ORDINARY},{MONITOR}"]
    configs = [*logins, "audit.topic=_audit", f"klamm.memory.bytes={options.budget_mib}MiB", *options.set]
    broker = Broker(folder, *configs, login=ADMIN, binary=options.binary)
    for callback in (broker.kill, stop_inputs.set, stop_client.set):
        cleanup.callback(callback)
    broker.klamm("team", "create", "shop", "--member", "alice")
    broker.klamm("team", "create", "billing", "--member", "bob")
    broker.klamm("acl", "allow", "monitor", "describe", "cluster")
    broker.klamm("topic", "create", "billing.payments")
    client = OrdinaryClient(broker)
    client_run = pool.submit(client.run, stop_client)
    lives.append(life := Life(broker, client, options.budget_mib))
    life.watch("the ordinary client's first record", lambda: client.received, serving=False)

    steps = {name: start(broker, stop_inputs) for name, (start, _) in INPUTS.items() if name not in options.without}
    preparation = pool.submit(lambda: [next(each) for each in steps.values()])
    life.watch("preparation", preparation.done)
    preparation.result()
    runs = {name: pool.submit(next, each) for name, each in steps.items()}
    life.watch("inputs", lambda: all(run.done() for name, run in runs.items() if name != "consumers"), options.seconds)
    stop_inputs.set()
    for name, run in runs.items():
        print(f"  {name}: {repr(run.exception()) if run.exception() else listed(run.result())}", flush=True)
        if run.exception() or not any(run.result()[outcome] for outcome in INPUTS[name][1]):
            failures.append(f"the input {name} did not run")

    life.watch("the last sample", lambda: True, 0.1)
    broker.kill()
    broker.start(wait=False)
    lives.append(life := Life(broker, client, options.budget_mib))
    ready = pool.submit(broker.wait_until_ready)
    life.watch("restart", ready.done, serving=False)
    ready.result()
    client.progress_at, received_before = time.monotonic(), len(client.received)
    life.watch("serving again", lambda: len(client.received) > received_before or life.pause_s > PAUSE_S_MAX, options.seconds)
    client.producing = False
    life.watch("the last records", lambda: client.acknowledged <= client.received or life.pause_s > PAUSE_S_MAX, 2)
    stop_client.set()
    client_run.result()
    # The group read most records before the kill, so only a second read shows that they survived it.
    lines = broker.klamm("consume", "billing.payments", "-e", "--json").splitlines()
    stored = {json.loads(line)["key"].encode() for line in lines}
    life.watch("the second read", lambda: True, 0.1, serving=False)
    missing = client.acknowledged - (client.received & stored)
    print(f"ordinary client: {len(client.acknowledged)} acknowledged, {len(missing)} of them missing, {len(client.errors)} failed")
    if missing or client.errors:
        failures.append(f"the ordinary client misses records, or got errors: {sorted(set(client.errors))}")


def main() -> int:
    parser = argparse.ArgumentParser("testing/memory/run", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.epilog = "inputs:\n" + "\n".join(f"  {name:12}{start.__doc__}" for name, (start, _) in INPUTS.items())
    parser.add_argument("--binary", default=KLAMM, help="a broker with the feature iceberg (default: KLAMM_BIN, or that of ./test)")
    parser.add_argument("--budget-mib", type=int, default=1024, help="klamm.memory.bytes (default: 1024)")
    parser.add_argument("--without", nargs="+", action="extend", default=[], choices=INPUTS, metavar="INPUT", help="inputs to leave out")
    parser.add_argument("--seconds", type=float, default=60, help="the least time under load, and after the restart (default: 60)")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a further configuration of the broker")
    options = parser.parse_args()
    options.binary = Path(options.binary).absolute()
    if not os.access(options.binary, os.X_OK):
        parser.error(f"{options.binary} is no executable: name one with --binary")
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    folder = Path(tempfile.mkdtemp(prefix="klamm-memory-"))
    lives: list[Life] = []
    failures: list[str] = []
    try:
        with ExitStack() as cleanup:
            cleanup.callback(shutil.rmtree, folder / "klamm-data", ignore_errors=True)
            soak(options, folder, lives, failures, cleanup)
    except (AssertionError, OSError) as error:
        failures.append(f"the soak ended early: {error}")
    for name, life in zip(("first life", "second life"), lives, strict=False):
        failures += life.report(name)
    if failures:
        print(*(f"FAILED: {failure}" for failure in failures), f"the broker's log is in {folder}", sep="\n")
        return 1
    shutil.rmtree(folder)
    print("passed")
    return 0


if __name__ == "__main__":
    sys.exit(main())
