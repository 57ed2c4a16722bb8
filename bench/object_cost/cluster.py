"""Three brokers in three zones, their store and their clients."""

import json
import shutil
import tempfile
import time
from argparse import Namespace
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from brokers import usage
from brokers.errors import BenchError
from brokers.processes import ENVIRONMENT, Command, Server, run
from brokers.subjects import BUCKET, s3_environment
from brokers.waiting import poll

from . import network
from .loads import Load, Status
from .network import Zone
from .s3 import Store

TOPIC = "cost"
POLL_S = 0.2


@dataclass(frozen=True)
class Sample:
    """Totals at one moment, or their difference between two."""

    seconds: float
    cpu_s: float
    client_cpu_s: float
    cross_zone_bytes: int
    # For each broker.
    requests: list[Counter[str]]
    latencies_ms: Counter[str]
    consumed: int

    def __sub__(self, earlier: Sample) -> Sample:
        return Sample(
            self.seconds - earlier.seconds,
            self.cpu_s - earlier.cpu_s,
            self.client_cpu_s - earlier.client_cpu_s,
            self.cross_zone_bytes - earlier.cross_zone_bytes,
            [now - before for now, before in zip(self.requests, earlier.requests, strict=True)],
            self.latencies_ms - earlier.latencies_ms,
            self.consumed - earlier.consumed,
        )

    def total(self, *kinds: str) -> int:
        return sum(broker[kind] for broker in self.requests for kind in kinds)


class Cluster:
    """All processes and files last as long as `stack`."""

    def __init__(self, options: Namespace, stack: ExitStack, namespaces: bool) -> None:
        self.options, self.stack = options, stack
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="klamm-object-cost-", dir="/dev/shm")))
        self.zones = network.create_namespaces(stack) if namespaces else [Zone(name) for name in network.ZONES]
        # Without TLS, a broker signs each byte that it sends to another host. That would take most of its CPU time.
        self.certificate = self.folder / "store.pem" if namespaces else None
        host = network.STORE_HOST if namespaces else network.LOOPBACK
        self.store = Store(host, options.store_gigabytes * 1e9, options.jitter, self.certificate)
        stack.callback(self.store.stop)
        self.brokers: list[Server] = []
        self.addresses: dict[Zone, str] = {}
        self.loads: list[Load] = []

    def journal_settings(self) -> list[str]:
        if not (url := self.options.journal):
            return []
        option = "schema" if url.startswith("postgres") else "prefix"
        return [f"store.journal={url}{'&' if '?' in url else '?'}{option}=cost_{time.time_ns()}"]

    def start(self) -> None:
        common = ["group.initial.rebalance.delay.ms=0", *self.journal_settings(), *self.options.set]
        for number, zone in enumerate(self.zones, 1):
            settings = [f"node.id={number}", f"broker.rack={zone.name}", *common]
            words = ["serve", "--listen", f"{zone.host}:0", "--insecure", "--http", "", "--data", str(self.folder / zone.name)]
            words += ["--store", f"s3://{BUCKET}/cluster?endpoint={self.store.endpoint}", *(f"--set={each}" for each in settings)]
            environment = s3_environment(self.store.endpoint) | {"AWS_ACCESS_KEY_ID": zone.name}
            environment |= {"AWS_CA_BUNDLE": str(self.certificate)} if self.certificate else {}
            self.brokers.append(Server(zone.command(self.options.binary, *words), self.folder / f"broker-{zone.name}.log", environment))
            self.stack.callback(self.brokers[-1].kill)
        self.wait_for("the brokers to start", self.read_addresses)
        self.admin("topic", "create", TOPIC, "-p", str(self.options.partitions))
        owners = min(self.options.owners, self.options.partitions)
        self.wait_for(f"{owners} of the brokers to lead the partitions (see --owners)", lambda: len(self.leaders()) == owners)

    def read_addresses(self) -> bool:
        for zone, broker in zip(self.zones, self.brokers, strict=True):
            if address := broker.ready_address():
                self.addresses[zone] = address
        return len(self.addresses) == len(self.zones)

    def admin(self, *words: str) -> str:
        zone = self.zones[0]
        return run(zone.command(self.options.binary, "-b", self.addresses[zone], *words), ENVIRONMENT | {"HOME": str(self.folder)})

    def leaders(self) -> set[int]:
        [topic] = json.loads(self.admin("topic", "describe", TOPIC, "-o", "json"))
        return {partition["leader"] for partition in topic["partitions"]} - {-1, None}

    def add_load(self, program: Command, zone: Zone, client_id: str = "bench") -> Load:
        load = Load(zone.command(*program, self.addresses[zone], client_id, TOPIC), self.folder / f"load-{zone.name}.log")
        self.stack.callback(load.kill)
        self.loads.append(load)
        return load

    def save_logs(self, folder: Path) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        for log in self.folder.glob("*.log"):
            shutil.copy(log, folder)

    def check(self) -> None:
        for broker in self.brokers:
            broker.check()
        if self.store.bucket.overflowed:
            raise BenchError("the store is full; raise --store-gigabytes")

    def sleep(self, seconds: float, until: Callable[[], bool] = lambda: False) -> bool:
        """Watches the brokers and the store meanwhile. Returns whether `until` ended the sleep."""

        def has_ended() -> bool:
            self.check()
            return until()

        return poll(has_ended, seconds, POLL_S)

    def wait_for(self, subject: str, condition: Callable[[], bool]) -> None:
        if not self.sleep(self.options.timeout, condition):
            raise BenchError(f"waited {self.options.timeout:g} s for {subject}")

    def call(self, command: str = "status") -> list[Status]:
        return [load.call(command) for load in self.loads]

    def wait_for_assignments(self, groups: int) -> None:
        def assigned() -> bool:
            counts = [partitions for status in self.call() for _, _, partitions in status.consumers]
            return all(counts) and sum(counts) == groups * int(self.options.partitions)

        self.wait_for("the consumers' assignments", assigned)

    def sample(self) -> Sample:
        statuses, requests = self.call(), self.store.usage()
        return Sample(
            time.monotonic(),
            sum(usage.cpu_s(broker.process.pid) for broker in self.brokers),
            sum(usage.cpu_s(load.process.pid) for load in self.loads),
            sum(zone.sent_bytes() for zone in self.zones),
            [requests[zone.name] for zone in self.zones],
            sum((Counter(status.latencies_ms) for status in statuses), Counter()),
            sum(records for status in statuses for records, _, _ in status.consumers),
        )

    def verify(self) -> int:
        """Stops the producers, checks that each group has read exactly the acknowledged records, and returns their number."""

        def consumed() -> list[tuple[int, int]]:
            groups = zip(*(status.consumers for status in self.call()), strict=True)
            return [(sum(member[0] for member in group), sum(member[1] for member in group)) for group in groups]

        self.wait_for("the last acknowledgements", lambda: not any(status.pending for status in self.call("stop")))
        records, checksum = self.sample().latencies_ms.total(), sum(status.checksum for status in self.call())
        self.sleep(self.options.timeout, lambda: all(count >= records for count, _ in consumed()))
        if set(found := consumed()) != {(records, checksum)}:
            raise BenchError(f"records and checksum: {records, checksum} were acknowledged, but the groups consumed {found}")
        return records
