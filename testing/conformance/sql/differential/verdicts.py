"""The verdict on a statement, and how a query gets it."""

import enum
import re
from dataclasses import dataclass

from .results import difference
from .servers import CONNECTION_LOST, Failure, Pair
from .tree import Node, is_ordered, render

INTERNAL = re.compile(r"internal error|panic|bug in DataFusion", re.IGNORECASE)


class Outcome(enum.Enum):
    SAME = "same"
    DIFFERENT = "different"
    # PostgreSQL accepts the statement, and Klamm gives an error.
    REFUSED = "refused"
    # The same, but the error is an internal one, a panic, a crash or a timeout.
    INTERNAL = "internal"
    # PostgreSQL gives an error.
    SKIPPED = "skipped"


@dataclass(frozen=True)
class Verdict:
    outcome: Outcome
    # The differing rows, or the error's message.
    detail: str = ""


SAME = Verdict(Outcome.SAME)


def refusal(failure: Failure) -> Verdict:
    is_internal = failure.sqlstate == CONNECTION_LOST or INTERNAL.search(failure.message)
    return Verdict(Outcome.INTERNAL if is_internal else Outcome.REFUSED, failure.message)


def judge_query(pair: Pair, query: Node, repeat: int) -> Verdict:
    sql, parameters = render(query)
    expected = pair.postgres.run(sql, parameters)
    if isinstance(expected, Failure):
        return Verdict(Outcome.SKIPPED, expected.message)
    for run in range(repeat):
        actual = pair.klamm.run(sql, parameters)
        if isinstance(actual, Failure):
            return refusal(actual)
        if detail := difference(expected, actual, is_ordered(query)):
            return Verdict(Outcome.DIFFERENT, detail + f"\nonly in run {run + 1}, so probably a race" * (run > 0))
    return SAME


def show(statement: Node) -> str:
    sql, parameters = render(statement)
    values = ", ".join(f"${number} = {value!r}" for number, value in enumerate(parameters, 1))
    return f"{sql};" + f" -- {values}" * bool(values)
