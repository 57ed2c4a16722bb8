"""Random expressions of a given type, over the values that are in scope."""

import re
from collections.abc import Callable
from dataclasses import dataclass, replace

from . import forms
from .rng import Rng
from .tree import Node, Type, expression
from .values import SORTABLE, comparable, constant, untyped_literal

HOLE = re.compile(r"\{([a-z_]+)(!?)\}")
TYPE_WEIGHTS = {
    **{Type.INT: 10, Type.BIGINT: 3, Type.DECIMAL: 8, Type.REAL: 1, Type.DOUBLE: 3, Type.BOOL: 7, Type.TEXT: 10, Type.DATE: 4},
    **{Type.TIME: 1, Type.TIMESTAMP: 5, Type.TIMESTAMPTZ: 3, Type.INTERVAL: 4, Type.INTS: 0.5, Type.TEXTS: 0.4, Type.APPROXIMATE: 4},
}
SORTABLE_WEIGHTS = {type: TYPE_WEIGHTS[type] for type in SORTABLE}
COMPARED_WEIGHTS = SORTABLE_WEIGHTS | {Type.BOOL: 1, Type.INTERVAL: 2}


@dataclass(frozen=True)
class Scope:
    # The columns of FROM; after grouping, the keys and the aggregates.
    values: tuple[Node, ...] = ()
    # Values that together identify a row, or None if there are no such.
    keys: tuple[Node, ...] | None = None
    # The columns of the enclosing queries.
    outer: tuple[Node, ...] = ()
    # Makes a subquery of the given type. None where there must be none.
    subquery: Callable[[Type, Scope], Node] | None = None

    def local(self) -> Scope:
        """The scope of an aggregate's arguments, in which a column of an enclosing query would move the aggregate to that query."""
        return replace(self, outer=(), subquery=None)


@dataclass(frozen=True)
class Expressions:
    rng: Rng
    # Some constants are bound parameters.
    may_bind: bool = False

    def leaf(self, type: Type, scope: Scope, column_share: float = 0.7) -> Node:
        if type == Type.APPROXIMATE:
            return self.fill(type, "{exact!} / {factor}", scope, 0)
        values = scope.outer if scope.outer and self.rng.chance(0.08) else scope.values
        matching = [value for value in values if value.type == type]
        if matching and self.rng.chance(column_share):
            return self.rng.choice(matching)
        return constant(self.rng, type, self.may_bind)

    def of_type(self, type: Type, scope: Scope, depth: int, column_share: float = 0.9) -> Node:
        """An expression with at most `depth` levels of operators."""
        if depth <= 0:
            return self.leaf(type, scope, column_share)
        if scope.subquery and type in SORTABLE and self.rng.chance(0.03):
            return scope.subquery(type, scope)
        if type == Type.BOOL and self.rng.chance(0.62):
            compared = self.rng.weighted(COMPARED_WEIGHTS)
            if scope.values and self.rng.chance(0.6):
                compared = self.value(scope).type
            return self.fill(type, self.rng.weighted(forms.PREDICATE_WEIGHTS), scope, depth - 1, compared)
        return self.fill(type, self.rng.weighted(forms.WEIGHTS[type]), scope, depth - 1)

    def fill(self, type: Type, template: str, scope: Scope, depth: int, same: Type | None = None) -> Node:
        """Fills the holes of a template in the notation of `forms`. The first operand is a column more often than the others."""
        children: list[Node] = []
        same = same or type

        def fill_hole(match: re.Match[str]) -> str:
            name, is_leaf = match[1], bool(match[2])
            if name in forms.WORDS:
                return self.rng.choice(forms.WORDS[name])
            if name == "untyped":
                children.append(untyped_literal(self.rng, same))
                return "{}"
            child = same if name == "same" else comparable(self.rng, same) if name == "other" else self.rng.choice(forms.FAMILIES[name])
            levels = 0 if is_leaf else self.rng.randint(0, depth)
            if name == "bool" and not is_leaf and self.rng.chance(0.85):
                levels = max(depth, 1)  # A condition is rarely a bare column.
            children.append(self.of_type(child, scope, levels, 0.45 if children else 0.92))
            return "{}"

        return expression(type, HOLE.sub(fill_hole, template), *children)

    def value(self, scope: Scope) -> Node:
        """A sortable value of the scope, or a constant if it has none."""
        sortable = [value for value in scope.values if value.type in SORTABLE]
        return self.rng.choice(sortable) if sortable else constant(self.rng, Type.INT)

    def predicate(self, scope: Scope) -> Node:
        return self.of_type(Type.BOOL, scope, self.rng.one_of(1, 1, 1, 2, 2, 3))

    def output(self, scope: Scope, depth: int, is_sortable: bool) -> Node:
        if depth == 0:
            return self.value(scope)
        return self.of_type(self.rng.weighted(SORTABLE_WEIGHTS if is_sortable else TYPE_WEIGHTS), scope, depth)

    def key(self, scope: Scope) -> Node:
        """Something to group or sort by. It is never a bare constant, which would be taken for a column's position."""
        if self.rng.chance(0.3):
            key = self.output(scope.local(), self.rng.one_of(1, 1, 2), is_sortable=True)
            if any(node.is_column for node in key.walk()):
                return key
        return self.value(scope)

    def direction(self) -> str:
        return self.rng.one_of("", "", " ASC", " DESC", " DESC") + self.rng.one_of("", "", "", " NULLS FIRST", " NULLS LAST")
