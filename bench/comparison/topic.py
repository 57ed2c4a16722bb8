"""A topic for one round: what is produced to it, and the check that the same is read back."""

import time
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

from brokers.cluster import Cluster
from brokers.errors import BenchError
from brokers.waiting import wait_for

from .loads import TIMEOUT_S, Load, Reply
from .payloads import values_file
from .rows import Client, Metric, Workload


@dataclass(frozen=True)
class Loads:
    """`admin` is a second librdkafka process, which can work while a client does. `steady` has the loads of steady.py.

    `folder` has the files of values."""

    clients: dict[Client, Load]
    admin: Load
    steady: dict[Client, Load]
    folder: Path


class Topic:
    def __init__(self, cluster: Cluster, loads: Loads, workload: Workload) -> None:
        self.loads, self.workload, self.client = loads, workload, loads.clients[workload.client]
        self.cluster = cluster
        self.values = values_file(loads.folder, workload.record_bytes, workload.json_values)
        self.job = {
            "bootstrap": cluster.bootstrap,
            "topic": f"bench-{uuid.uuid4().hex[:8]}",
            "partitions": workload.partitions,
            "replicas": workload.brokers,
        }
        self.acknowledged: Reply = {}

    def with_workload(self, workload: Workload) -> Topic:
        """The same topic under another load, with nothing acknowledged yet."""
        other = Topic(self.cluster, self.loads, workload)
        other.job = self.job
        return other

    def describe(self) -> Reply:
        return self.loads.admin.call({"operation": "describe", **self.job})

    def start_producing(self) -> None:
        workload = self.workload
        records = workload.records_per_s * workload.seconds or workload.megabytes * 1e6 / workload.record_bytes
        job = {
            "operation": "produce",
            "values": self.values,
            "record_bytes": workload.record_bytes,
            "records": max(1, round(records)) if records else 0,
            "seconds": workload.seconds,
            "rate": workload.records_per_s,
            "round_robin": workload.partitions if workload.round_robin else 0,
        }
        self.client.submit(job | self.job, workload.producer)

    def wait_for_timed_records(self, before: float = 0) -> None:
        """Returns once the load is past its untimed record for each partition, or has ended. The topic had `before` records."""

        def has_begun() -> bool:
            return self.client.done(0.1) or self.describe()["records"] > before + self.workload.partitions

        wait_for("the load's first timed record", has_begun, TIMEOUT_S, interval_s=0)

    def finish_producing(self) -> Reply:
        self.acknowledged = self.client.result(self.workload.seconds)
        return self.acknowledged

    def produce(self) -> Reply:
        self.start_producing()
        return self.finish_producing()

    def read(self, verify: bool = False, load: Load | None = None) -> Reply:
        """One pass over all acknowledged records."""
        job = {"operation": "read", "records": int(self.acknowledged["records"]), "verify": int(verify), **self.job}
        return self.check_read((load or self.client).call(job, self.workload.consumer), verify)

    def check_read(self, found: Reply, verify: bool) -> Reply:
        for key in ("records", "bytes", *(["checksum"] if verify else [])):
            if found[key] != self.acknowledged[key]:
                raise BenchError(f"{key}: {self.acknowledged[key]:.0f} acknowledged, but {found[key]:.0f} read back")
        return found

    def verify(self) -> None:
        """Records, bytes and the sum of the values' CRCs are as acknowledged, and the topic has no further records."""
        self.read(verify=True)
        self.verify_end_offsets()

    def verify_end_offsets(self) -> None:
        if (stored := self.describe()["records"]) != self.acknowledged["records"]:
            raise BenchError(f"{self.acknowledged['records']:.0f} records acknowledged, but the end offsets add up to {stored:.0f}")


@contextmanager
def new_topic(cluster: Cluster, loads: Loads, workload: Workload) -> Iterator[Topic]:
    topic = Topic(cluster, loads, workload)
    config = cluster.subject.topic_config | dict(workload.topic) | ({"min.insync.replicas": "2"} if workload.brokers > 1 else {})
    cluster.check()
    loads.admin.call({"operation": "create", **topic.job}, config.items())
    try:
        yield topic
    except (BenchError, OSError):
        with suppress(BenchError):  # the round's own error is the one to report
            cluster.check()
            loads.admin.call({"operation": "delete", **topic.job})
        raise
    loads.admin.call({"operation": "delete", **topic.job})
    cluster.deleted_at = time.monotonic()


@dataclass
class Kept:
    """A topic that the rounds of one workload share, because it or its group takes longer to set up than a round. `stack` removes both.

    `load` runs the clients of a steady workload, and `clients` stops them. The topic can outlive them."""

    topic: Topic | None = None
    stack: ExitStack = field(default_factory=ExitStack)
    load: Load | None = None
    clients: ExitStack = field(default_factory=ExitStack)
    # Measured once, during the setup.
    figures: dict[Metric, float] = field(default_factory=dict)
    # The partition that the last cold round read.
    partition: int = 0
    # The highest rate that the last round found.
    records_per_s: int = 0

    def stop_clients(self) -> None:
        self.load = None
        self.clients.close()

    def release(self) -> None:
        """The next round begins anew. It also finds out if a broker has failed."""
        self.stop_clients()
        self.topic, self.figures, self.records_per_s = None, {}, 0
        with suppress(BenchError, OSError):
            self.stack.close()
