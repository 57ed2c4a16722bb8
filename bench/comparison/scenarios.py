"""One round of each scenario. Every round verifies what it produced, and has its own topics unless it measures a group."""

import math
import time
import uuid
from collections.abc import Callable, Collection
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass, replace

from brokers import usage
from brokers.cluster import Cluster
from brokers.errors import BenchError

from . import probe
from .meter import Meter
from .rounds import Round
from .rows import Metric, Scenario, Workload, full_batches
from .topic import Kept, Loads, Topic, new_topic

# Longer than the period of Klamm's background work on replicas, which is 2 s.
QUIET_AFTER_PRODUCE_S = 2.25
QUIET_AFTER_READ_S = 0.5
# One pass over a small topic takes too little CPU time to measure.
READ_PASSES_MAX = 5
READ_BYTES_MIN = 1500e6


def no_profile(_phase: str) -> AbstractContextManager[None]:
    return nullcontext()


@dataclass(frozen=True)
class Context:
    """`profile` wraps the measured phases, by name. `result` collects the figures."""

    cluster: Cluster
    loads: Loads
    workload: Workload
    wanted: Collection[Metric]
    result: Round
    profile: Callable[[str], AbstractContextManager[None]]
    kept: Kept

    def topic(self, workload: Workload | None = None) -> AbstractContextManager[Topic]:
        return new_topic(self.cluster, self.loads, workload or self.workload)

    def meter(self) -> Meter:
        """Waits until the brokers are quiet."""
        return Meter(self.cluster, self.result.warnings)

    def verify(self, topic: Topic) -> None:
        topic.verify()
        self.result.acknowledged_bytes += int(topic.acknowledged["bytes"])


def measure_produce(context: Context, topic: Topic) -> None:
    cluster, workload, figures = context.cluster, context.workload, context.result.figures
    meter = context.meter()
    written, stored, sent = cluster.written_bytes(), usage.Inventory.take(cluster.data), usage.loopback_bytes()
    with context.profile("produce"):
        produced = topic.produce()
        figures[Metric.MEMORY] = cluster.resident_bytes() / 1e6
        cpu_s = meter.stop(produced["seconds"], QUIET_AFTER_PRODUCE_S)
    size = produced["bytes"]
    figures[Metric.PRODUCE_CPU] = cpu_s / size * 1e9
    figures[Metric.PRODUCE_RATE] = produced["timed_bytes"] / 1e6 / produced["seconds"]
    figures[Metric.PRODUCER_LOAD] = 100 * produced["cpu_s"] / produced["seconds"]
    figures[Metric.DISK_WRITTEN] = (cluster.written_bytes() - written) / workload.brokers / size
    figures[Metric.DISK_STORED] = stored.added_bytes() / workload.brokers / size
    if Metric.PEER_BYTES in context.wanted:
        # The client's bytes cross the loopback device once, and those through the proxy twice.
        figures[Metric.PEER_BYTES] = ((usage.loopback_bytes() - sent) / size - 1) / (1 if workload.delay_ms is None else 2)


def measure_first_read(context: Context, topic: Topic) -> None:
    meter, began = context.meter(), time.monotonic()
    with context.profile("first-read"):
        context.verify(topic)
        cpu_s = meter.stop(time.monotonic() - began, QUIET_AFTER_READ_S)
    context.result.figures[Metric.FIRST_READ_CPU] = cpu_s / topic.acknowledged["bytes"] * 1e9


def measure_read(context: Context, topic: Topic) -> None:
    count = min(READ_PASSES_MAX, math.ceil(READ_BYTES_MIN / topic.acknowledged["bytes"]))
    meter = context.meter()
    with context.profile("read"):
        passes = [topic.read() for _ in range(count)]
        size, seconds = (sum(each[key] for each in passes) for key in ("bytes", "seconds"))
        cpu_s = meter.stop(seconds, QUIET_AFTER_READ_S)
    context.result.figures |= {Metric.READ_CPU: cpu_s / size * 1e9, Metric.READ_RATE: size / 1e6 / seconds}


def throughput(context: Context) -> None:
    with context.topic() as topic:
        measure_produce(context, topic)
        if Metric.READ_CPU in context.wanted:
            measure_first_read(context, topic)
            measure_read(context, topic)
        else:
            context.verify(topic)


def idle(context: Context) -> None:
    cluster = context.cluster
    with context.topic() as topic:
        topic.produce()
        context.verify(topic)
        context.meter().settle(QUIET_AFTER_PRODUCE_S)
        with context.profile("idle"):
            began, before_s = time.monotonic(), cluster.cpu_s()
            time.sleep(context.workload.seconds)
            cores = (cluster.cpu_s() - before_s) / (time.monotonic() - began)
    context.result.figures |= {Metric.IDLE_CPU: 100 * cores, Metric.START: cluster.start_s}


def latency(context: Context) -> None:
    with context.topic() as topic:
        context.meter()
        with context.profile("produce"):
            produced = topic.produce()
        context.verify(topic)
    context.result.figures |= {Metric.P50: produced["p50_ms"], Metric.P99: produced["p99_ms"], Metric.P999: produced["p999_ms"]}


def catch_up(context: Context) -> None:
    """The latency round, alone and then while a reader goes through a backlog that is in no page cache, again and again."""
    cluster, workload, figures = context.cluster, context.workload, context.result.figures
    history = full_batches(Scenario.THROUGHPUT, workload.brokers, workload.partitions, 1_000_000, workload.megabytes)
    with context.topic(history) as backlog:
        backlog.produce()
        context.meter().settle(QUIET_AFTER_PRODUCE_S)
        usage.evict(cluster.data, sync=True)
        latency(replace(context, profile=no_profile))
        with context.topic() as topic:
            context.meter()
            with context.profile("catch-up"):
                topic.start_producing()
                topic.wait_for_timed_records()
                deadline = time.monotonic() + workload.seconds
                while time.monotonic() < deadline:
                    backlog.read(load=context.loads.admin)
                    usage.evict(cluster.data, sync=False)
                figures[Metric.P99_WITH_READER] = topic.finish_producing()["p99_ms"]
            context.verify(topic)
        context.verify(backlog)
    figures[Metric.P99_GROWTH] = figures[Metric.P99_WITH_READER] / figures[Metric.P99]


def failover(context: Context) -> None:
    """SIGKILL for the leader of partition 0, a third into the load. It restarts once all records are acknowledged."""
    # In turn, so that partition 0 gets a record right after the kill.
    with context.topic(replace(context.workload, round_robin=True)) as topic:
        context.meter()
        index, survivors = int(topic.describe()["leader"]) - 1, context.cluster.bootstrap.split(",")
        leader = context.cluster.brokers[index]
        del survivors[index]
        topic.start_producing()
        topic.wait_for_timed_records()
        time.sleep(context.workload.seconds / 3)
        killed_at = time.monotonic()
        leader.kill()
        try:
            probes = probe.first_writes(survivors, str(topic.job["topic"]), 0)
            context.result.figures[Metric.FIRST_WRITE] = min(probes) - killed_at
            context.result.figures[Metric.OUTAGE] = topic.finish_producing()["max_ms"] / 1000
            topic.acknowledged["records"] += len(probes)  # empty values add neither bytes nor CRCs
        finally:
            leader.start()
        topic.describe()
        context.verify(topic)


def leave(topic: Topic) -> None:
    """If the members can't leave, they end with their process."""
    with suppress(BenchError):
        topic.client.call({"operation": "leave"})
        return
    topic.client.close()


def settle(context: Context) -> None:
    """The members of a new consumer group subscribe at once. Their clients are created before the clock starts."""
    cluster, workload, kept = context.cluster, context.workload, context.kept
    topic = kept.topic = kept.topic or kept.stack.enter_context(context.topic())
    job = {"group": f"bench-{uuid.uuid4().hex[:8]}", "members": workload.members, **topic.job}
    try:
        topic.client.call({"operation": "create-consumers", **job})
        meter = context.meter()
        with context.profile("settle"):
            seconds = topic.client.call({"operation": "settle", **job})["seconds"]
            cpu_s = cluster.cpu_s() - meter.start_cpu_s
        topic.client.call({"operation": "confirm", **job})
    except (BenchError, OSError):
        topic.client.close()
        raise
    leave(topic)
    context.result.figures |= {Metric.SETTLE_CPU: cpu_s, Metric.SETTLE_TIME: seconds}


def queue(context: Context) -> None:
    """The members of a share group stay from round to round. They pause while a backlog is produced, and then drain it."""
    kept = context.kept
    if kept.topic is None:
        kept.topic = kept.stack.enter_context(context.topic())
        kept.stack.callback(leave, kept.topic)
        job = {"group": kept.topic.job["topic"], "members": context.workload.members, **kept.topic.job}
        kept.topic.client.call({"operation": "start-workers", **job})
    topic = kept.topic
    records = int(topic.produce()["records"])
    meter = Meter(context.cluster, context.result.warnings, QUIET_AFTER_PRODUCE_S)
    with context.profile("queue"):
        drained = topic.client.call({"operation": "drain", "records": records})
        cpu_s = meter.stop(drained["seconds"], QUIET_AFTER_READ_S)
    topic.check_read(drained, verify=True)
    if drained["repeated"]:
        context.result.warnings.append("some records were delivered twice")
    context.result.acknowledged_bytes += int(drained["bytes"])
    context.result.figures |= {
        Metric.QUEUE_CPU: cpu_s / records * 1e6,
        Metric.RECORD_RATE: records / drained["seconds"],
        Metric.CONSUMER_CPU: drained["cpu_s"] / records * 1e6,
    }
