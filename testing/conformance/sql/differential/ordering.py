"""ORDER BY, LIMIT, OFFSET and FETCH. Every order is total: rows are tied only if they are equal."""

from dataclasses import replace

from .expressions import Expressions
from .tree import EMPTY, Node, listed, optional, syntax

LIMITS = {
    **{" LIMIT {count}": 8, " LIMIT {count} OFFSET {skip}": 3, " OFFSET {skip}": 1, " FETCH FIRST {count} ROWS ONLY": 1},
    **{" OFFSET {skip} ROWS FETCH NEXT {count} ROWS ONLY": 0.5, " LIMIT ALL": 0.1, " FETCH FIRST ROW ONLY": 0.2},
}


def limit(make: Expressions, share: float) -> Node:
    rng = make.rng
    if not rng.chance(share):
        return EMPTY
    return optional(rng.weighted(LIMITS).format(count=rng.one_of(0, 1, 1, 2, 2, 3, 3, 5, 5, 10), skip=rng.one_of(0, 1, 1, 2, 5)))


def by_outputs(make: Expressions, names: list[str]) -> list[Node]:
    """Terms for all output columns. The shrinker drops each with its column."""
    return [syntax(name + make.direction(), tag=name) for name in make.rng.sample(names, len(names))]


def order_by(terms: list[Node], limit: Node, is_optional: bool = True) -> Node:
    return replace(syntax("ORDER BY {}{}", listed(terms), limit, is_optional=is_optional), is_total_order=True)
