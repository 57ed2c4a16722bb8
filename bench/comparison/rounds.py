"""The rounds of one workload on one subject: when they agree, when to stop, and their median. Pure."""

import statistics
from collections.abc import Sequence
from dataclasses import dataclass, field

from .rows import Metric

AGREEING_ROUNDS = 3
TOLERANCE = 0.10
# Differences below these are noise at any scale: 10 % of a figure near zero can't be met.
NOISE = {Metric.IDLE_CPU: 0.2}
FAILURES_MAX = 2
# The time limit ends no series before two rounds of warm-up and three that count.
ROUNDS_BEFORE_TIME_LIMIT = 5


@dataclass
class Round:
    figures: dict[Metric, float] = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)
    error: str | None = None
    acknowledged_bytes: int = 0
    seconds: float = 0


def counted(rounds: Sequence[Round]) -> list[Round]:
    """The last rounds that succeeded. Those before them were the warm-up."""
    return [each for each in rounds if each.error is None][-AGREEING_ROUNDS:]


def values(rounds: Sequence[Round], metric: Metric) -> list[float]:
    return [each.figures[metric] for each in counted(rounds) if metric in each.figures]


def median(rounds: Sequence[Round], metric: Metric) -> float | None:
    found = values(rounds, metric)
    return statistics.median(found) if found else None


def agree(rounds: Sequence[Round], metric: Metric) -> bool:
    """Whether the largest of the counted rounds is within the tolerance of the smallest."""
    found = values(rounds, metric)
    return len(found) == AGREEING_ROUNDS and max(found) - min(found) <= max(TOLERANCE * min(found), NOISE.get(metric, 0))


def finished(rounds: Sequence[Round], metrics: Sequence[Metric], rounds_max: int, seconds_max: float) -> bool:
    out_of_time = len(rounds) >= ROUNDS_BEFORE_TIME_LIMIT and sum(each.seconds for each in rounds) >= seconds_max
    failures = sum(each.error is not None for each in rounds)
    return all(agree(rounds, metric) for metric in metrics) or len(rounds) >= rounds_max or out_of_time or failures >= FAILURES_MAX
