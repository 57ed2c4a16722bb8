"""The order of a run: one cluster at a time, which serves all rows of its size and so stays warm."""

import sys
import time
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass, replace
from itertools import zip_longest
from pathlib import Path
from typing import NamedTuple

from brokers import usage
from brokers.cluster import Cluster, launch
from brokers.errors import BenchError
from brokers.subjects import Subject
from brokers.waiting import wait_for

from . import cold, perf, production, scale, scenarios, steady, throttle
from .report import Results, number
from .rounds import Round, finished
from .rows import Row, Scenario, Workload
from .scenarios import Context, no_profile
from .topic import Kept, Loads, new_topic

DISK_BYTES_MAX = 8e9
# Room for what a broker stores beyond its replica of the records.
STORED_PER_BYTE_MAX = 2
RECLAIM_S = 60
STOLEN_SHARE_MAX = 0.05
SCENARIOS = {
    Scenario.THROUGHPUT: scenarios.throughput,
    Scenario.IDLE: scenarios.idle,
    Scenario.LATENCY: scenarios.latency,
    Scenario.CATCH_UP: scenarios.catch_up,
    Scenario.FAILOVER: scenarios.failover,
    Scenario.SETTLE: scenarios.settle,
    Scenario.QUEUE: scenarios.queue,
    Scenario.STEADY: steady.steady,
    Scenario.COLD: cold.cold,
    Scenario.SCALE: scale.scale,
    Scenario.PRODUCTION: production.fixed_rate,
    Scenario.PEAK: production.peak_rate,
}


class Shape(NamedTuple):
    """Rows of one shape share a cluster. `owner` names a row that needs one of its own."""

    brokers: int
    delay_ms: float | None
    settings: tuple[str, ...]
    secure: bool
    owner: str


def shape_of(row: Row) -> Shape:
    workload = row.workload
    # Memory for each partition can only be measured on a new broker.
    owner = row.name if workload.scenario is Scenario.SCALE else ""
    return Shape(workload.brokers, workload.delay_ms, workload.settings, workload.secure, owner)


@dataclass(frozen=True)
class Runner:
    loads: Loads
    results: Results
    rounds_max: int
    warm_seconds: float
    jvm_seconds: float
    has_cloud_disks: bool
    perf_folder: Path | None
    perf_arguments: Sequence[str]

    def run(self, subjects: Sequence[Subject]) -> None:
        shapes: dict[Shape, dict[Workload, list[Row]]] = {}
        for row in self.results.rows:
            shapes.setdefault(shape_of(row), {}).setdefault(row.workload, []).append(row)
        for shape, workloads in shapes.items():
            for subject in subjects:
                if shape.brokers == 1 or not subject.minio:
                    self.run_cluster(subject, shape, workloads)

    def run_cluster(self, subject: Subject, shape: Shape, workloads: dict[Workload, list[Row]]) -> None:
        brokers, folder = shape.brokers, self.loads.folder / "cluster"
        with ExitStack() as stack:
            try:
                cluster = stack.enter_context(launch(subject, brokers, shape.delay_ms, folder, shape.settings, shape.secure))
                for pid in cluster.pids() if self.has_cloud_disks else []:
                    stack.enter_context(throttle.limit([pid], [cluster.data], throttle.CLOUD_DISK))
                cluster.wait_for_listeners()
                with new_topic(cluster, self.loads, Workload(Scenario.IDLE, brokers, 1, json_values=False)):
                    cluster.start_s = time.monotonic() - cluster.launched_at
            except (BenchError, OSError) as error:
                print(f"{subject.label} did not start: {error}", file=sys.stderr)
                self.results.rounds.update({(subject.label, each): [Round(error=f"no start: {error}")] for each in workloads})
                return
            kept = Kept()
            for workload, following in zip_longest(workloads, list(workloads)[1:]):
                self.run_series(cluster, workload, workloads[workload], kept)
                kept.stop_clients()
                # Rows that differ only in their client share the topic: Kafka is slow to create and delete many partitions.
                if following is None or replace(following, client=workload.client) != workload:
                    kept.release()

    def run_series(self, cluster: Cluster, workload: Workload, rows: list[Row], kept: Kept) -> None:
        label, folder = cluster.subject.label, self.perf_folder
        rounds = self.results.rounds.setdefault((label, workload), [])
        rounds_max = min(self.rounds_max, workload.rounds_max or self.rounds_max)
        # The production load at a fixed rate has warmed the same code up on this cluster.
        is_warm = workload.scenario is Scenario.PEAK and any(
            shape_of(row) == shape_of(rows[0]) and row.workload.scenario is Scenario.PRODUCTION for row in self.results.rows
        )
        if cluster.subject.is_jvm and workload.rounds_max is None and workload.scenario is not Scenario.COLD and not is_warm:
            rounds += self.warm_up_jvm(cluster, rows, kept)
        while not finished(rounds, [row.metrics[0] for row in rows], rounds_max, self.warm_seconds):
            rounds.append(self.run_round(cluster, rows, kept, f"round {len(rounds) + 1}", no_profile))
        if folder and cluster.subject.profiled and workload.scenario is not Scenario.FAILOVER:

            def profile(phase: str) -> AbstractContextManager[None]:
                return perf.record(cluster.pids(), folder / f"{label}.{rows[0].name}.{phase}.data", self.perf_arguments)

            # Sampling costs CPU time, so this round's figures do not count. Its failure does.
            if (profiled := self.run_round(cluster, rows, kept, "profile", profile)).error is not None:
                rounds.append(profiled)

    def warm_up_jvm(self, cluster: Cluster, rows: list[Row], kept: Kept) -> list[Round]:
        """Runs rounds that do not count, because short rounds can agree while the JVM still compiles. Returns a failed round, if any."""
        deadline = time.monotonic() + self.jvm_seconds * rows[0].workload.brokers
        while time.monotonic() < deadline:
            if (result := self.run_round(cluster, rows, kept, "warm-up", no_profile)).error is not None:
                return [result]
        return []

    def run_round(
        self, cluster: Cluster, rows: list[Row], kept: Kept, name: str, profile: Callable[[str], AbstractContextManager[None]]
    ) -> Round:
        workload, result, began = rows[0].workload, Round(), time.monotonic()
        wanted = [metric for row in rows for metric in row.metrics]
        stolen_before_s = usage.stolen_s_per_core()
        try:
            if workload.scenario is not Scenario.COLD or kept.topic is None:
                wait_for_disk(cluster, workload)
            SCENARIOS[workload.scenario](Context(cluster, self.loads, workload, wanted, result, profile, kept))
        except (BenchError, OSError) as error:
            result.error = str(error)
            try:
                cluster.check()
            except BenchError as cause:  # a broker that ended explains more than its client's timeout
                result.error = str(cause)
            kept.release()
        result.seconds = time.monotonic() - began
        if usage.stolen_s_per_core() - stolen_before_s > STOLEN_SHARE_MAX * result.seconds:
            result.warnings.append(f"the hypervisor took more than {100 * STOLEN_SHARE_MAX:.0f} % of the cores' time")
        figures = "; ".join(f"{metric.value} {number(result.figures.get(metric))}" for row in rows for metric in row.metrics[:2])
        outcome = figures if result.error is None else f"FAILED: {result.error}"
        print(f"{cluster.subject.label} {rows[0].name} {name} ({result.seconds:.0f} s): {outcome}", file=sys.stderr)
        return result


def wait_for_disk(cluster: Cluster, workload: Workload) -> None:
    """Waits until the brokers have removed enough of the deleted topics for the round to fit."""
    needed = workload.megabytes * 1e6 * workload.brokers * STORED_PER_BYTE_MAX
    stored_max = max(DISK_BYTES_MAX - needed, 1e9)
    expected = f"the brokers to remove deleted topics, and store at most {stored_max / 1e9:.1f} GB"
    wait_for(expected, lambda: cluster.stored_bytes() <= stored_max, RECLAIM_S, interval_s=1)
