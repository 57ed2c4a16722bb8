"""Calls of aggregate functions, and the GROUP BY clause."""

from dataclasses import replace

from . import forms
from .expressions import Expressions, Scope
from .tree import EMPTY, Node, Type, droppable, expression, listed, optional, syntax
from .values import SORTABLE

# The order of the rows does not matter to these, so they also serve as window functions with any frame.
# Floats are only summed as columns, and correlations take small integers, because cancellation would exceed any tolerance.
UNORDERED = {
    Type.BIGINT: "6 count(*)\n3 count({sortable})\n5 sum({int})\n0.2 regr_count({int}, {int}) ; bit_or({bigint}) ; bit_and({bigint})",
    Type.DECIMAL: "4 sum({decimal})\n1 sum({bigint})",
    Type.BOOL: "4 bool_and({bool}) ; bool_or({bool})\n0.3 every({bool})",
    Type.INTERVAL: "2 max({stamp} - {stamp}) ; min({stamp} - {stamp}) ; sum({interval}) ; avg({timestamp} - {timestamp})",
    Type.APPROXIMATE: """
8 avg({exact}) ; avg({exact}) ; avg({double!}) ; sum({double!})
1 sum({real!}) ; avg({real!})
2 stddev({exact} % 1000) ; stddev_pop({int} % 1000) ; stddev_samp({real!}) ; variance({exact} % 1000) ; var_pop({int} % 1000)
0.3 var_samp({decimal} % 1000) ; covar_pop({int} % 100, {int} % 100) ; covar_samp({int} % 100, {int} % 100)
0.6 corr({int} % 100, {int} % 100) ; regr_slope({int} % 100, {int} % 100) ; regr_intercept({int} % 100, {int} % 100)
""",
}
# PostgreSQL has these only with GROUP BY, not with OVER.
GROUPED_ONLY = {
    Type.BIGINT: "3 count(DISTINCT {sortable})\n0.6 sum(DISTINCT {int})\n0.2 count(DISTINCT ({sortable!}, {sortable!}))",
    Type.DECIMAL: "0.5 sum(DISTINCT {decimal})",
    Type.APPROXIMATE: """
0.5 avg(DISTINCT {exact})
2 percentile_cont(0.5) WITHIN GROUP (ORDER BY {number!}) ; percentile_cont(0.9) WITHIN GROUP (ORDER BY {number!} DESC)
""",
}
EXTREMA = "6 min({same}) ; max({same})"
ORDERED_SET = """
0.3 percentile_disc(0.5) WITHIN GROUP (ORDER BY {same}) ; percentile_disc(0.25) WITHIN GROUP (ORDER BY {same} DESC)
0.2 mode() WITHIN GROUP (ORDER BY {same})
"""
HAS_EXTREMA = [type for type in SORTABLE if type != Type.BOOL]
WINDOW_FORMS = {
    type: forms.parse(UNORDERED.get(type, "")) | forms.parse(EXTREMA if type in HAS_EXTREMA else "") for type in (*SORTABLE, *UNORDERED)
}
GROUP_FORMS = {
    type: weights | forms.parse(GROUPED_ONLY.get(type, "")) | forms.parse(ORDERED_SET if type in HAS_EXTREMA else "")
    for type, weights in WINDOW_FORMS.items()
}
SORTABLE_RESULTS = {type: 1.0 for type in SORTABLE} | {Type.BIGINT: 12, Type.DECIMAL: 5, Type.INT: 4, Type.TEXT: 3, Type.TIME: 0.2}
RESULTS = SORTABLE_RESULTS | {Type.APPROXIMATE: 8, Type.INTERVAL: 0.8}


def result_type(make: Expressions, is_sortable: bool) -> Type:
    return make.rng.weighted(SORTABLE_RESULTS if is_sortable else RESULTS)


def filter_clause(make: Expressions, scope: Scope) -> Node:
    return optional(" FILTER (WHERE {})", make.of_type(Type.BOOL, scope, 1)) if make.rng.chance(0.12) else EMPTY


def collecting(make: Expressions, type: Type, scope: Scope) -> Node:
    """string_agg or array_agg. The collected value is the last sort key, so tied rows are interchangeable."""
    value = make.of_type(Type.INT if type == Type.INTS else Type.TEXT, scope, make.rng.one_of(0, 0, 1))
    if not any(node.is_column for node in value.walk()):
        value = expression(value.type, "{}::int" if type == Type.INTS else "{}::text", value)
    is_distinct = make.rng.chance(0.3)
    first = EMPTY if is_distinct or make.rng.chance(0.4) else optional("{}" + make.direction(), make.key(scope))
    name, separator = ("string_agg", ", ','") if type == Type.TEXT else ("array_agg", "")
    order = listed([first, syntax("{}" + make.direction(), value)])
    return expression(type, f"{name}({'DISTINCT ' * is_distinct}{{}}{separator} ORDER BY {{}})", value, order)


def aggregate(make: Expressions, type: Type, scope: Scope) -> Node:
    # One parameter in two places could get two types.
    make, scope = replace(make, may_bind=False), scope.local()
    if type in (Type.INTS, Type.TEXTS) or (type == Type.TEXT and make.rng.chance(0.5)):
        call = collecting(make, type, scope)
    else:
        call = make.fill(type, make.rng.weighted(GROUP_FORMS[type]), scope, make.rng.one_of(0, 1, 1))
    return Node(type, (*call.parts, (filter_clause(make, scope), 0)))


def grouping(make: Expressions, scope: Scope, key_count: int) -> tuple[Node, Scope]:
    """The GROUP BY clause, and the scope with its keys."""
    keys = list(dict.fromkeys(make.key(scope) for _ in range(key_count)))
    if not keys:
        return EMPTY, replace(scope, values=(), keys=None)
    if make.rng.chance(0.85):
        return syntax("GROUP BY {}", droppable(keys)), replace(scope, values=tuple(keys), keys=tuple(keys))
    sets = droppable([syntax("({})", droppable(keys)), syntax("({})", keys[-1]), syntax("()")])
    clause = make.rng.one_of(
        syntax("GROUP BY ROLLUP ({})", droppable(keys)),
        syntax("GROUP BY CUBE ({})", droppable(keys)),
        syntax("GROUP BY GROUPING SETS ({})", sets),
        syntax("GROUP BY {}, ROLLUP ({})", keys[0], keys[-1]) if len(keys) == 2 else syntax("GROUP BY ROLLUP ({})", droppable(keys)),
    )
    level = expression(Type.INT, "grouping({})", droppable(keys))
    return clause, replace(scope, values=(*keys, level), keys=None)
