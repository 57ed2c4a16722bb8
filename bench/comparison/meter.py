"""The brokers' CPU time for a load, with the background work that follows it."""

import time
from dataclasses import dataclass

from brokers.cluster import Cluster

SAMPLE_S = 0.25
# A sample is quiet below this share of a core for each broker.
QUIET_CORES = 0.1
SETTLE_S_MAX = 10
# Brokers are quiet for a while before they remove a deleted topic's files: Kafka for 1 s, Klamm's replicas for up to 2 s.
AFTER_DELETE_S = 2.0


@dataclass(frozen=True)
class Settled:
    """`idle_cores` is the share of a core that the brokers used at the end of the wait."""

    idle_cores: float
    timed_out: bool


def settle(cluster: Cluster, quiet_s: float) -> Settled:
    """Waits until every sample of the last `quiet_s` was quiet."""
    needed, quiet = round(quiet_s / SAMPLE_S), 0
    samples = [(time.monotonic(), cluster.cpu_s())]

    def cores(count: int) -> float:
        (began, before), (ended, after) = samples[-1 - count], samples[-1]
        return (after - before) / (ended - began)

    while quiet < needed and len(samples) * SAMPLE_S <= SETTLE_S_MAX:
        time.sleep(SAMPLE_S)
        samples.append((time.monotonic(), cluster.cpu_s()))
        quiet = quiet + 1 if cores(1) < QUIET_CORES * len(cluster.brokers) else 0
    return Settled(cores(needed), quiet < needed)


class Meter:
    """Starts once the brokers are quiet after the last deletion of a topic. `warnings` gets a line if they never are."""

    def __init__(self, cluster: Cluster, warnings: list[str], quiet_s: float = 0.5) -> None:
        self.cluster, self.warnings = cluster, warnings
        time.sleep(max(0, cluster.deleted_at + AFTER_DELETE_S - time.monotonic()))
        self.idle_cores = self.settle(quiet_s).idle_cores
        self.started_at, self.start_cpu_s = time.monotonic(), cluster.cpu_s()

    def settle(self, quiet_s: float) -> Settled:
        settled = settle(self.cluster, quiet_s)
        if settled.timed_out:
            self.warnings.append(f"the brokers were still busy after {SETTLE_S_MAX} s without load")
        return settled

    def stop(self, load_s: float, quiet_s: float) -> float:
        """The CPU time until the brokers are quiet again, less what idling costs outside the `load_s` seconds of load.

        So neither the start of a client nor a longer wait counts against a broker."""
        idle_cores = min(self.idle_cores, self.settle(quiet_s).idle_cores, QUIET_CORES * len(self.cluster.brokers))
        unloaded_s = time.monotonic() - self.started_at - load_s
        return self.cluster.cpu_s() - self.start_cpu_s - idle_cores * unloaded_s
