"""Fills one topic of 1,000 partitions with batches of 16 KiB, and measures CPU, memory and a restart at each size.

  bench/run growth                                  1 GB and 10 GB, on one broker and on three
  bench/run growth --brokers 3 --gigabytes 1,5
  bench/run growth --binary old=/tmp/klamm --binary new=target/release/klamm

bench/README.md has the method. The exit status is 1 if a run failed, and 2 if none could start."""

import argparse
import shutil
import time
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from typing import get_args

from brokers import usage
from brokers.cluster import Cluster, launch
from brokers.errors import BenchError
from brokers.subjects import KAFKA_VERSION, Subject

from . import experiment
from .cli import comma_list
from .experiment import Figures, Table
from .loads import Reply
from .meter import Meter
from .rows import Client, Scenario, Workload, full_batches
from .scenarios import QUIET_AFTER_PRODUCE_S
from .topic import Loads, Topic, new_topic

PARTITIONS = 1000
BATCH_BYTES = 16384
RECORD_BYTES = 4000
# Sizes are counted in stripes: one record in each partition.
STRIPE_BYTES = PARTITIONS * RECORD_BYTES
# A producer writes one stripe before its clock starts, so a measurement needs a second.
STEP_STRIPES_MIN = 2
STEP_STRIPES_MAX = 10**9 // STRIPE_BYTES
STEP_S_MAX = 600
IDLE_S = 5
# Java's name for the size of the producer's queue.
JAVA_KEYS = {"queue.buffering.max.kbytes": ("buffer.memory", str(64 * 2**20))}
# For each broker: what it stores for a byte of values, and room for open journal files.
STORED_PER_BYTE = 1.2
HEADROOM_BYTES = 0.5e9


def require_room(folder: Path, brokers: int, size: float) -> None:
    needed, free = brokers * (size * STORED_PER_BYTE + HEADROOM_BYTES), shutil.disk_usage(folder).free
    if free < needed:
        fitting = max(0, (free / brokers - HEADROOM_BYTES) / STORED_PER_BYTE)
        raise BenchError(
            f"{size / 1e9:g} GB more on {brokers} broker(s) need {needed / 1e9:.1f} GB, but {folder.parent} has {free / 1e9:.1f} GB free, "
            f"enough for {fitting // 1e8 / 10:g} GB; choose another --folder, or fewer --gigabytes"
        )


def workload(client: Client, brokers: int, stripes: int) -> Workload:
    """`stripes` includes the producer's untimed one."""
    load = full_batches(Scenario.THROUGHPUT, brokers, PARTITIONS, BATCH_BYTES, (stripes - 1) * STRIPE_BYTES / 1e6)
    producer = tuple(JAVA_KEYS.get(pair[0], pair) for pair in load.producer) if client == "java" else load.producer
    return replace(load, client=client, producer=producer, record_bytes=RECORD_BYTES, seconds=STEP_S_MAX)


class GrowingTopic:
    """Every partition has `stripes` acknowledged records."""

    def __init__(self, cluster: Cluster, topic: Topic) -> None:
        self.cluster, self.topic, self.stripes = cluster, topic, 0

    def append(self, stripes: int) -> Reply:
        brokers = len(self.cluster.brokers)
        require_room(self.topic.loads.folder, brokers, stripes * STRIPE_BYTES)
        produced = self.topic.with_workload(workload(self.topic.workload.client, brokers, stripes)).produce()
        if produced["records"] != stripes * PARTITIONS:
            raise BenchError(f"only {produced['records']:.0f} of {stripes * PARTITIONS} records were produced in {STEP_S_MAX} s")
        self.stripes += stripes
        return produced

    def fill_to(self, stripes: int) -> None:
        """In steps, so that a broker that stores more than expected does not fill the disk."""
        while self.stripes < stripes:
            self.append(min(stripes - self.stripes, STEP_STRIPES_MAX))

    def verify_end_offsets(self) -> None:
        """Waits until the leaders of all partitions respond, but not for their followers."""
        ends = self.topic.loads.admin.call({"operation": "describe", **self.topic.job, "replicas": 1})
        if not ends["end_min"] == ends["end_max"] == self.stripes:
            found = f"{ends['end_min']:.0f} to {ends['end_max']:.0f}"
            raise BenchError(f"{self.stripes} records were acknowledged in each partition, but the end offsets are {found}")


def measure(growing: GrowingTopic, stripes: int, warnings: list[str]) -> Figures:
    cluster, figures = growing.cluster, Figures()
    meter = Meter(cluster, warnings, QUIET_AFTER_PRODUCE_S)
    produced = growing.append(stripes)
    figures["produce, CPU s/GB"] = meter.stop(produced["seconds"], QUIET_AFTER_PRODUCE_S) / produced["bytes"] * 1e9
    figures["produce, MB/s"] = produced["timed_bytes"] / 1e6 / produced["seconds"]

    began, before_s = time.monotonic(), cluster.cpu_s()
    time.sleep(IDLE_S)
    figures["idle, % of a core"] = 100 * (cluster.cpu_s() - before_s) / (time.monotonic() - began)
    figures["resident memory, MB"] = cluster.resident_bytes() / 1e6
    figures["stored on each disk, GB"] = cluster.stored_bytes() / len(cluster.brokers) / 1e9
    growing.verify_end_offsets()

    for broker in cluster.brokers:
        broker.kill()
    # Otherwise a small topic would start from the page cache, and a large one would not.
    usage.evict(cluster.data, sync=True)
    began = time.monotonic()
    for broker in cluster.brokers:
        broker.start()
    cluster.wait_for_listeners()
    growing.verify_end_offsets()
    figures["restart until all partitions respond, s"] = time.monotonic() - began
    figures["resident memory after the restart, MB"] = cluster.resident_bytes() / 1e6
    growing.topic.describe()  # the next size begins with all replicas in sync
    return figures


def warm_up(subject: Subject, loads: Loads, load: Workload) -> None:
    """Lets the JVM compile the client against a broker that is then discarded. Otherwise the first build would get another load."""
    with launch(subject, 1, None, loads.folder / "cluster") as cluster:
        cluster.wait_for_listeners()
        with new_topic(cluster, loads, load) as topic:
            topic.produce()


def grow(arguments: argparse.Namespace, loads: Loads, table: Table) -> None:
    sizes = [round(gigabytes * 1e9 / STRIPE_BYTES) for gigabytes in arguments.gigabytes]
    measured = min(STEP_STRIPES_MAX, *(larger - smaller for smaller, larger in pairwise([0, *sizes])))
    if measured < STEP_STRIPES_MIN:
        raise BenchError(f"--gigabytes must be at least {STEP_STRIPES_MIN * STRIPE_BYTES / 1e9:g}, and as far apart")
    require_room(loads.folder, max(arguments.brokers), sizes[-1] * STRIPE_BYTES)
    table.about += f" Producer: {arguments.client}, measured over the last {measured * STRIPE_BYTES / 1e9:g} GB."
    table.about += " CPU and memory are sums over the brokers."
    builds = experiment.builds(arguments)
    if arguments.client == "java":
        warm_up(builds[0], loads, workload("java", 1, measured))
    for brokers in arguments.brokers:
        for subject in builds:
            with table.attempt(f"x{brokers}", subject), launch(subject, brokers, None, loads.folder / "cluster") as cluster:
                cluster.wait_for_listeners()
                with new_topic(cluster, loads, workload(arguments.client, brokers, measured)) as topic:
                    growing = GrowingTopic(cluster, topic)
                    for size in sizes:
                        warnings: list[str] = []
                        growing.fill_to(size - measured)
                        figures = measure(growing, measured, warnings)
                        table.add(f"x{brokers}, {size * STRIPE_BYTES / 1e9:g} GB", subject, figures, warnings)


def broker_counts(text: str) -> list[int]:
    if not set(comma_list(text)) <= {"1", "3"}:
        raise argparse.ArgumentTypeError(f"{text} is not 1, 3 or 1,3")
    return sorted(set(map(int, comma_list(text))))


def main() -> int:
    parser = experiment.new_parser(__doc__)
    add = parser.add_argument
    add("--gigabytes", type=experiment.sizes, default="1,10", metavar="N,…", help="the sizes to measure at (default: %(default)s)")
    add("--brokers", type=broker_counts, default="1,3", metavar="N,…", help="1 on its disk, 3 with Raft (default: %(default)s)")
    add("--client", choices=get_args(Client), default="java", help="the producer; librdkafka is slower (default: %(default)s)")
    add("--kafka-version", default=KAFKA_VERSION, metavar="VERSION", help="of the Java client (default: %(default)s)")
    arguments = parser.parse_args()
    return experiment.run(arguments, grow, java=arguments.client == "java")
