"""The scenarios. Each runs one variant on a new cluster, and returns its figures."""

from collections.abc import Callable
from itertools import accumulate

from brokers.errors import BenchError
from brokers.processes import Command
from comparison.experiment import Figures

from .cluster import Cluster, Sample
from .s3 import LATENCY_S

DOLLARS_PER_PUT, DOLLARS_PER_GET = 5e-6, 0.4e-6
MONTH_S = 30 * 86400
AUTO_COMMIT_S = 5
SEAL_BYTES = 5
PRODUCED, P50, P99, CPU, DOLLARS = "produced, MB/s", "produce p50, ms", "produce p99, ms", "brokers' CPU, s/GB", "requests, $/month"


def start_producers(cluster: Cluster, batch_bytes: int = 0) -> None:
    options = cluster.options
    records_per_s = options.rate * 1e6 / options.record_bytes / options.producers
    for index in range(options.producers):
        cluster.loads[index % len(cluster.loads)].call("produce", records_per_s, options.record_bytes, batch_bytes)
    cluster.wait_for("the first acknowledgement", lambda: any(status.latencies_ms for status in cluster.call()))


def quantile_ms(window: Sample, share: float) -> int:
    ordered, rank = sorted(window.latencies_ms, key=int), share * window.latencies_ms.total()
    counts = accumulate(window.latencies_ms[latency] for latency in ordered)
    return next(int(latency) for latency, count in zip(ordered, counts, strict=True) if count >= rank)


def measure(cluster: Cluster, until: Callable[[], bool] = lambda: False) -> tuple[Sample, Figures]:
    """Measures one window of the running load."""
    before = cluster.sample()
    cluster.sleep(cluster.options.seconds, until)
    window = cluster.sample() - before
    seconds, produced_bytes = window.seconds, window.latencies_ms.total() * cluster.options.record_bytes
    if not produced_bytes:
        raise BenchError("no record was acknowledged in the window")
    small_writes = max(broker["puts"] + broker["lists"] - broker["large_puts"] for broker in window.requests)
    return window, {
        "window, s": seconds,
        "store's mean put, ms": window.total("puts_us") / 1000 / max(window.total("puts"), 1),
        "puts before the window, lowest broker": min(broker["puts"] for broker in before.requests),
        PRODUCED: produced_bytes / 1e6 / seconds,
        P50: quantile_ms(window, 0.5),
        P99: quantile_ms(window, 0.99),
        "puts/s": window.total("puts") / seconds,
        "puts/s, highest broker": max(broker["puts"] for broker in window.requests) / seconds,
        "small puts and lists/s, highest broker": small_writes / seconds,
        "puts/s of 4 MiB or more": window.total("large_puts") / seconds,
        "lists/s": window.total("lists") / seconds,
        "gets/s": window.total("gets") / seconds,
        DOLLARS: (window.total("puts", "lists") * DOLLARS_PER_PUT + window.total("gets") * DOLLARS_PER_GET) * MONTH_S / seconds,
        CPU: window.cpu_s * 1e9 / produced_bytes,
        "clients' CPU, cores": window.client_cpu_s / seconds,
        "puts/GB": window.total("puts") * 1e9 / produced_bytes,
        "uploaded bytes per byte": window.total("uploaded_bytes") / produced_bytes,
    }


def idle(cluster: Cluster) -> Figures:
    while cluster.loads:
        cluster.loads.pop().close()
    before = cluster.sample()
    cluster.sleep(cluster.options.idle)
    window, sizes = cluster.sample() - before, cluster.store.sizes("blob/bundles/")
    return {
        "idle, s": window.seconds,
        **{f"idle: {kind}": window.total(kind) for kind in LATENCY_S},
        "idle: last request after, s": max(0, cluster.store.last_request_at - before.seconds),
        "objects left in blob/bundles/": len(sizes),
        "of those, larger than a seal": sum(size > SEAL_BYTES for size in sizes),
    }


def budget(cluster: Cluster, program: Command, _variant: str) -> Figures:
    load, options = cluster.add_load(program, cluster.zones[0]), cluster.options
    start_producers(cluster)
    # Groups that started together would commit together, and share their puts.
    for group in range(options.groups):
        load.call("consume", f"group-{group}")
        cluster.sleep(AUTO_COMMIT_S / options.groups)
    cluster.sleep(options.warm_up - AUTO_COMMIT_S)
    cluster.wait_for_assignments(options.groups)
    _, figures = measure(cluster)
    figures["verified records"] = cluster.verify()
    return figures | (idle(cluster) if options.idle else {})


def zones(cluster: Cluster, program: Command, variant: str) -> Figures:
    options = cluster.options
    for zone in cluster.zones:
        cluster.add_load(program, zone, f"bench,klamm_zone={zone.name}" if variant == "zoned" else "bench")
    cluster.call("consume group")
    cluster.wait_for_assignments(1)
    start_producers(cluster, options.batch_bytes)
    cluster.sleep(options.warm_up)
    window, figures = measure(cluster)
    client_bytes = (window.latencies_ms.total() + window.consumed) * options.record_bytes
    figures["consumed, MB/s"] = window.consumed * options.record_bytes / 1e6 / window.seconds
    figures["between zones, MB/s"] = window.cross_zone_bytes / 1e6 / window.seconds
    figures["between zones, % of produced + consumed"] = 100 * window.cross_zone_bytes / client_bytes
    figures["verified records"] = cluster.verify()
    return figures | (idle(cluster) if options.idle else {})


def bulk(cluster: Cluster, program: Command, variant: str) -> Figures:
    def store_filled(share: float) -> bool:
        return bool(cluster.store.bucket.free_bytes < (1 - share) * cluster.options.store_gigabytes * 1e9)

    load = cluster.add_load(program, cluster.zones[0])
    start_producers(cluster, 1_000_000 if variant == "1MB" else 0)
    cluster.sleep(cluster.options.warm_up, lambda: store_filled(0.3))
    _, figures = measure(cluster, lambda: store_filled(0.7))
    load.call("stop")
    before = cluster.sample()
    load.call("consume", "group")
    records = cluster.verify()
    read, gigabytes = cluster.sample() - before, records * cluster.options.record_bytes / 1e9
    return figures | {
        "verified records": records,
        "read back, MB/s": 1000 * gigabytes / read.seconds,
        "read back, gets/GB": read.total("gets") / gigabytes,
    }


def transactions(cluster: Cluster, program: Command, _variant: str) -> Figures:
    """A record's latency is that of its transaction, which has one record for each partition."""
    load, options = cluster.add_load(program, cluster.zones[0]), cluster.options
    load.call("transact", options.partitions, options.record_bytes)
    cluster.sleep(options.warm_up)
    window, figures = measure(cluster)
    count = window.latencies_ms.total() / options.partitions
    load.call("stop")
    load.call("consume", "group")
    return figures | {
        "transactions/s": count / window.seconds,
        "puts for each transaction": window.total("puts") / count,
        "verified records": cluster.verify(),
    }
