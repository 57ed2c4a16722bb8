"""The production load: keyed records of many producers, groups at the tail, retention, and a reader that drains a backlog."""

import math
from collections.abc import Callable

from brokers import security

from . import steady
from .loads import Load
from .rows import P99_MS_MAX, RETENTION_S, Config, Metric
from .scenarios import Context

# The search for the highest rate ends when a rate that holds and one that fails are this close.
PRECISION = 1.07
RECORDS_PER_S_MIN = 50


def clients(context: Context) -> Load:
    """At the first call, starts the clients and runs the load until retention deletes records."""
    cluster, workload, kept = context.cluster, context.workload, context.kept
    if kept.load:
        return kept.load
    job: dict[str, object] = {"subscribe": 1, "backlog": 1}
    login: Config = ()
    if workload.secure:
        # Before the topic: a broker that knows the topic then knows the user.
        user = {"user": security.USER, "password": security.PASSWORD, "mechanism": security.MECHANISM}
        context.loads.admin.call({"operation": "create_user", "bootstrap": cluster.bootstrap, **user})
        job["bootstrap"] = ",".join(f"127.0.0.1:{node.secure_port}" for node in cluster.nodes)
        login = tuple(security.java_client(cluster.nodes[0].cluster_folder).items())
    kept.topic = kept.topic or kept.stack.enter_context(context.topic())
    # This JVM has the optimising compiler, without which TLS is many times slower.
    kept.load = steady.start_clients(context, context.loads.clients["java"], kept.topic.job | job, login)
    for _ in range(math.ceil(RETENTION_S / workload.seconds)):
        steady.run_at(context, kept.load, workload.records_per_s)
    return kept.load


def fixed_rate(context: Context) -> None:
    steady.measure(context, clients(context))


def highest_rate(holds: Callable[[int], bool], start: int, step: float) -> int:
    """Multiplies or divides `start` by `step` until one rate holds and another fails, and then bisects. Returns 0 if none holds."""
    low, high, rate = 0, math.inf, start
    while high > PRECISION * low and rate >= RECORDS_PER_S_MIN:
        low, high = (rate, high) if holds(rate) else (low, rate)
        rate = round(low * step if high == math.inf else math.sqrt(low * high) if low else high / step)
    return low


def peak_rate(context: Context) -> None:
    """Each round searches from the result of the one before. The figures are those of the highest rate that held."""
    load, kept = clients(context), context.kept
    figures: dict[int, dict[Metric, float]] = {}

    def attempt(rate: int) -> bool:
        figures[rate] = steady.run_at(context, load, rate)
        return max(figures[rate][Metric.P99], figures[rate][Metric.READ_P99]) < P99_MS_MAX

    start, step = (kept.records_per_s, PRECISION**2) if kept.records_per_s else (context.workload.records_per_s, 2)
    with context.profile("peak"):
        # One pause fails a few seconds at any rate, so each rate has two attempts.
        kept.records_per_s = highest_rate(lambda rate: attempt(rate) or attempt(rate), start, step)
    context.result.figures |= figures.get(kept.records_per_s, {}) | {Metric.PEAK_RATE: kept.records_per_s}
