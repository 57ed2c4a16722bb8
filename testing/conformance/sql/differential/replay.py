"""Shrinks a sequence by replaying parts of it. Each replay has new names for its tables, since a cleanup could be faulty."""

import itertools
from collections.abc import Iterator
from dataclasses import dataclass, field, replace

from .lockstep import Role, Step, run_step
from .servers import Servers
from .shrink import Budget, shrink
from .tree import Node
from .verdicts import Outcome, Verdict


def renamed(node: Node, old: str, new: str) -> Node:
    done: dict[Node, Node] = {}

    def rebuild(node: Node) -> Node:
        if node not in done:
            parts = tuple(part.replace(old, new) if isinstance(part, str) else (rebuild(part[0]), part[1]) for part in node.parts)
            done[node] = replace(node, parts=parts)
        return done[node]

    return rebuild(node)


@dataclass
class Replayer:
    servers: Servers
    prefix: str
    # The smallest sequence so far, and the verdict on its last step.
    steps: list[Step]
    verdict: Verdict
    # How many of its steps give an error. A candidate with more has lost something that a later step needs.
    error_count: int
    numbers: Iterator[int] = field(default_factory=itertools.count)

    def accept(self, steps: list[Step]) -> bool:
        """Keeps the steps if they end in a difference, and reach it in lockstep."""
        prefix = f"r{next(self.numbers)}{self.prefix}"
        error_count = 0
        try:
            for number, step in enumerate(steps, 1):
                result = run_step(self.servers, replace(step, node=renamed(step.node, self.prefix, prefix)))
                error_count += result.has_error
                if error_count > self.error_count:
                    break
                if result.verdict.outcome == Outcome.DIFFERENT and number == len(steps):
                    self.steps, self.error_count = steps, error_count
                    self.verdict = replace(result.verdict, detail=result.verdict.detail.replace(prefix, self.prefix))
                    return True
                if result.has_diverged:
                    break
            return False
        finally:
            self.servers.main.close()

    def shrink(self, budget: Budget) -> None:
        if budget.is_spent:
            return
        self.accept([step for step in self.steps[:-1] if step.role not in (Role.CHECK, Role.READ)] + self.steps[-1:])
        for length in (4, 2, 1):
            for end in range(len(self.steps) - 1, length - 1, -length):
                if not budget.is_spent:
                    self.accept(self.steps[: end - length] + self.steps[end:])
        for at in reversed(range(len(self.steps))):

            def shows_fault(node: Node, at: int = at) -> bool:
                return self.accept([*self.steps[:at], replace(self.steps[at], node=node), *self.steps[at + 1 :]])

            shrink(self.steps[at].node, shows_fault, budget)
