"""Rounds of single records at a fixed rate, with readers at the tail. The clients stay connected from round to round."""

from collections.abc import Mapping
from contextlib import suppress

from brokers import usage
from brokers.errors import BenchError

from .loads import Load, Reply
from .payloads import values_file
from .rows import Config, Metric
from .scenarios import Context

# Above the rows' rates, so that a JVM compiles the request path sooner.
WARM_UP_RECORDS_PER_S = 2000


def stop_java_clients(load: Load) -> None:
    """The JVM stays, and so stays warm. If the clients can't be closed, they end with it."""
    with suppress(BenchError, OSError):
        if not load.pending:
            load.call({"operation": "stop-steady"})
            return
    load.close()


def send(load: Load, records: int, rate: int, round_robin: bool) -> Reply:
    load.submit({"operation": "run-steady", "records": records, "rate": rate, "round_robin": int(round_robin)})
    return load.result(records / rate)


def start_clients(context: Context, load: Load, topic_job: Mapping[str, object], login: Config = ()) -> Load:
    """Returns once every producer has written to each of its partitions, and the readers have those records."""
    workload, stack = context.workload, context.kept.clients
    if workload.client == "java":
        stack.callback(stop_java_clients, load)
    else:
        stack.callback(load.close)
    job = {
        "operation": "start-steady",
        "producers": workload.producers,
        "readers": workload.groups or workload.readers,
        "subscribe": int(workload.groups > 0),
        "backlog": 0,
        "keys": workload.keys,
        "record_bytes": workload.record_bytes,
        "values": values_file(context.loads.folder, workload.record_bytes, workload.json_values),
    }
    load.call({**job, **topic_job}, (*workload.producer, *login))
    send(load, max(workload.producers, workload.groups) * workload.partitions, WARM_UP_RECORDS_PER_S, round_robin=True)
    return load


def warm_up(context: Context, load: Load) -> None:
    send(load, max(1, round(WARM_UP_RECORDS_PER_S * context.workload.seconds)), WARM_UP_RECORDS_PER_S, context.workload.round_robin)


def run_at(context: Context, load: Load, rate: int) -> dict[Metric, float]:
    """Runs the load for the workload's seconds, and returns its figures."""
    cluster, workload = context.cluster, context.workload
    records = max(1, round(rate * workload.seconds))
    switches_before, written, writes = usage.context_switches(cluster.pids()), cluster.written_bytes(), usage.device_writes(cluster.data)
    before_s = cluster.cpu_s()
    reply = send(load, records, rate, workload.round_robin)
    cpu_s = cluster.cpu_s() - before_s
    switches = sum(count - switches_before.get(thread, 0) for thread, count in usage.context_switches(cluster.pids()).items())
    context.result.acknowledged_bytes += records * workload.record_bytes
    figures = {
        Metric.RECORD_RATE: records / reply["seconds"],
        Metric.BROKER_LOAD: 100 * cpu_s / reply["seconds"],
        Metric.CLIENT_LOAD: 100 * reply["cpu_s"] / reply["seconds"],
        Metric.RECORD_CPU: cpu_s / records * 1e6,
        Metric.SWITCHES: switches / records,
        Metric.DISK_WRITTEN: (cluster.written_bytes() - written) / workload.brokers / (records * workload.record_bytes),
        Metric.P50: reply["p50_ms"],
        Metric.P99: reply["p99_ms"],
        Metric.READ_P99: reply["read_p99_ms"],
        Metric.MEMORY: cluster.resident_bytes() / 1e6,
    }
    if writes is not None and (writes_after := usage.device_writes(cluster.data)) is not None:
        figures[Metric.DEVICE_WRITES] = (writes_after - writes) / reply["seconds"]
    return figures


def measure(context: Context, load: Load) -> None:
    rate = context.workload.records_per_s
    with context.profile("steady"):
        context.result.figures |= run_at(context, load, rate)
    if 1.1 * context.result.figures[Metric.RECORD_RATE] < rate:
        context.result.warnings.append("the load fell more than 10 % behind its rate")


def steady(context: Context) -> None:
    kept = context.kept
    if kept.topic is None:
        kept.topic = kept.stack.enter_context(context.topic())
    if kept.load is None:
        kept.load = start_clients(context, context.loads.steady[context.workload.client], kept.topic.job)
        warm_up(context, kept.load)
    measure(context, kept.load)
