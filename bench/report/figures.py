"""The tables and charts of the manual, from the JSON of each benchmark. Pure."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from brokers.errors import BenchError
from comparison import mirror
from comparison.report import cell, number
from comparison.rounds import Round, counted, median
from comparison.rows import Metric
from object_cost import scenarios as cost

from .chart import bars

# The parsed JSON of each benchmark, by the name of its step.
Results = Mapping[str, Any]
SUBJECTS = ("klamm", "kafka")
# The steps that run `compare-brokers`.
COMPARISONS = ("production-x1", "production-x3", "brokers", "single-records")


@dataclass(frozen=True)
class Figure:
    """One figure of a row of `compare-brokers`, for both subjects."""

    label: str
    row: str
    metric: Metric

    def rounds(self, results: Results) -> list[list[Round]]:
        subjects = next(rows[self.row] for step in COMPARISONS if self.row in (rows := results[step]["rows"]))["subjects"]
        return [[round_of(each) for each in subjects[subject]["rounds"]] for subject in SUBJECTS]

    def values(self, results: Results) -> list[float]:
        values = [value for rounds in self.rounds(results) if (value := median(rounds, self.metric)) is not None]
        if len(values) < len(SUBJECTS):
            raise BenchError(f"the row {self.row} has no figure for {self.metric.value!r}")
        return values

    def cells(self, results: Results) -> list[str]:
        return [cell(rounds, self.metric, must_agree=True) for rounds in self.rounds(results)]

    def cells_and_ratio(self, results: Results) -> list[str]:
        """There is no ratio if a broker has failed, or has held no rate."""
        ours, theirs = (median(rounds, self.metric) for rounds in self.rounds(results))
        return [*self.cells(results), number(ours / theirs if ours is not None and theirs else None)]


LIGHT = {
    "one broker": "light-plain-x1",
    "one broker, TLS and lz4": "light-secure-x1",
    "three brokers": "light-plain-x3",
    "three brokers, TLS and lz4": "light-secure-x3",
}
PEAK = {"one broker": "peak-plain-x1"}
BULK = {
    "one broker, librdkafka": "librdkafka-none-x1",
    "one broker, Java": "java-none-x1",
    "three brokers, librdkafka": "librdkafka-none-x3",
    "three brokers, Java": "java-none-x3",
}
LATENCY = {
    "one broker, Java": "latency-java-1k-x1",
    "three brokers, Java": "latency-java-1k-x3",
    "one broker, 50 producers": "small-librdkafka-x1",
}
SINGLE_RECORDS = Figure("50 producers of single records, one broker: % of a core", "small-librdkafka-x1", Metric.BROKER_LOAD)
PARTITIONS = Figure("a consumer of 2,000 partitions, one broker: % of a core", "tail-2000-librdkafka-x1", Metric.BROKER_LOAD)
IDLE = Figure("three idle brokers: % of a core", "idle-x3", Metric.IDLE_CPU)
MEMORY = Figure("memory of three brokers while Java produces: MB", "java-none-x3", Metric.MEMORY)
START = Figure("start three brokers and create the first topic: seconds", "idle-x3", Metric.START)
FIRST_WRITE = Figure("until a broker accepts a write: seconds", "failover-x3", Metric.FIRST_WRITE)
OUTAGE = Figure("a producer's longest wait after a leader is killed: seconds", "failover-x3", Metric.OUTAGE)
# The lower value is the better one in each.
HEADLINES = (
    *(Figure(f"production load, {label}: % of a core", row, Metric.BROKER_LOAD) for label, row in LIGHT.items()),
    Figure("production load, one broker: p99, ms", "light-plain-x1", Metric.P99),
    Figure("production load, three brokers: p99, ms", "light-plain-x3", Metric.P99),
    Figure("produce from Java to one broker: CPU seconds per GB", "java-none-x1", Metric.PRODUCE_CPU),
    Figure("produce from Java to three brokers: CPU seconds per GB", "java-none-x3", Metric.PRODUCE_CPU),
    Figure("first read with Java from one broker: CPU seconds per GB", "java-none-x1", Metric.FIRST_READ_CPU),
    SINGLE_RECORDS,
    OUTAGE,
    MEMORY,
    START,
)


def round_of(stored: Mapping[str, Any]) -> Round:
    return Round(**{**stored, "figures": {Metric[name.upper()]: value for name, value in stored["figures"].items()}})


def has_only_kafka_failed(comparison: Mapping[str, Any]) -> bool:
    series = (pair for row in comparison["rows"].values() for pair in row["subjects"].items())
    return {subject for subject, each in series if any(one["error"] for one in each["rounds"])} == {"kafka"}


def table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [head, ["---", *["---:"] * (len(head) - 1)], *rows]
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def compared(results: Results, figures: Sequence[Figure]) -> str:
    return table(["", "Klamm", "Kafka", "ratio"], ([each.label, *each.cells_and_ratio(results)] for each in figures))


def grid(results: Results, title: str, rows: Mapping[str, str], columns: Mapping[str, Metric]) -> str:
    head = [title, *(word for name in columns for word in (f"{name}: Klamm", "Kafka", "ratio"))]

    def cells(label: str, row: str) -> list[str]:
        return [label, *(each for metric in columns.values() for each in Figure(label, row, metric).cells_and_ratio(results))]

    return table(head, (cells(label, row) for label, row in rows.items()))


def columns(runs: Mapping[str, Mapping[str, float | None]], labels: Mapping[str, str]) -> str:
    """A column for each run. `labels` has the label of each figure that is shown."""
    return table(["", *runs], ([label, *(number(run[name]) for run in runs.values())] for name, label in labels.items()))


def about(results: Results) -> str:
    machine, _, clients = results["brokers"]["about"].partition(". Medians")[0].partition("; ")
    klamm, kafka = (results["brokers"]["subjects"][subject] for subject in SUBJECTS)
    klamm, kafka = klamm.partition(" (")[0].capitalize(), kafka.partition(",")[0]
    machine = machine.partition(", Linux")[0].replace("), ", ") and ")
    return f"The machine had {machine} of memory. The versions were {klamm}, {kafka}, {clients}."


def production(results: Results) -> str:
    grids = (
        grid(results, "fixed rate", LIGHT, {"% of a core": Metric.BROKER_LOAD, "bytes written per byte": Metric.DISK_WRITTEN}),
        grid(results, "fixed rate", LIGHT, {"p50, ms": Metric.P50, "p99, ms": Metric.P99}),
        grid(results, "highest rate", PEAK, {"records/s": Metric.PEAK_RATE, "CPU µs/record": Metric.RECORD_CPU}),
    )
    return "\n\n".join(grids)


def growth(results: Results) -> str:
    runs = {case.removeprefix("x1, "): builds["klamm"] for case, builds in results["growth"]["runs"].items()}
    names = (Metric.PRODUCE_CPU.value, "idle, % of a core", Metric.MEMORY.value, "restart until all partitions respond, s")
    return columns(runs, {name: name for name in names})


def object_store(results: Results) -> str:
    loads = {"100 kB/s and ten groups": "object-budget", "one transaction after another": "object-transactions"}
    runs = {label: results[step]["runs"]["java"]["default"] for label, step in loads.items()}
    return columns(runs, {cost.P50: "p50, ms", cost.P99: "p99, ms", "puts/s": "puts a second", cost.DOLLARS: "requests, dollars a month"})


def mirrors(results: Results) -> str:
    (runs,) = results["mirror"]["runs"].values()
    labels = {mirror.RATE: "MB/s", mirror.TOTAL_CPU: "CPU seconds, with the target", "peak resident MB: the copier": "peak memory, MB"}
    return columns({"`klamm mirror`": runs["klamm"], "MirrorMaker 2": runs["MirrorMaker 2"]}, labels)


def fixtures(results: Results) -> str:
    runs = {"Klamm, median": results["fixtures"]["klamm"], "Kafka, once": results["fixtures"]["kafka"]}
    return columns(runs, {name: f"{name}, ms" for name in ("until the broker is ready", "whole test")})


def tables(results: Results) -> dict[str, str]:
    """The Markdown of each marked block, by its name."""
    return {
        "about": about(results),
        "headlines": compared(results, HEADLINES),
        "production": production(results),
        "produce": grid(results, "produce", BULK, {"CPU s/GB": Metric.PRODUCE_CPU, "MB/s": Metric.PRODUCE_RATE}),
        "first-read": grid(results, "first read", BULK, {"CPU s/GB": Metric.FIRST_READ_CPU}),
        "read": grid(results, "repeated read", BULK, {"CPU s/GB": Metric.READ_CPU, "MB/s": Metric.READ_RATE}),
        "latency": grid(results, "ms", LATENCY, {"p50": Metric.P50, "p99": Metric.P99}),
        "footprint": compared(results, (SINGLE_RECORDS, PARTITIONS, IDLE, MEMORY, START)),
        "failover": compared(results, (FIRST_WRITE, OUTAGE)),
        "growth": growth(results),
        "object-store": object_store(results),
        "mirror": mirrors(results),
        "fixtures": fixtures(results),
    }


def charts(results: Results) -> dict[str, str]:
    """The SVG of each chart, by the name of its file."""

    def draw(title: str, rows: Mapping[str, str], metrics: Mapping[str, Metric]) -> str:
        figures = [Figure(f"{name}, {label}", row, metric) for name, metric in metrics.items() for label, row in rows.items()]
        return bars(f"{title} (less is better)", [(each.label, each.values(results)) for each in figures])

    return {
        "cpu.svg": draw("The brokers' CPU seconds per GB", BULK, {"produce": Metric.PRODUCE_CPU, "first read": Metric.FIRST_READ_CPU}),
        "latency.svg": draw("Milliseconds until a record is acknowledged", LATENCY, {"p50": Metric.P50, "p99": Metric.P99}),
    }


def warnings(results: Results) -> Iterator[str]:
    """Each disturbance of a round that counts."""
    for step in COMPARISONS:
        for name, row in results[step]["rows"].items():
            for subject, series in row["subjects"].items():
                rounds = counted([round_of(each) for each in series["rounds"]])
                yield from dict.fromkeys(f"{name}, {subject}: {warning}" for each in rounds for warning in each.warnings)
