"""Runs the statements of each seed on both servers. A query depends only on its seed, its kind and its number."""

import itertools
import math
from collections.abc import Iterable
from dataclasses import dataclass

from . import queries
from .lockstep import Role, Step, run_step
from .replay import Replayer
from .report import Report, normalize
from .rng import Rng
from .schema import Schema, random_schema
from .sequences import Sequence
from .servers import Failure, Servers, empty_servers, start_postgres
from .shrink import Budget, shrink
from .tree import Node, syntax
from .verdicts import Outcome, Verdict, judge_query, show

# The share of each kind among a seed's statements. Sequences have either no transactions or mostly those.
KINDS = queries.KINDS | {"write": 12, "transaction": 12}


@dataclass(frozen=True)
class Options:
    statements: int = 200
    kinds: tuple[str, ...] = tuple(KINDS)
    repeat: int = 2
    # For each difference, twice that for a sequence, and half for the first refusal with each message. 0 turns shrinking off.
    shrink_seconds: float = 4


@dataclass(frozen=True)
class SeedSearch:
    seed: int
    schema: Schema
    servers: Servers
    options: Options
    report: Report

    def set_up(self) -> bool:
        """False if the servers do not have the same rows afterwards."""
        for sql in self.schema.postgres_setup:
            self.servers.main.postgres.must(sql)
        for sql in self.schema.klamm_setup:
            if isinstance(failure := self.servers.main.klamm.run(sql), Failure):
                self.report.add(self.seed, "setup", sql, Verdict(Outcome.DIFFERENT, failure.message))
                return False
        for table in self.schema.tables:
            query = syntax(f"SELECT * FROM {table.name}")
            if (verdict := judge_query(self.servers.main, query, 1)).outcome != Outcome.SAME:
                self.report.add(self.seed, "setup", show(query), Verdict(Outcome.DIFFERENT, verdict.detail))
                return False
        return True

    def shrink_query(self, query: Node, verdict: Verdict) -> tuple[Node, Verdict]:
        is_different = verdict.outcome == Outcome.DIFFERENT
        verdicts = {query: verdict}

        def shows_fault(candidate: Node) -> bool | None:
            found = verdicts[candidate] = judge_query(self.servers.main, candidate, self.options.repeat if "race" in verdict.detail else 1)
            if found.outcome == Outcome.SKIPPED:
                return None
            return found.outcome == verdict.outcome and (is_different or normalize(found.detail) == normalize(verdict.detail))

        smallest = shrink(query, shows_fault, Budget.of_seconds(self.options.shrink_seconds / (1 if is_different else 2)))
        return smallest, verdicts[smallest]

    def run_query(self, kind: str, number: int) -> int:
        """Returns the count of its statements, like `run_sequence`."""
        query = queries.random_query(Rng(f"{self.seed} {kind} {number}"), self.schema.tables, kind)
        verdict = judge_query(self.servers.main, query, self.options.repeat)
        is_new_refusal = verdict.outcome in (Outcome.REFUSED, Outcome.INTERNAL) and self.report.is_new(verdict)
        if verdict.outcome == Outcome.DIFFERENT or is_new_refusal:
            query, verdict = self.shrink_query(query, verdict)
        self.report.add(self.seed, f"{kind} {number}", show(query), verdict)
        return 1

    def run_sequence(self, kind: str, number: int) -> int:
        """Returns the count of its statements."""
        prefix = f"{'x' if kind == 'transaction' else 's'}{number}_"
        sequence = Sequence(Rng(f"{self.seed} {kind} {number}"), prefix, self.schema.tables, self.servers.main.postgres)
        history: list[Step] = []
        error_count = 0
        for step in sequence.steps(has_transactions=kind == "transaction"):
            history.append(step)
            result = run_step(self.servers, step)
            error_count += result.has_error
            if result.verdict.outcome == Outcome.DIFFERENT:
                self.servers.main.close()
                replayer = Replayer(self.servers, prefix, history, result.verdict, error_count)
                replayer.shrink(Budget.of_seconds(self.options.shrink_seconds * 2))
                self.report.add(self.seed, f"{kind} {number}", "\n".join(map(str, replayer.steps)), replayer.verdict)
                break
            if step.role != Role.CHECK or result.verdict.outcome in (Outcome.REFUSED, Outcome.INTERNAL):
                self.report.add(self.seed, f"{kind} {number}", str(step), result.verdict)
            if result.has_diverged:
                self.servers.main.close()
                break
        return sum(step.role != Role.CHECK for step in history)

    def run(self) -> None:
        if not self.set_up():
            return
        total_weight = sum(KINDS[kind] for kind in self.options.kinds)
        for kind in self.options.kinds:
            remaining = math.ceil(self.options.statements * KINDS[kind] / total_weight)
            for number in itertools.count():
                if remaining <= 0:
                    break
                remaining -= self.run_query(kind, number) if kind in queries.KINDS else self.run_sequence(kind, number)


def search(seeds: Iterable[int], options: Options, report: Report) -> None:
    with start_postgres() as postgres_url:
        for seed in seeds:
            with empty_servers(postgres_url) as servers:
                SeedSearch(seed, random_schema(seed), servers, options, report).run()
