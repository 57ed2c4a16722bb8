"""The rows that can be measured, as data. Rows with equal workloads share their rounds."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from enum import Enum, auto
from fnmatch import fnmatchcase
from itertools import product
from typing import Literal

from brokers.errors import BenchError

Client = Literal["librdkafka", "java"]
Config = tuple[tuple[str, str], ...]


class Metric(Enum):
    """A figure of a round. The value is its label in the table; a GB is 10^9 bytes of uncompressed record values."""

    PRODUCE_CPU = "produce, CPU s/GB"
    PRODUCE_RATE = "produce, MB/s"
    PRODUCER_LOAD = "the producer's own CPU, % of a core"
    READ_CPU = "read, CPU s/GB"
    FIRST_READ_CPU = "first read, CPU s/GB"
    READ_RATE = "read, MB/s"
    MEMORY = "resident memory, MB"
    PEER_BYTES = "bytes between brokers per byte"
    DISK_WRITTEN = "bytes written to each disk per byte"
    DISK_STORED = "bytes stored on each disk per byte"
    IDLE_CPU = "% of a core"
    START = "start to the first topic, s"
    P50 = "p50, ms"
    P99 = "p99, ms"
    P999 = "p99.9, ms"
    P99_WITH_READER = "p99 with the reader, ms"
    P99_GROWTH = "p99 with the reader / alone"
    OUTAGE = "slowest acknowledgement, s"
    SETTLE_CPU = "until stable, CPU s"
    SETTLE_TIME = "until stable, s"
    QUEUE_CPU = "CPU µs/record"
    RECORD_RATE = "records/s"
    CONSUMER_CPU = "the consumers' own CPU µs/record"
    BROKER_LOAD = "brokers, % of a core"
    CLIENT_LOAD = "clients, % of a core"
    RECORD_CPU = "brokers, CPU µs/record"
    SWITCHES = "context switches per record"
    READ_P99 = "p99 from send to read, ms"
    DISK_READ = "bytes read from disk per byte"
    DISK_READS = "disk reads per MB"
    CACHED_READ_RATE = "again from the page cache, MB/s"
    PLAIN_FILE_RATE = "a plain file, MB/s"
    PARTITION_MEMORY = "added memory per partition, kB"
    LOAD_WITHOUT_RECORDS = "brokers without records, % of a core"
    FIRST_WRITE = "until a broker accepts a write, s"
    DEVICE_WRITES = "writes to the device per second"
    PEAK_RATE = "highest rate, records/s"


class Scenario(Enum):
    THROUGHPUT = auto()
    IDLE = auto()
    LATENCY = auto()
    CATCH_UP = auto()
    FAILOVER = auto()
    SETTLE = auto()
    QUEUE = auto()
    STEADY = auto()
    COLD = auto()
    SCALE = auto()
    PRODUCTION = auto()
    PEAK = auto()


@dataclass(frozen=True)
class Workload:
    """What one round does. Producing ends at `megabytes` or `seconds`, whichever comes first."""

    scenario: Scenario
    brokers: int
    partitions: int
    megabytes: float = 300
    seconds: float = 10
    client: Client = "librdkafka"
    record_bytes: int = 1000
    # JSON text compresses; the alternative is random bytes.
    json_values: bool = True
    # Whether records go to the partitions in turn, and not by the client's partitioner.
    round_robin: bool = False
    producer: Config = ()
    consumer: Config = ()
    topic: Config = ()
    # Settings of the brokers, each KEY=VALUE.
    settings: tuple[str, ...] = ()
    # Whether clients log in with SCRAM, and they and the brokers use TLS.
    secure: bool = False
    records_per_s: int = 0
    # Of the consumer group or share group.
    members: int = 0
    # Separate clients of a steady load. Each reader reads all partitions.
    producers: int = 1
    readers: int = 0
    # The number of distinct keys of a steady load. Its records have none by default.
    keys: int = 0
    # Consumer groups of one member, each with its own topic of `partitions`.
    groups: int = 0
    # All connections to the broker. Those that the clients do not need are idle.
    connections: int = 0
    # Before a cold read: the least wait for the brokers' background work.
    background_seconds: float = 0
    # During a cold read: the limit on the brokers' disk reads per second.
    read_iops: int | None = None
    # A lower bound on rounds than the command's, for figures that do not depend on warm-up.
    rounds_max: int | None = None
    # The round trip that a proxy adds between brokers. None: no proxy.
    delay_ms: float | None = None


@dataclass(frozen=True)
class Row:
    """Rounds must agree in the first of `metrics`."""

    name: str
    group: str
    about: str
    workload: Workload
    metrics: tuple[Metric, ...]


IDEMPOTENT: Config = (("enable.idempotence", "true"), ("acks", "all"))
PARTITIONS_PER_MEMBER = 10
# Of the production load. Its backlog must be younger than the retention.
RETENTION_S, P99_MS_MAX = 30, 50


def full_batches(scenario: Scenario, brokers: int, partitions: int, batch_bytes: int, megabytes: float) -> Workload:
    """Idempotent librdkafka. The long linger makes batches equally large however fast the broker is."""
    producer = (*IDEMPOTENT, ("batch.size", str(batch_bytes)), ("linger.ms", "1000"), ("queue.buffering.max.kbytes", "65536"))
    # By default librdkafka pauses for a second whenever its queue is full.
    consumer = (("fetch.queue.backoff.ms", "2"),)
    workload = Workload(scenario, brokers, partitions, megabytes, producer=producer, consumer=consumer)
    return replace(workload, record_bytes=4000, json_values=False, round_robin=True)


def table_rows() -> Iterator[Row]:
    shapes = [("1m", 1, 6, 1000), ("16k", 1, 48, 500), ("1m", 3, 6, 500), ("16k", 3, 48, 300)]
    for verb in ("produce", "read"):
        for batch, brokers, partitions, megabytes in shapes:
            batch_bytes, size = {"1m": (1_000_000, "1 MB"), "16k": (16384, "16 KiB")}[batch]
            workload = full_batches(Scenario.THROUGHPUT, brokers, partitions, batch_bytes, megabytes)
            produced = (Metric.PRODUCE_CPU, Metric.PRODUCE_RATE, Metric.MEMORY, *([Metric.PEER_BYTES] if brokers > 1 else []))
            metrics = produced if verb == "produce" else (Metric.READ_CPU, Metric.FIRST_READ_CPU, Metric.READ_RATE)
            yield Row(f"{verb}-{batch}-x{brokers}", "table", f"{verb} batches of {size}, {partitions} partitions", workload, metrics)
    idle = replace(full_batches(Scenario.IDLE, 3, 48, 16384, 1), seconds=5, rounds_max=4)
    yield Row("idle-x3", "table", "no clients, 48 partitions", idle, (Metric.IDLE_CPU, Metric.START))
    disk = replace(full_batches(Scenario.THROUGHPUT, 3, 300, 16384, 200), seconds=5, rounds_max=3)
    yield Row("disk-x3", "table", "produce batches of 16 KiB, 300 partitions", disk, (Metric.DISK_WRITTEN, Metric.DISK_STORED))


def default_client_rows(brokers: int, client: Client) -> Iterator[Row]:
    for codec in ("none", "lz4", "zstd"):
        workload = Workload(Scenario.THROUGHPUT, brokers, 12, client=client, producer=(("compression.type", codec),))
        metrics = (Metric.PRODUCE_CPU, Metric.PRODUCE_RATE, Metric.READ_CPU, Metric.FIRST_READ_CPU, Metric.READ_RATE)
        yield Row(f"{client}-{codec}-x{brokers}", "clients", f"default settings, compression.type={codec}", workload, metrics)
    for rate in (1000, 10_000):
        workload = Workload(Scenario.LATENCY, brokers, 12, seconds=5, client=client, records_per_s=rate)
        about = f"default settings, {rate:,} records/s"
        yield Row(f"latency-{client}-{rate // 1000}k-x{brokers}", "latency", about, workload, (Metric.P99, Metric.P50, Metric.P999))


def settling(members: int) -> Workload:
    return Workload(Scenario.SETTLE, 1, PARTITIONS_PER_MEMBER * members, megabytes=0, client="java", members=members)


def group_rows() -> Iterator[Row]:
    queue = Workload(Scenario.QUEUE, 1, 4, megabytes=50, client="java", record_bytes=100, json_values=False, members=8)
    metrics = (Metric.QUEUE_CPU, Metric.RECORD_RATE, Metric.CONSUMER_CPU)
    yield Row("queue-x1", "groups", "8 share consumers accept the records of 4 partitions", queue, metrics)
    # After the other rows of one broker, because the deletion of so many partitions keeps Kafka busy.
    about = "200 members of the consumer protocol join at once, 2,000 partitions"
    yield Row("settle-x1", "groups", about, settling(200), (Metric.SETTLE_CPU, Metric.SETTLE_TIME))


def single_records(brokers: int, partitions: int, records_per_s: int) -> Workload:
    workload = Workload(Scenario.STEADY, brokers, partitions, megabytes=0, seconds=4, records_per_s=records_per_s)
    return replace(workload, record_bytes=500, json_values=False, producer=(("linger.ms", "0"),))


def cold_row() -> Row:
    """Java's producer takes one batch from each partition in turn. librdkafka would send runs of one partition's batches."""
    workload = full_batches(Scenario.COLD, 1, 200, 4096, 600)
    workload = replace(workload, client="java", producer=(("batch.size", "4096"),), seconds=600)
    metrics = (Metric.DISK_READ, Metric.DISK_READS, Metric.READ_RATE, Metric.CACHED_READ_RATE, Metric.PLAIN_FILE_RATE, Metric.DISK_WRITTEN)
    return Row("cold-x1", "everyday", "read one partition of 200 from the disk, written in batches of 4 KiB", workload, metrics)


def everyday_rows() -> Iterator[Row]:
    clients: tuple[Client, ...] = ("librdkafka", "java")
    metrics = (Metric.BROKER_LOAD, Metric.SWITCHES, Metric.P50, Metric.P99, Metric.READ_P99, Metric.CLIENT_LOAD)
    for brokers, client in product((1, 3), clients):
        workload = replace(single_records(brokers, 24, 1000), client=client, producers=50, readers=3)
        yield Row(f"small-{client}-x{brokers}", "everyday", "50 producers, 1,000 records/s, 3 readers at the tail", workload, metrics)
    yield cold_row()
    for partitions, client in product((20, 2000), clients):
        workload = replace(single_records(1, partitions, 200), client=client, readers=1, round_robin=True)
        about = f"200 records/s, one reader at the tail of {partitions:,} partitions"
        yield Row(f"tail-{partitions}-{client}-x1", "everyday", about, workload, metrics)


def production_rows(brokers: int, secure: bool) -> Iterator[Row]:
    kind, lz4 = ("secure", (("compression.type", "lz4"),)) if secure else ("plain", ())
    rate = 3000 if brokers == 1 else 1000
    base = Workload(Scenario.PRODUCTION, brokers, 100, megabytes=0, client="java", records_per_s=rate, producer=lz4, secure=secure)
    retention = (("retention.ms", str(1000 * RETENTION_S)), ("segment.ms", "10000"))
    base = replace(base, producers=10, readers=3, keys=100_000, topic=retention, settings=("log.retention.check.interval.ms=5000",))
    costs = (Metric.SWITCHES, Metric.DISK_WRITTEN, Metric.DEVICE_WRITES, Metric.P50, Metric.P99, Metric.READ_P99, Metric.CLIENT_LOAD)
    about = f"10 producers of keyed records and 4 readers{', TLS, SCRAM and lz4' * secure}"
    for name, partitions in (("light", 100), ("wide", 1000)):
        workload, details = replace(base, partitions=partitions), f"{rate:,} records/s to {partitions:,} partitions"
        yield Row(f"{name}-{kind}-x{brokers}", "production", f"{about}; {details}", workload, (Metric.BROKER_LOAD, *costs))
    peak, metrics = replace(base, scenario=Scenario.PEAK, seconds=4), (Metric.PEAK_RATE, Metric.RECORD_CPU, *costs)
    yield Row(f"peak-{kind}-x{brokers}", "production", f"{about}; the highest rate with a p99 below {P99_MS_MAX} ms", peak, metrics)


def scale_rows() -> Iterator[Row]:
    metrics = (Metric.RECORD_CPU, Metric.PARTITION_MEMORY, Metric.MEMORY, Metric.LOAD_WITHOUT_RECORDS, Metric.READ_P99, Metric.CLIENT_LOAD)
    # A round is as long as the consumers' commit interval.
    base = replace(single_records(1, 40, 1000), scenario=Scenario.SCALE, seconds=5, producers=50, round_robin=True)
    for groups, connections in ((50, 1000), (500, 10_000)):
        partitions = groups * base.partitions
        about = f"1,000 records/s, {partitions:,} partitions, {groups} groups, {connections:,} connections"
        yield Row(f"scale-{partitions}-x1", "scale", about, replace(base, groups=groups, connections=connections), metrics)


def all_rows() -> Iterator[Row]:
    yield from table_rows()
    for brokers in (1, 3):
        yield from default_client_rows(brokers, "librdkafka")
        yield from default_client_rows(brokers, "java")
        workload = Workload(Scenario.CATCH_UP, brokers, 12, megabytes=500, seconds=5, records_per_s=1000)
        metrics = (Metric.P99_WITH_READER, Metric.P99, Metric.P99_GROWTH)
        yield Row(f"catch-up-x{brokers}", "latency", "1,000 records/s while a reader catches up from disk", workload, metrics)
    yield from everyday_rows()
    for brokers, secure in product((1, 3), (False, True)):
        yield from production_rows(brokers, secure)
    yield from group_rows()
    yield from scale_rows()
    # Last, because it restarts a broker, which is then cold.
    workload = Workload(Scenario.FAILOVER, 3, 6, seconds=6, producer=IDEMPOTENT, records_per_s=500, rounds_max=3)
    yield Row("failover-x3", "failover", "500 records/s while a leader is killed", workload, (Metric.OUTAGE, Metric.FIRST_WRITE))


def select(patterns: Sequence[str]) -> list[Row]:
    """The rows that any pattern names: a row, a glob, a group or `all`."""

    def matches(row: Row, pattern: str) -> bool:
        return pattern in ("all", row.group) or fnmatchcase(row.name, pattern)

    for pattern in patterns:
        if not any(matches(row, pattern) for row in all_rows()):
            raise BenchError(f"no row matches {pattern!r}; --list shows the rows and groups")
    return [row for row in all_rows() if any(matches(row, pattern) for pattern in patterns)]


def with_delays(rows: Sequence[Row], delays_ms: Sequence[float]) -> list[Row]:
    """Replaces each row of several brokers by one for each delay."""
    result: list[Row] = []
    for row in rows:
        if row.workload.brokers == 1 or not delays_ms:
            result.append(row)
        else:
            result += [replace(row, name=f"{row.name}+{ms:g}ms", workload=replace(row.workload, delay_ms=ms)) for ms in delays_ms]
    return result
