"""A steady load on one new broker with many partitions, consumer groups and connections. The topics end with the broker."""

import resource
import time
import uuid

from brokers import usage
from brokers.errors import BenchError

from . import steady, wire
from .loads import Load
from .rows import Metric
from .scenarios import Context

# A second loopback address keeps each of the two below Klamm's default `max.connections.per.ip`.
IDLE_SOURCE = "127.0.0.2"
SPARE_FILES = 1000


def raise_file_limit(context: Context) -> None:
    """The load inherits the limit. Both brokers raise their own."""
    workload, (_, hard) = context.workload, resource.getrlimit(resource.RLIMIT_NOFILE)
    needed = workload.connections + workload.groups * workload.partitions * context.cluster.subject.files_per_partition + SPARE_FILES
    if hard < needed:
        raise BenchError(f"this broker needs {needed:,} open files, and the hard limit is {hard:,} (ulimit -Hn)")
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def open_idle_connections(context: Context) -> None:
    """Adds to the clients' connections until the broker has the workload's number. Each sends one request."""
    address = context.cluster.bootstrap
    for count in range(usage.connections(int(address.partition(":")[2])), context.workload.connections):
        try:
            wire.call(context.kept.clients.enter_context(wire.connect(address, IDLE_SOURCE)), wire.API_VERSIONS, 0)
        except (BenchError, OSError) as error:
            raise BenchError(f"connection {count + 1:,} failed: {error}") from error


def set_up(context: Context) -> Load:
    cluster, workload, kept = context.cluster, context.workload, context.kept
    if cluster.filled:
        raise BenchError("the broker still has the topics of a failed round")
    raise_file_limit(context)
    cluster.filled = True
    empty_bytes, prefix = cluster.resident_bytes(), f"bench-{uuid.uuid4().hex[:8]}"
    names = [f"{prefix}-{index}" for index in range(workload.groups)]
    job = {"bootstrap": cluster.bootstrap, "partitions": workload.partitions, "replicas": 1}
    for name in names:
        context.loads.admin.call({"operation": "create", "topic": name, **job}, cluster.subject.topic_config.items())
    load = steady.start_clients(context, context.loads.steady[workload.client], {"topic": ",".join(names), **job})
    open_idle_connections(context)
    # Before the rounds, whose records fill caches of a fixed size.
    kept.figures[Metric.PARTITION_MEMORY] = (cluster.resident_bytes() - empty_bytes) / 1e3 / (workload.groups * workload.partitions)
    steady.warm_up(context, load)
    return load


def scale(context: Context) -> None:
    cluster, workload, kept, figures = context.cluster, context.workload, context.kept, context.result.figures
    kept.load = kept.load or set_up(context)
    steady.measure(context, kept.load)
    began, before_s = time.monotonic(), cluster.cpu_s()
    time.sleep(workload.seconds)
    figures[Metric.LOAD_WITHOUT_RECORDS] = 100 * (cluster.cpu_s() - before_s) / (time.monotonic() - began)
    figures |= kept.figures
