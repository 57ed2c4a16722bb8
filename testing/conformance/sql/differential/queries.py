"""Whole queries: SELECT with its clauses, set operations, subqueries and common table expressions."""

import itertools
from collections.abc import Iterator
from dataclasses import dataclass, field, replace

from . import aggregates, ordering
from .expressions import Expressions, Scope
from .forms import WORDS
from .idioms import IDIOMS
from .relations import Query, Relation, Relations, correlation, name_of
from .results import APPROXIMATE_PREFIX
from .rng import Rng
from .schema import Column, Table
from .tree import EMPTY, Node, Type, column, expression, listed, optional, syntax
from .values import SORTABLE, comparable
from .windows import window

KINDS = {"expression": 28, "join": 13, "subquery": 18, "set": 7, "cte": 6, "aggregate": 15, "window": 13}
IDIOM_SHARES = {"expression": 0.03, "join": 0.12, "subquery": 0.08, "cte": 0.05, "aggregate": 0.2, "window": 0.15}
SET_OPERATORS = ["UNION", "UNION ALL", "UNION ALL", "INTERSECT", "INTERSECT ALL", "EXCEPT", "EXCEPT ALL"]


@dataclass(frozen=True)
class Shape:
    """What a SELECT must have. `kind` is the feature that it is sure to use; the others occur at random."""

    kind: str = ""
    # The output columns, if the context dictates them. They are sortable.
    columns: tuple[Column, ...] | None = None
    # Only the outermost query may return values that can't be sorted or grouped.
    is_outermost: bool = False
    # The columns of the enclosing queries, with which it is then correlated.
    outer: tuple[Node, ...] = ()
    # It returns at most one row.
    is_scalar: bool = False
    first_table: Table | None = None


@dataclass(frozen=True)
class Queries:
    """Makes the queries of one statement."""

    make: Expressions
    tables: list[Table]
    # Levels of queries that may still be nested in this one.
    nesting: int = 2
    numbers: Iterator[int] = field(default_factory=lambda: itertools.count(1))

    @property
    def rng(self) -> Rng:
        return self.make.rng

    def nested(self) -> Queries:
        return replace(self, nesting=self.nesting - 1)

    def relations(self) -> Relations:
        def derive(outer: tuple[Node, ...]) -> Query:
            kind = self.rng.one_of("", "", "aggregate", "aggregate", "window", "" if outer else "set")
            return self.nested().query(Shape(kind, outer=outer))

        return Relations(self.make, self.tables, self.numbers, derive if self.nesting else None)

    def new_column(self, type: Type) -> Column:
        return Column(f"{APPROXIMATE_PREFIX if type == Type.APPROXIMATE else 'c'}{next(self.numbers)}", type)

    def scope(self, relation: Relation, outer: tuple[Node, ...] = ()) -> Scope:
        return Scope(relation.columns, relation.keys, outer, self.subquery if self.nesting else None)

    def query(self, shape: Shape) -> Query:
        match shape.kind:
            case "set":
                return self.set_operation(shape)
            case "cte":
                return self.with_query(shape)
            case _:
                return self.select(shape)

    # --- SELECT ---

    def select(self, shape: Shape) -> Query:
        rng, make = self.rng, self.make
        source, scope = self.source(shape)
        where = self.where(shape, scope)
        is_grouped = shape.kind == "aggregate" or (shape.kind != "expression" and rng.chance(0.12))
        is_single_row = is_grouped and rng.chance(0.85 if shape.is_scalar else 0.3)
        is_distinct = not is_single_row and rng.chance(0.1)
        is_ordered = not is_single_row and (shape.is_scalar or rng.chance(0.35 if shape.is_outermost else 0.15))
        group_by = having = EMPTY
        rows = None
        if is_grouped:
            rows = scope
            group_by, scope = aggregates.grouping(make, scope, 0 if is_single_row else rng.one_of(1, 1, 1, 2, 2, 3))
            having = self.having(shape, scope, rows)
        # The keys of the rows can make an order total. Otherwise all output columns have to.
        is_ordered_by_keys = is_ordered and not is_distinct and bool(scope.keys) and rng.chance(0.5)
        is_sortable = not shape.is_outermost or is_distinct or (is_ordered and not is_ordered_by_keys)
        types: list[Type | None] = [each.type for each in shape.columns] if shape.columns else [None] * rng.one_of(1, 2, 2, 3, 3, 4)
        values = [self.output(shape, scope, rows, type, is_sortable, at == 0) for at, type in enumerate(types)]
        if not shape.columns and not shape.is_scalar:
            shown = scope.values if is_grouped else (scope.keys or ())[:1] if not is_distinct else ()
            values = [value for value in shown if rng.chance(0.75)] + values
        columns = shape.columns or self.name_outputs(values, scope if shape.is_outermost else Scope())
        is_named = is_ordered or not shape.is_outermost or rng.chance(0.85)
        items = listed(
            optional("{}" + (f" AS {each.name}" if is_named or each.type == Type.APPROXIMATE else ""), value, tag=each.name)
            for value, each in zip(values, columns, strict=True)
        )
        if shape.is_outermost and not (shape.columns or is_grouped or is_ordered) and rng.chance(0.03):
            items = listed([optional("*"), items])
        distinct, order = optional("DISTINCT") if is_distinct else EMPTY, EMPTY
        if is_ordered:
            distinct, order = self.order(shape, scope, columns, is_ordered_by_keys, distinct)
        clauses = [syntax("SELECT"), distinct, items, syntax("FROM {}", source), where, group_by, having, order]
        return Query(listed(clauses, " ", Type.QUERY), columns)

    def source(self, shape: Shape) -> tuple[Node, Scope]:
        rng, relations = self.rng, self.relations()
        join_count = rng.one_of(1, 1, 1, 2) if shape.kind == "join" else int(shape.kind != "expression" and rng.chance(0.12))
        first = relations.table(shape.first_table) if shape.first_table or shape.kind == "expression" else relations.primary(0.1)
        relation = relations.source(join_count, first)
        if shape.is_outermost and not join_count and shape.kind != "subquery" and rng.chance(0.5):
            # The keys stay qualified, so that no alias can shadow them.
            return relation.node, Scope(tuple(column(each.type, name_of(each)) for each in relation.columns), relation.keys)
        return relation.node, self.scope(relation, shape.outer)

    def where(self, shape: Shape, scope: Scope) -> Node:
        rng = self.rng
        conditions = []
        if shape.outer:
            conditions += [correlation(self.make, scope.values, shape.outer, 0.75) for _ in range(rng.one_of(1, 1, 1, 1, 2))]
        if shape.kind == "subquery" and self.nesting and rng.chance(0.7):
            conditions.append(self.subquery_condition(scope))
        if rng.chance(0.25 if conditions else 0.4):
            conditions.append(self.make.predicate(scope))
        if not conditions:
            return EMPTY
        combined = conditions[0]
        for condition in conditions[1:]:
            combined = expression(Type.BOOL, "{} AND {}" if rng.chance(0.85) else "{} OR {}", combined, condition)
        return optional("WHERE {}", combined)

    def having(self, shape: Shape, groups: Scope, rows: Scope) -> Node:
        if not self.rng.chance(0.25):
            return EMPTY
        value = aggregates.aggregate(self.make, aggregates.result_type(self.make, is_sortable=True), rows)
        scope = replace(groups, values=(*groups.values, value))
        if self.nesting and self.rng.chance(0.7 if shape.kind == "subquery" else 0.15):
            return optional("HAVING {}", self.subquery_condition(scope))
        other = self.make.leaf(value.type, groups)
        compared = expression(Type.BOOL, f"{{}} {self.rng.choice(WORDS['compare'])} {{}}", value, other)
        return optional("HAVING {}", compared if self.rng.chance(0.6) else self.make.predicate(scope))

    def output(self, shape: Shape, scope: Scope, rows: Scope | None, type: Type | None, is_sortable: bool, is_first: bool) -> Node:
        """An output column. `rows` is the scope before grouping, if the query groups."""
        rng, make = self.rng, self.make
        if shape.kind == "subquery" and self.nesting and not (rows and is_first) and rng.chance(0.35 if is_first else 0.1):
            return self.subquery(type or rng.one_of(Type.BOOL, aggregates.result_type(make, is_sortable=True)), scope)
        if shape.kind == "window" and scope.values and (is_first or rng.chance(0.4)):
            if rows:
                scope = replace(scope, values=(*scope.values, aggregates.aggregate(make, Type.BIGINT, rows)))
            value = window(make, type or aggregates.result_type(make, is_sortable), scope)
        elif rows:
            is_array = not is_sortable and not type and rng.chance(0.05)
            result = rng.one_of(Type.INTS, Type.TEXTS) if is_array else type or aggregates.result_type(make, is_sortable)
            value = aggregates.aggregate(make, result, rows)
        else:
            depth = rng.one_of(1, 1, 2, 2, 3) if shape.kind == "expression" else rng.one_of(0, 0, 0, 1)
            return make.of_type(type, scope, depth, 0.97) if type else make.output(scope, depth, is_sortable)
        if value.type in SORTABLE and rng.chance(0.2):
            wrapped = make.of_type(value.type, Scope((value,)), 1)
            return wrapped if value in wrapped.walk() else value
        return value

    def name_outputs(self, values: list[Node], shadowed: Scope) -> tuple[Column, ...]:
        """Some aliases are the names of other columns, which ORDER BY takes for the alias only where they stand alone."""
        names = list(dict.fromkeys(name_of(value) for value in shadowed.values if value.is_column))
        self.rng.shuffle(names)
        return tuple(
            Column(names.pop(), value.type) if names and value.type in SORTABLE and self.rng.chance(0.08) else self.new_column(value.type)
            for value in values
        )

    def order(self, shape: Shape, scope: Scope, columns: tuple[Column, ...], is_by_keys: bool, distinct: Node) -> tuple[Node, Node]:
        """The DISTINCT and ORDER BY clauses. Keys are columns or expressions of FROM, and so they can't follow a plain DISTINCT."""
        rng, make = self.rng, self.make
        names = [each.name for each in columns]
        limit = syntax(rng.one_of(" LIMIT 1", " LIMIT 1", " LIMIT 1 OFFSET 1")) if shape.is_scalar else ordering.limit(make, 0.65)
        keys = [key for key in scope.keys or () if is_by_keys]
        if any(key.is_column and key.parts[0] in names for key in keys):
            # A grouping key without a qualifier would be taken for the alias that shadows it.
            keys = [expression(key.type, "coalesce({}, NULL)", key) for key in keys]
        terms = [syntax("{}" + make.direction(), key) for key in keys] or ordering.by_outputs(make, names)
        if distinct is not EMPTY or not scope.values:
            return distinct, ordering.order_by(terms, limit)
        terms = [optional("{}" + make.direction(), make.key(scope)) for _ in range(rng.one_of(0, 1, 1, 2))] + terms
        if rng.chance(0.15):
            key = make.key(scope)
            order = ordering.order_by([syntax("{}" + make.direction(), key, tag="distinct"), *terms], limit, is_optional=False)
            return optional("DISTINCT ON ({})", key, tag="distinct"), order
        if columns[0].type in SORTABLE and rng.chance(0.15):
            terms.insert(0, syntax("1" + make.direction(), tag=names[0]))
        return EMPTY, ordering.order_by(terms, limit)

    # --- Subqueries ---

    def subquery_condition(self, scope: Scope) -> Node:
        condition = self.subquery(Type.BOOL, scope)
        match self.rng.weighted({"plain": 6, "or": 2, "not": 1, "is": 0.5}):
            case "or":
                return expression(Type.BOOL, "{} OR {}", condition, self.make.predicate(scope))
            case "not":
                return expression(Type.BOOL, "NOT {}", condition)
            case "is":
                return expression(Type.BOOL, self.rng.one_of("{} IS NULL", "{} IS NOT TRUE", "{} IS FALSE"), condition)
            case _:
                return condition

    def subquery(self, type: Type, scope: Scope) -> Node:
        """An expression of `type` with a subquery."""
        rng = self.rng
        visible = tuple(value for value in scope.values if value.is_column) + (scope.outer if rng.chance(0.3) else ())

        def inner(types: list[Type], correlated_share: float, is_scalar: bool = False) -> Node:
            outer = visible if rng.chance(correlated_share) else ()
            kinds = {"": 3 if is_scalar else 10, "aggregate": 7 if is_scalar else 2, "subquery": 1.5, "join": 0.7, "window": 0.3}
            kind = "set" if not is_scalar and rng.chance(0.04) else rng.weighted(kinds)
            return self.nested().query(Shape(kind, tuple(map(self.new_column, types)), outer=outer, is_scalar=is_scalar)).node

        if type != Type.BOOL:
            return self.lookup(type, visible) if rng.chance(0.15) else expression(type, "({})", inner([type], 0.7, is_scalar=True))
        left = self.make.value(scope) if rng.chance(0.8) else self.make.output(scope.local(), 1, is_sortable=True)
        if rng.chance(0.06):
            left = self.make.leaf(left.type, Scope())
        negation, operator, right = rng.one_of("", "NOT "), rng.choice(WORDS["compare"]), comparable(rng, left.type)
        match rng.weighted({"exists": 5, "in": 7, "quantified": 3, "scalar": 4, "pair": 0.5}):
            case "exists":
                return expression(type, f"{negation}EXISTS ({{}})", inner([Type.INT], 0.9) if rng.chance(0.5) else self.existence(visible))
            case "in":
                return expression(type, f"{{}} {negation}IN ({{}})", left, inner([right], 0.4))
            case "quantified":
                return expression(type, f"{{}} {operator} {rng.one_of('ANY', 'ALL', 'ALL', 'SOME')} ({{}})", left, inner([right], 0.4))
            case "scalar":
                return expression(type, f"{{}} {operator} ({{}})", left, inner([right], 0.6, is_scalar=True))
            case _:
                second = self.make.value(scope)
                return expression(type, f"({{}}, {{}}) {negation}IN ({{}})", left, second, inner([left.type, second.type], 0.3))

    def existence(self, outer: tuple[Node, ...]) -> Node:
        """`SELECT 1 …`, whose rows are all equal, so that its LIMIT needs no order."""
        inner, relation = self.nested(), self.relations().table()
        where = inner.where(Shape(self.rng.one_of("", "", "", "subquery"), outer=outer), inner.scope(relation, outer))
        return listed([syntax("SELECT 1 FROM {}", relation.node), where, ordering.limit(self.make, 0.2)], " ", Type.QUERY)

    def lookup(self, type: Type, outer: tuple[Node, ...]) -> Node:
        """A scalar subquery that has at most one row only because of the data."""
        relation = self.relations().table(self.rng.choice([table for table in self.tables if table.has_key]))
        value, key = self.make.leaf(type, Scope(relation.columns), 1), self.make.leaf(Type.INT, Scope(outer), 0.9)
        return expression(type, "({})", syntax("SELECT {} FROM {} WHERE {} = {}", value, relation.node, relation.columns[0], key))

    # --- Set operations and common table expressions ---

    def set_operation(self, shape: Shape) -> Query:
        rng = self.rng
        types = [rng.one_of(Type.INT, Type.INT, Type.TEXT, rng.choice(SORTABLE)) for _ in range(rng.one_of(1, 1, 2, 3))]
        columns = shape.columns or tuple(map(self.new_column, types))
        narrower = {Type.BIGINT: Type.INT, Type.DECIMAL: Type.INT, Type.DOUBLE: Type.INT, Type.TIMESTAMP: Type.DATE}

        def operand(is_first: bool) -> Node:
            own = tuple(each if is_first or rng.chance(0.8) else replace(each, type=narrower.get(each.type, each.type)) for each in columns)
            node = self.select(Shape(rng.one_of("", "", "", "", "aggregate"), own, outer=shape.outer)).node
            return syntax("({})", node) if any(child.is_total_order for child in node.children) or rng.chance(0.1) else node

        node = operand(is_first=True)
        for number in range(rng.one_of(1, 1, 1, 2)):
            template = "({})" if number and rng.chance(0.4) else "{}"
            node = syntax(f"{template} {rng.choice(SET_OPERATORS)} {{}}", node, operand(is_first=False), type=Type.QUERY)
        if rng.chance(0.25):
            order = ordering.order_by(ordering.by_outputs(self.make, [each.name for each in columns]), ordering.limit(self.make, 0.6))
            node = listed([syntax("{}", node), order], " ", Type.QUERY)
        return Query(node, columns)

    def recursive(self, name: str) -> Query:
        """The column `depth` bounds the recursion, in text that the shrinker can't remove."""
        rng, make = self.rng, self.make
        table = rng.choice([table for table in self.tables if table.has_key]).name
        union, bound = rng.one_of("UNION ALL", "UNION ALL", "UNION"), rng.randint(2, 5)
        if rng.chance(0.5):
            start = f"SELECT 1 AS depth, id, k, s FROM {table} WHERE {rng.one_of('k IS NULL', 'id = 1', 'id <= 3')}"
            link, path = rng.one_of("e.k = p.id", "e.id = p.k"), rng.one_of("e.s", "p.s || '/' || e.s")
            step = f"SELECT p.depth + 1, e.id, e.k, {path} FROM {name} p JOIN {table} e ON {link} WHERE p.depth < {min(bound, 3)}"
            columns = (Column("depth", Type.INT), Column("id", Type.INT), Column("k", Type.INT), Column("s", Type.TEXT))
            return Query(syntax(f"{start} {union} {step}"), columns)
        type = rng.one_of(Type.INT, Type.TEXT, Type.DATE, Type.TIMESTAMP)
        carried, cast = self.new_column(type), type.value
        following = make.of_type(type, Scope((column(Type.INT, "depth"), column(type, carried.name))), 1)
        start = f"SELECT 1 AS depth, CAST({{}} AS {cast}) AS {carried.name}"
        step = f"SELECT depth + 1, CAST({{}} AS {cast}) FROM {name} WHERE depth < {bound}"
        return Query(syntax(f"{start} {union} {step}", make.leaf(type, Scope()), following), (Column("depth", Type.INT), carried))

    def with_query(self, shape: Shape) -> Query:
        rng, queries = self.rng, self
        is_recursive = rng.chance(0.25)
        definitions: list[Node] = []
        table = None
        for _ in range(rng.one_of(1, 1, 2)):
            name = f"w{next(self.numbers)}"
            inner = Shape(rng.one_of("", "aggregate", "aggregate", "window", "join", "set"), first_table=table)
            query = self.recursive(name) if is_recursive and not table else queries.nested().query(inner)
            hint = rng.weighted({"": 20, "MATERIALIZED ": 1, "NOT MATERIALIZED ": 0.5})
            definitions.append(optional(f"{name} AS {hint}({{}})", query.node))
            table = Table(name, query.columns)
            # Listed often, so that joins and subqueries use it a second time.
            queries = replace(queries, tables=queries.tables + [table] * 6)
        body = queries.select(replace(shape, kind=rng.one_of("", "join", "join", "subquery", "aggregate"), first_table=table))
        clause = optional("WITH RECURSIVE {}" if is_recursive else "WITH {}", listed(definitions))
        return Query(listed([clause, *body.node.children], " ", Type.QUERY), body.columns)


def random_query(rng: Rng, tables: list[Table], kind: str) -> Node:
    make = Expressions(rng, may_bind=rng.chance(0.08))
    if rng.chance(IDIOM_SHARES.get(kind, 0)):
        return rng.choice(IDIOMS[kind])(Relations(make, tables, itertools.count(1), None))
    return Queries(make, tables).query(Shape(kind, is_outermost=True)).node
