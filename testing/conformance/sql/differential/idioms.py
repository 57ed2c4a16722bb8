"""Forms of queries that an optimizer treats specially, and that random clauses would seldom hit exactly."""

from collections.abc import Callable

from . import ordering
from .expressions import Scope
from .relations import Relations, correlation, name_of
from .tree import EMPTY, Node, Type, column, droppable, expression, listed, optional, syntax
from .values import EXACT


def extremes(relations: Relations) -> Node:
    """Only min, max and count over one table, which statistics can answer or prune."""
    make, table = relations.make, relations.table(relations.make.rng.choice(relations.tables[:2] + relations.tables))
    scope, rng = Scope(table.columns), make.rng
    plain = [each for each in table.columns if each.type != Type.BOOL]
    computed = make.fill(Type.DECIMAL, rng.one_of("{int!} * {exact!}", "{int!} + {exact!}", "-{int!}"), scope, 0)
    values = [rng.choice(plain) for _ in range(rng.one_of(1, 1, 2))] + [computed] * rng.chance(0.75)
    calls = [syntax(f"{rng.one_of('min', 'max')}({{}}) AS c{number}", value) for number, value in enumerate(values, 1)]
    calls += [syntax("count({}) AS c0", make.value(scope))] * rng.chance(0.15)
    where = optional(" WHERE {}", make.predicate(scope)) if rng.chance(0.2) else EMPTY
    return syntax("SELECT {} FROM {}{}", droppable(calls), table.node, where)


def shadowed_order(relations: Relations) -> Node:
    """In ORDER BY, a name is the alias where it stands alone, and the table's column within an expression."""
    rng, table = relations.make.rng, relations.table()
    shadowed, value = rng.sample([each for each in table.columns if each.type in EXACT], 2)
    name = column(shadowed.type, name_of(shadowed))
    key = expression(shadowed.type, rng.one_of("{} + 0", "-{}", "coalesce({}, 0)", "({})"), name)
    order = ordering.order_by([syntax("{}" + relations.make.direction(), key), table.columns[0]], ordering.limit(relations.make, 0.5))
    return listed([syntax("SELECT {} AS {}, {} AS c1 FROM {}", value, name, table.columns[0], table.node), order], " ", Type.QUERY)


def sample(relations: Relations) -> Node:
    """The only samples with one right result."""
    rng = relations.make.rng
    return syntax(f"SELECT count(*) FROM {rng.choice(relations.tables).name} TABLESAMPLE {rng.one_of('BERNOULLI (0)', 'SYSTEM (100)')}")


def volatile_twice(relations: Relations) -> Node:
    """A common table expression is evaluated once, however often it is used."""
    table = relations.make.rng.choice(relations.tables).name
    return syntax(f"WITH w AS (SELECT id, random() AS r FROM {table}) SELECT a.id FROM w a JOIN w b ON a.id = b.id AND a.r = b.r")


def top_per_group(relations: Relations) -> Node:
    make, table = relations.make, relations.table()
    scope, rng = Scope(table.columns), make.rng
    function = rng.one_of("row_number", "row_number", "rank", "dense_rank")
    terms = [syntax("{}" + make.direction(), make.key(scope))] + [table.columns[0]] * (function == "row_number")
    ranked = f"SELECT {{}}, {function}() OVER (PARTITION BY {{}} ORDER BY {{}}) AS place FROM {{}}"
    template = f"SELECT id, place FROM ({ranked}) ranked WHERE place {rng.one_of('= 1', '<= 2', '< 3', '> 1')}"
    return syntax(template, table.columns[0], make.key(scope), listed(terms), table.node)


def named_window(relations: Relations) -> Node:
    """Several functions share a window, and one of them adds a frame to it."""
    make, table = relations.make, relations.table()
    scope = Scope(table.columns)
    calls = ["row_number() OVER w", "sum({int!}) OVER w", "lag({sortable!}) OVER w", "count({sortable!}) OVER (w ROWS {small} PRECEDING)"]
    items = [syntax(f"{{}} AS c{number}", make.fill(Type.SYNTAX, call, scope, 0)) for number, call in enumerate(calls)]
    template = f"SELECT {{}}, {{}} FROM {{}} WINDOW w AS (PARTITION BY {{}} ORDER BY {{}}{make.direction()}, {{}})"
    key = table.columns[0]
    return syntax(template, key, droppable(make.rng.sample(items, 2)), table.node, make.key(scope), make.key(scope), key)


def unmatched(relations: Relations) -> Node:
    """An outer join with a condition on its nullable side, which may or may not turn it into an inner or an anti join."""
    make, left, right = relations.make, relations.table(), relations.table()
    condition = syntax("{} IS NULL", right.columns[0]) if make.rng.chance(0.4) else make.predicate(Scope(right.columns))
    template = f"SELECT {{}} AS c1, {{}} AS c2 FROM {{}} {make.rng.one_of('LEFT', 'LEFT', 'FULL')} JOIN {{}} ON {{}} WHERE {{}}"
    match = correlation(make, left.columns, right.columns, 1)
    return syntax(template, left.columns[0], right.columns[0], left.node, right.node, match, condition)


def counted_matches(relations: Relations) -> Node:
    """A correlated count is 0, and not NULL or absent, for a row without matches."""
    make, outer, inner = relations.make, relations.table(), relations.table()
    count = make.rng.one_of("count(*)", "count(*)", "count(*) + 1", "coalesce(sum(1), 0)")
    subquery = syntax(f"SELECT {count} FROM {{}} WHERE {{}}", inner.node, correlation(make, inner.columns, outer.columns))
    test = make.rng.one_of("0 IN ({})", "1 NOT IN ({})", "({}) = 0", "({}) <= 1", "EXISTS ({})", "1 > ALL ({})")
    return syntax(f"SELECT {{}} FROM {{}} WHERE {test}", outer.columns[0], outer.node, subquery)


IDIOMS: dict[str, list[Callable[[Relations], Node]]] = {
    "expression": [shadowed_order, shadowed_order, shadowed_order, sample],
    "join": [unmatched],
    "subquery": [counted_matches],
    "cte": [volatile_twice],
    "aggregate": [extremes],
    "window": [top_per_group, top_per_group, named_window],
}
