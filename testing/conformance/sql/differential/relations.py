"""The FROM clause: tables, derived tables and joins."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from .expressions import Expressions, Scope
from .schema import Column, Table
from .tree import Node, Type, column, expression, render, syntax
from .values import POOLS, comparable, literal

JOINS = {"JOIN": 5, "INNER JOIN": 1, "LEFT JOIN": 6, "RIGHT JOIN": 2, "FULL JOIN": 2}


@dataclass(frozen=True)
class Query:
    node: Node
    columns: tuple[Column, ...]


@dataclass(frozen=True)
class Relation:
    node: Node
    columns: tuple[Node, ...]
    # As in `Scope`.
    keys: tuple[Node, ...] | None = None


def name_of(column: Node) -> str:
    return render(column)[0].rpartition(".")[2]


def correlation(make: Expressions, left: tuple[Node, ...], right: tuple[Node, ...], equality_share: float = 0.8) -> Node:
    """A comparison of a column from each side; mostly of those that have many equal values."""
    rng = make.rng
    likely_left, likely_right = ([each for each in side if name_of(each) in ("k", "id")] or side for side in (left, right))
    is_likely = rng.chance(0.6)
    first = rng.choice(likely_left if is_likely else left)
    type = comparable(rng, first.type)
    matching = [each for each in (likely_right if is_likely else right) if each.type in (type, first.type)]
    second = rng.choice(matching) if matching else make.of_type(first.type, Scope(right), 1)
    operator = "=" if rng.chance(equality_share) else rng.one_of("<", "<=", ">", ">=", "<>", "IS NOT DISTINCT FROM")
    return expression(Type.BOOL, f"{{}} {operator} {{}}", first, second)


@dataclass(frozen=True)
class Relations:
    make: Expressions
    tables: list[Table]
    numbers: Iterator[int]
    # Makes the query of a derived table, which may refer to the given columns. None if queries are nested deeply enough.
    derive: Callable[[tuple[Node, ...]], Query] | None

    def aliased(self, template: str, columns: tuple[Column, ...], *children: Node, has_key: bool = False) -> Relation:
        """`template` has `@` in place of the alias."""
        alias = f"a{next(self.numbers)}"
        nodes = tuple(column(each.type, f"{alias}.{each.name}") for each in columns)
        return Relation(syntax(template.replace("@", alias), *children, type=Type.RELATION), nodes, nodes[:1] if has_key else None)

    def table(self, table: Table | None = None) -> Relation:
        table = table or self.make.rng.choice(self.tables)
        return self.aliased(f"{table.name} @", table.columns, has_key=table.has_key)

    def constant(self) -> Relation:
        rng = self.make.rng
        number, text = Column("k", Type.INT), Column("s", Type.TEXT)
        match rng.one_of("values", "values", "series", "unnest"):
            case "values":
                cells = [[literal(each.type, rng.choice(POOLS[each.type])) for each in (number, text)] for _ in range(2)]
                return self.aliased("(VALUES ({}, {}), ({}, {}), (NULL, 'a'), (1, NULL)) @(k, s)", (number, text), *cells[0], *cells[1])
            case "series":
                return self.aliased(f"generate_series({rng.one_of('0, 4', '1, 10, 3', '3, 1, -1', '2, 1')}) @(k)", (number,), has_key=True)
            case _:
                return self.aliased("unnest({}) @(k)", (number,), self.make.of_type(Type.INTS, Scope(), 1))

    def primary(self, derived_share: float) -> Relation:
        if self.derive and self.make.rng.chance(derived_share):
            query = self.derive(())
            return self.aliased("({}) @", query.columns, query.node)
        return self.constant() if self.make.rng.chance(0.03) else self.table()

    def join(self, left: Relation, is_first: bool) -> Relation:
        """Only the first join may be a product, which keeps results small."""
        rng = self.make.rng
        if self.derive and rng.chance(0.08):
            query = self.derive(left.columns)
            right = self.aliased("({}) @", query.columns, query.node)
            template = rng.one_of("{} CROSS JOIN LATERAL {}", "{} LEFT JOIN LATERAL {} ON true", "{} JOIN LATERAL {} ON true")
            return Relation(syntax(template, left.node, right.node, type=Type.RELATION), left.columns + right.columns)
        right = self.primary(0.12)
        kind, columns = rng.weighted(JOINS), left.columns + right.columns
        keys = left.keys + right.keys if left.keys and right.keys else None
        shared = [each for each in left.columns if name_of(each) in map(name_of, right.columns)] if is_first else []
        if shared and rng.chance(0.15):
            merged = {name_of(each): each.type for each in [rng.choice(shared[:2]), rng.choice(shared)][: rng.one_of(1, 1, 2)]}
            node = syntax(f"{{}} {kind} {{}} USING ({', '.join(merged)})", left.node, right.node, type=Type.RELATION)
            return Relation(node, columns + tuple(column(type, name) for name, type in merged.items()) * 4, keys)
        if is_first and rng.chance(0.06):
            return Relation(syntax("{} CROSS JOIN {}", left.node, right.node, type=Type.RELATION), columns, keys)
        # PostgreSQL's FULL JOIN needs an equality.
        is_free = is_first and kind != "FULL JOIN"
        condition = correlation(self.make, left.columns, right.columns, 0.8 if is_free else 1)
        if rng.chance(0.35):
            further = correlation(self.make, left.columns, right.columns, 0.4) if rng.chance(0.4) else self.make.predicate(Scope(columns))
            condition = expression(Type.BOOL, "{} OR {}" if is_free and rng.chance(0.2) else "{} AND {}", condition, further)
        return Relation(syntax(f"{{}} {kind} {{}} ON {{}}", left.node, right.node, condition, type=Type.RELATION), columns, keys)

    def source(self, join_count: int, first: Relation) -> Relation:
        relation = first
        for number in range(join_count):
            if number:
                # A further table could make the unqualified columns of USING ambiguous.
                relation = Relation(relation.node, tuple(each for each in relation.columns if "." in render(each)[0]), relation.keys)
            relation = self.join(relation, number == 0)
        return relation
