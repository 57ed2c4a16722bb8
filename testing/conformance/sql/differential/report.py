"""Counts the verdicts, and prints differences at once and refusals in groups at the end."""

import re
from collections import Counter
from dataclasses import dataclass, field

from .verdicts import Outcome, Verdict

MESSAGE_CHARS_MAX = 110


def normalize(message: str) -> str:
    """An error's message without the names, values and plans of the particular statement."""
    text = message.partition("\n")[0]
    text = re.sub(r"(?<=[ (])(?!'\w+')(\"[^\"]*\"|'[^']*')", "…", text)
    text = re.sub(r"\b(a\d+|t\d|topic\d)\.\w+", "COLUMN", text)
    text = re.sub(r"(\w) ?[({\[].*", r"\1 …", text)
    return re.sub(r"(?<![A-Za-z\d])-?\d[\d.]*|(?<=\b[acw])\d+|(?<=_)\d+", "N", text)[:MESSAGE_CHARS_MAX]


@dataclass
class Group:
    count: int
    seed: int
    example: str
    message: str


@dataclass
class Report:
    counts: Counter[Outcome] = field(default_factory=Counter)
    groups: dict[tuple[Outcome, str], Group] = field(default_factory=dict)

    def add(self, seed: int, label: str, sql: str, verdict: Verdict) -> None:
        self.counts[verdict.outcome] += 1
        if verdict.outcome == Outcome.DIFFERENT:
            lines = "".join(f"  {line}\n" for line in [*sql.splitlines(), *(f"-- {line}" for line in verdict.detail.splitlines())])
            print(f"DIFFERENT seed {seed}, {label}\n{lines}", flush=True)
        elif verdict.outcome != Outcome.SAME:
            self.add_example(seed, sql, verdict).count += 1

    def add_example(self, seed: int, sql: str, verdict: Verdict) -> Group:
        group = self.groups.setdefault((verdict.outcome, normalize(verdict.detail)), Group(0, seed, sql, verdict.detail))
        if len(sql) < len(group.example):
            group.seed, group.example, group.message = seed, sql, verdict.detail
        return group

    def is_new(self, verdict: Verdict) -> bool:
        return (verdict.outcome, normalize(verdict.detail)) not in self.groups

    @property
    def compared_count(self) -> int:
        return self.counts.total() - self.counts[Outcome.SKIPPED]

    @property
    def refused_share(self) -> float:
        """Of the statements that PostgreSQL accepts, with internal errors."""
        return (self.counts[Outcome.REFUSED] + self.counts[Outcome.INTERNAL]) / max(self.compared_count, 1)

    @property
    def skipped_share(self) -> float:
        return self.counts[Outcome.SKIPPED] / max(self.counts.total(), 1)

    def print_summary(self, shows_skipped: bool = False) -> None:
        for outcome in [Outcome.SKIPPED] * shows_skipped + [Outcome.REFUSED, Outcome.INTERNAL]:
            groups = [group for (kind, _), group in self.groups.items() if kind == outcome]
            for group in sorted(groups, key=lambda group: -group.count):
                message = " ".join(group.message.split())[:240]
                print(f"{outcome.name} {group.count} times: {message}\n  seed {group.seed}: {group.example}")
        same, different, refused, internal, skipped = (self.counts[outcome] for outcome in Outcome)
        print(
            f"{self.compared_count} statements: {same} same, {different} different, {refused} refused, {internal} internal errors or "
            f"panics; refusals {self.refused_share:.1%}; {skipped} more skipped ({self.skipped_share:.1%})",
            flush=True,
        )
