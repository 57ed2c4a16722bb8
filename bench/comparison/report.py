"""The results as text, Markdown and JSON. Pure."""

import json
from dataclasses import asdict, dataclass, field

from .rounds import Round, agree, counted, median, values
from .rows import Metric, Row, Workload

BASELINE = "kafka"


@dataclass
class Results:
    """`about` describes the run; `subjects` has the version of each label; `rounds` has every round, failed or not."""

    about: str
    subjects: dict[str, str]
    rows: list[Row]
    rounds: dict[tuple[str, Workload], list[Round]] = field(default_factory=dict)

    def of(self, subject: str, row: Row) -> list[Round]:
        return self.rounds.get((subject, row.workload), [])

    def baseline(self) -> str:
        return BASELINE if BASELINE in self.subjects else next(iter(self.subjects))

    def ratio(self, subject: str, row: Row, metric: Metric) -> float | None:
        own, base = (median(self.of(each, row), metric) for each in (subject, self.baseline()))
        return own / base if own is not None and base else None

    def failed(self) -> bool:
        return any(each.error is not None for rounds in self.rounds.values() for each in rounds)


def number(value: float | None) -> str:
    if value is None:
        return "-"
    return f"{value:,.0f}" if value >= 100 else f"{value:.1f}" if value >= 10 else f"{value:.2f}"


def cell(rounds: list[Round], metric: Metric, must_agree: bool) -> str:
    value, failed = median(rounds, metric), any(each.error is not None for each in rounds)
    if value is None:
        return "failed" if failed else "-"
    return ("!" if failed else "") + ("~" if must_agree and not agree(rounds, metric) else "") + number(value)


def table(results: Results) -> list[list[str]]:
    others = [subject for subject in results.subjects if subject != results.baseline()]
    lines = [["row", "figure", *results.subjects, *(f"{subject} / {results.baseline()}" for subject in others)]]
    for row in results.rows:
        for index, metric in enumerate(row.metrics):
            cells = [cell(results.of(subject, row), metric, index == 0) for subject in results.subjects]
            ratios = [number(results.ratio(subject, row, metric)) for subject in others]
            lines.append(["" if index else row.name, metric.value, *cells, *ratios])
    return lines


def notes(results: Results) -> list[str]:
    found = [f"{subject}: {version}" for subject, version in results.subjects.items()]
    for row in results.rows:
        for subject in results.subjects:
            rounds, where = results.of(subject, row), f"{row.name}, {subject}"
            found += [f"! {where}: round {index} failed: {each.error}" for index, each in enumerate(rounds, 1) if each.error is not None]
            if (last := values(rounds, row.metrics[0])) and not agree(rounds, row.metrics[0]):
                figures = ", ".join(map(number, last))
                found.append(f"~ {where}: ended with round {len(rounds)}, before three rounds agreed within 10 %: {figures}")
            found += dict.fromkeys(f"{where}: {warning}" for each in counted(rounds) for warning in each.warnings)
    return found


def text(results: Results) -> str:
    lines = table(results)
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    aligned = ["  ".join(each.ljust(widths[at]) if at < 2 else each.rjust(widths[at]) for at, each in enumerate(line)) for line in lines]
    return "\n".join([results.about, "", *aligned, "", *notes(results), ""])


def markdown(results: Results) -> str:
    head, *body = table(results)
    lines = [f"| {' | '.join(line)} |" for line in (head, ["---"] * 2 + ["---:"] * (len(head) - 2), *body)]
    return "\n".join([results.about, "", *lines, "", *(f"- {note}" for note in notes(results)), ""])


def as_json(results: Results) -> str:
    def series(subject: str, row: Row) -> dict[str, object]:
        rounds = results.of(subject, row)
        return {
            "medians": {metric.name.lower(): median(rounds, metric) for metric in row.metrics},
            "ratios": {metric.name.lower(): results.ratio(subject, row, metric) for metric in row.metrics},
            "agreed": agree(rounds, row.metrics[0]),
            "rounds": [asdict(each) | {"figures": {key.name.lower(): value for key, value in each.figures.items()}} for each in rounds],
        }

    rows = {
        row.name: {
            "workload": asdict(row.workload) | {"scenario": row.workload.scenario.name.lower()},
            "subjects": {subject: series(subject, row) for subject in results.subjects if results.of(subject, row)},
        }
        for row in results.rows
    }
    units = {metric.name.lower(): metric.value for metric in Metric}
    whole = {"about": results.about, "subjects": results.subjects, "baseline": results.baseline(), "units": units, "rows": rows}
    return json.dumps(whole, indent=1) + "\n"
