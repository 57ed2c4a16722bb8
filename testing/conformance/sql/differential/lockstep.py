"""Runs the steps of a sequence on both servers. Invariant: after a step that does not end the sequence, both have the same state.

Klamm goes first. If it gives an error, PostgreSQL only tries the step, to tell a refusal from an error on both sides.
"""

import enum
import re
from dataclasses import dataclass, replace

from .results import Result, difference
from .servers import CONNECTION_LOST, Failure, Pair, Servers
from .tree import Node, is_ordered, render
from .verdicts import SAME, Outcome, Verdict, refusal, show

# Klamm must not perform what PostgreSQL rejects for: a constraint, a text's length, a read-only or failed transaction, a missing
# savepoint, a missing or existing table, the wrong kind of object.
REJECTIONS = ("23", "22001", "25006", "25P02", "3B001", "42P01", "42P07", "42809")
# Other errors of data count only for a plain write. In an expression they may depend on a type's width or on the order of evaluation.
PLAIN_REJECTIONS = ("22",)
NOT_SUPPORTED = "0A000"
COUNTED = re.compile(r"(INSERT|UPDATE|DELETE)\b")


class Role(enum.Enum):
    WRITE = enum.auto()
    # A write whose values can fail only when they are assigned to their columns.
    PLAIN_WRITE = enum.auto()
    # BEGIN, COMMIT and so on.
    CONTROL = enum.auto()
    READ = enum.auto()
    # Reads a whole table after a change. It is not counted as a statement unless it fails.
    CHECK = enum.auto()
    DISCONNECT = enum.auto()


@dataclass(frozen=True)
class Step:
    role: Role
    node: Node
    is_on_second_connection: bool = False

    def __str__(self) -> str:
        if self.role == Role.DISCONNECT:
            return "-- the connection is dropped"
        return show(self.node) + " -- on a second connection" * self.is_on_second_connection


@dataclass(frozen=True)
class StepResult:
    verdict: Verdict
    # The servers may now have different states, so the sequence must end.
    has_diverged: bool = False
    # At least one server gave an error.
    has_error: bool = False


def is_rejection(step: Step, failure: Failure) -> bool:
    sqlstates = REJECTIONS + PLAIN_REJECTIONS * (step.role == Role.PLAIN_WRITE)
    return failure.sqlstate.startswith(sqlstates) or "cannot affect row a second time" in failure.message


def try_on_postgres(pair: Pair, sql: str, parameters: list[object]) -> Result | Failure:
    """Runs a statement without effect, and fails PostgreSQL's transaction if Klamm's has failed or if the statement does."""
    postgres = pair.postgres
    if postgres.transaction_status == "INERROR":
        return postgres.run(sql, parameters)
    is_open = postgres.transaction_status == "INTRANS"
    postgres.must("SAVEPOINT trial" if is_open else "BEGIN")
    result = postgres.run(sql, parameters)
    postgres.must("ROLLBACK TO trial; RELEASE trial" if is_open else "ROLLBACK")
    if is_open and (pair.klamm.transaction_status == "INERROR" or isinstance(result, Failure)):
        postgres.run("SELECT 1 / 0")
    return result


def judge_failure(pair: Pair, step: Step, failure: Failure) -> StepResult:
    sql, parameters = render(step.node)
    # A statement that controls transactions can't be tried within one.
    expected = pair.postgres.run(sql) if step.role == Role.CONTROL else try_on_postgres(pair, sql, parameters)
    verdict = refusal(failure)
    if failure.sqlstate == CONNECTION_LOST:
        return StepResult(verdict, has_diverged=True)
    if isinstance(expected, Failure):
        # Klamm may refuse a feature without failing the transaction, and so before it comes to PostgreSQL's error.
        has_diverged = failure.sqlstate == NOT_SUPPORTED and pair.klamm.transaction_status != pair.postgres.transaction_status
        return StepResult(SAME if is_rejection(step, expected) else Verdict(Outcome.SKIPPED, expected.message), has_diverged)
    if step.role == Role.CHECK and verdict.outcome == Outcome.REFUSED and re.search("not found|not exist", failure.message):
        verdict = Verdict(Outcome.DIFFERENT, f"PostgreSQL has {len(expected.rows)} rows; Klamm: {failure.message}")
        return StepResult(verdict, has_diverged=True)
    return StepResult(verdict, has_diverged=step.role == Role.CONTROL)


def judge_success(pair: Pair, step: Step, actual: Result) -> StepResult:
    sql, parameters = render(step.node)
    expected = pair.postgres.run(sql, parameters)
    if isinstance(expected, Failure):
        if is_rejection(step, expected):
            verdict = Verdict(Outcome.DIFFERENT, f"PostgreSQL: {expected.message}\nKlamm: {actual.command_tag}")
            return StepResult(verdict, has_diverged=True, has_error=True)
        is_harmless = step.role in (Role.READ, Role.CHECK) and pair.postgres.transaction_status == "IDLE"
        return StepResult(Verdict(Outcome.SKIPPED, expected.message), has_diverged=not is_harmless, has_error=True)
    detail = difference(expected, actual, is_ordered(step.node)) if expected.names else None
    if (COUNTED.match(sql) or sql == "COMMIT") and expected.command_tag != actual.command_tag:
        detail = f"PostgreSQL: {expected.command_tag}\nKlamm: {actual.command_tag}"
    if detail:
        return StepResult(Verdict(Outcome.DIFFERENT, detail), has_diverged=step.role != Role.READ)
    return StepResult(SAME)


def run_step(servers: Servers, step: Step) -> StepResult:
    pair = servers.second if step.is_on_second_connection else servers.main
    if step.role == Role.DISCONNECT:
        pair.close()
        return StepResult(SAME)
    actual = pair.klamm.run(*render(step.node))
    result = (
        replace(judge_failure(pair, step, actual), has_error=True) if isinstance(actual, Failure) else judge_success(pair, step, actual)
    )
    statuses = pair.postgres.transaction_status, pair.klamm.transaction_status
    if statuses[0] != statuses[1] and not result.has_diverged:
        verdict = Verdict(Outcome.DIFFERENT, "the transaction is {} in PostgreSQL, and {} in Klamm".format(*statuses))
        return replace(result, verdict=verdict, has_diverged=True)
    return result
