"""Makes a statement smaller while it still shows a fault. A candidate that is not valid SQL costs only a round trip to PostgreSQL."""

import functools
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace

from .tree import EMPTY, Node, Type, render
from .values import POOLS, literal

# A descendant of the same type can't stand in for these: syntax has many forms, and an interval may be one that must not be sorted.
IRREPLACEABLE = {Type.SYNTAX, Type.INTERVAL}


@dataclass(frozen=True)
class Budget:
    deadline: float

    @staticmethod
    def of_seconds(seconds: float) -> Budget:
        return Budget(time.monotonic() + seconds)

    @property
    def is_spent(self) -> bool:
        return time.monotonic() >= self.deadline


def substitute(root: Node, replacements: dict[Node, Node]) -> Node:
    """Replaces every occurrence. A node that occurred twice is still one node afterwards."""
    done = dict(replacements)

    def rebuild(node: Node) -> Node:
        if node not in done:
            parts = tuple(part if isinstance(part, str) else (rebuild(part[0]), part[1]) for part in node.parts)
            done[node] = node if parts == node.parts else replace(node, parts=parts)
        return done[node]

    return rebuild(root)


def edits(root: Node) -> Iterator[dict[Node, Node]]:
    nodes = list(dict.fromkeys(root.walk()))
    for node in nodes:
        if node.is_optional:
            yield dict.fromkeys([each for each in nodes if each.tag == node.tag] if node.tag else [node], EMPTY)
        if node.type == Type.SYNTAX or not node.children:
            continue
        descendants = node.children if node.type in IRREPLACEABLE else list(node.walk())[1:]
        yield from ({node: each} for each in descendants if each.type == node.type)
        if node.type in POOLS:
            yield {node: literal(node.type, POOLS[node.type][0 if node.type == Type.BOOL else 1])}


def operand_edits(root: Node) -> Iterator[dict[Node, Node]]:
    """Replaces an output column with an operand of any type, where no DISTINCT, ORDER BY or set operation compares the outputs."""
    clauses = root.children
    if root.separator != " " or any(clause.is_total_order or clause.parts == ("DISTINCT",) for clause in clauses):
        return
    for item in (item for clause in clauses for item in clause.children if item.tag and item.children):
        value = item.children[0]
        yield from ({item: substitute(item, {value: each})} for each in value.children if each.type in POOLS and each.type != value.type)


def has_empty_list(root: Node) -> bool:
    return any(node.separator == ", " and all(child is EMPTY for child in node.children) for node in root.walk())


def shrink(root: Node, shows_fault: Callable[[Node], bool | None], budget: Budget) -> Node:
    """Applies the edit that saves the most text and still shows the fault, until none does.

    `shows_fault` gives None for invalid SQL. Only such an edit is tried again, since what referred to its node may be gone by then.
    """
    failed: set[tuple[str, ...]] = set()
    while not budget.is_spent:
        text = functools.cache(lambda node: render(node)[0])
        savings = [
            (sum(len(text(old)) - len(text(new)) for old, new in edit.items()), edit) for edit in [*edits(root), *operand_edits(root)]
        ]
        for saving, edit in sorted(savings, key=lambda each: -each[0]):
            if saving <= 0 or budget.is_spent:
                return root
            key = tuple(text(node) for pair in edit.items() for node in pair)
            if key in failed or has_empty_list(candidate := substitute(root, edit)):
                continue
            if is_faulty := shows_fault(candidate):
                root = candidate
                break
            if is_faulty is not None:
                failed.add(key)
        else:
            break
    return root
