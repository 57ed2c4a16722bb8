"""Reading one partition of many from the disk. The topic is written once, and each round reads other partitions."""

import os
import socket
import tempfile
import time
import zlib
from pathlib import Path

from brokers import usage
from brokers.errors import BenchError
from brokers.waiting import wait_for

from . import wire
from .rows import Metric, Scenario, full_batches
from .scenarios import QUIET_AFTER_PRODUCE_S, Context
from .throttle import limit_reads
from .topic import Topic

# More than Klamm's tail in memory and its open journal file hold, which is 64 MiB each.
PADDING_MEGABYTES = 140
# Kafka's controller writes a little even when it is idle.
QUIET_BYTES_MAX = 1 << 20
BACKGROUND_S_MAX = 300
# A prime, so that successive rounds read partitions that are not neighbours on the disk.
PARTITION_STEP = 37
# One partition would fit into the burst that the kernel allows before it throttles.
PARTITIONS_PER_ROUND = 10
PLAIN_FILE_MIB = 128


def wait_for_background_writes(context: Context) -> None:
    def is_quiet() -> bool:
        before = context.cluster.written_bytes()
        time.sleep(QUIET_AFTER_PRODUCE_S)
        return context.cluster.written_bytes() - before < QUIET_BYTES_MAX

    time.sleep(context.workload.background_seconds)
    wait_for("the brokers to stop writing", is_quiet, BACKGROUND_S_MAX, interval_s=0)


def fill(context: Context) -> Topic:
    """A second topic of one partition pushes the records out of the broker's memory and into closed segments."""
    cluster, kept = context.cluster, context.kept
    topic = kept.stack.enter_context(context.topic())
    padding = kept.stack.enter_context(context.topic(full_batches(Scenario.THROUGHPUT, 1, 1, 1_000_000, PADDING_MEGABYTES)))
    context.meter()
    before = cluster.written_bytes()
    size, padding_size = topic.produce()["bytes"], padding.produce()["bytes"]
    wait_for_background_writes(context)
    kept.figures[Metric.DISK_WRITTEN] = (cluster.written_bytes() - before - padding_size) / size
    topic.verify_end_offsets()
    context.result.acknowledged_bytes += int(size)
    return topic


def verify_partition(topic: Topic, partition: int) -> None:
    """The partition must hold the load's untimed record, and its turns of the others."""
    size, partitions, data = topic.workload.record_bytes, topic.workload.partitions, topic.values.read_bytes()
    starts = [index * size % len(data) for index in (0, *range(partition, int(topic.acknowledged["records"]) - partitions, partitions))]
    checksum = sum(zlib.crc32(data[start : start + size]) for start in starts) % 2**32
    job = {"operation": "read", "partition": partition, "records": len(starts), "verify": 1, **topic.job}
    found = topic.loads.admin.call(job, topic.workload.consumer)
    if (found["bytes"], found["checksum"]) != (len(starts) * size, checksum):
        raise BenchError(f"partition {partition} does not hold the acknowledged records")


def plain_file_mb_s(folder: Path, iops: int | None) -> float:
    with tempfile.TemporaryFile(dir=folder, buffering=0) as file:
        block = bytearray(os.urandom(1 << 20))
        size = sum(file.write(block) for _ in range(PLAIN_FILE_MIB))
        os.fdatasync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        file.seek(0)
        with limit_reads([os.getpid()], folder, iops):
            began = time.monotonic()
            while file.readinto(block):
                pass
            return size / 1e6 / (time.monotonic() - began)


def replay(connection: socket.socket, topic: Topic, partitions: list[int]) -> tuple[int, float]:
    """Returns the bytes of these partitions, and the rate at which they were read in MB/s."""
    began = time.monotonic()
    size = sum(wire.replay(connection, str(topic.job["topic"]), partition) for partition in partitions)
    return size, size / 1e6 / (time.monotonic() - began)


def cold(context: Context) -> None:
    cluster, workload, kept, figures = context.cluster, context.workload, context.kept, context.result.figures
    topic = kept.topic = kept.topic or fill(context)
    partitions = [(kept.partition + PARTITION_STEP * step) % workload.partitions for step in range(1, PARTITIONS_PER_ROUND + 1)]
    kept.partition = partitions[-1]
    usage.evict(cluster.data, sync=True)
    with (
        wire.connect(cluster.bootstrap) as connection,
        limit_reads(cluster.pids(), cluster.data, workload.read_iops) as throttle,
        context.profile("cold"),
    ):
        before = cluster.read_bytes()
        size, figures[Metric.READ_RATE] = replay(connection, topic, partitions)
        figures[Metric.DISK_READ] = (cluster.read_bytes() - before) / size
        if throttle:
            figures[Metric.DISK_READS] = throttle.reads() / (size / 1e6)
        _, figures[Metric.CACHED_READ_RATE] = replay(connection, topic, partitions)
    verify_partition(topic, kept.partition)
    figures[Metric.PLAIN_FILE_RATE] = plain_file_mb_s(context.loads.folder, workload.read_iops)
    figures |= kept.figures
