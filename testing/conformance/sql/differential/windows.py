"""Calls of window functions. One that depends on the order of peers is made only where the scope's keys can break all ties."""

from . import aggregates, forms
from .expressions import Expressions, Scope
from .tree import EMPTY, Node, Type, droppable, listed, optional, syntax
from .values import EXACT, MOMENTS, SORTABLE

RANKS = {Type.BIGINT: forms.parse("1 rank() ; dense_rank()"), Type.APPROXIMATE: forms.parse("1 percent_rank() ; cume_dist()")}
NUMBERINGS = {Type.BIGINT: "row_number()", Type.INT: "ntile({positive})"}
NEIGHBOURS = forms.parse("3 lag({same}) ; lead({same})\n2 lag({same}, {offset}) ; lead({same}, {small}, {same!}) ; lag({same}, 1, {same!})")
FRAME_VALUES = forms.parse("2 first_value({same}) ; last_value({same}) ; nth_value({same}, {positive})")
ROW_OFFSETS = ["0", "1", "1", "2", "3"]
RANGE_OFFSETS = {type: ["0", "1", "2", "10"] for type in EXACT} | {
    **{type: ["INTERVAL '1 day'", "INTERVAL '1 month'", "INTERVAL '36 hours'", "'7 days'"] for type in MOMENTS},
    **{type: ["0.5", "1", "2.5"] for type in (Type.DECIMAL, Type.DOUBLE)},
}


def frame(make: Expressions, unit: str, offsets: list[str]) -> Node:
    bounds = ["UNBOUNDED PRECEDING", "CURRENT ROW", "UNBOUNDED FOLLOWING"]
    if offsets:
        bounds[1:2] = ["{} PRECEDING", "CURRENT ROW", "{} FOLLOWING"]
    start = make.rng.randrange(len(bounds) - 1)
    end = make.rng.randrange(max(start, 1), len(bounds))
    first, last = (bounds[at].format(make.rng.choice(offsets or [""])) for at in (start, end))
    extent = first if last == "CURRENT ROW" and make.rng.chance(0.3) else f"BETWEEN {first} AND {last}"
    exclusion = optional(" EXCLUDE " + make.rng.one_of("CURRENT ROW", "GROUP", "TIES")) if make.rng.chance(0.02) else EMPTY
    return optional(f"{unit} {extent}{{}}", exclusion)


def total_order(make: Expressions, scope: Scope) -> Node:
    assert scope.keys
    leading = [optional("{}" + make.direction(), make.key(scope)) for _ in range(make.rng.one_of(0, 1, 1, 2))]
    return syntax("ORDER BY {}", listed([*leading, *(syntax("{}" + make.direction(), key) for key in scope.keys)]))


def peer_order(make: Expressions, scope: Scope, has_frame: bool) -> list[Node]:
    """An order that may have ties, and perhaps a frame that treats tied rows alike."""
    keys = [make.key(scope) for _ in range(make.rng.one_of(1, 1, 1, 2))]
    order = syntax("ORDER BY {}", droppable(syntax("{}" + make.direction(), key) for key in keys))
    if not has_frame or make.rng.chance(0.3):
        return [order]
    if make.rng.chance(0.35):
        return [order, frame(make, "GROUPS", ROW_OFFSETS)]
    return [order, frame(make, "RANGE", RANGE_OFFSETS.get(keys[0].type, []) if len(keys) == 1 else [])]


def window(make: Expressions, type: Type, scope: Scope) -> Node:
    rng, scope = make.rng, scope.local()
    kinds = {"aggregate": 5.0, "rank": 3.0 * (type in RANKS)}
    if scope.keys:
        kinds |= {"rows": 3, "numbering": 3 * (type in NUMBERINGS), "neighbour": 3 * (type in SORTABLE), "value": 3 * (type in SORTABLE)}
    kind, suffix = rng.weighted(kinds), EMPTY
    match kind:
        case "rank":
            template, order = rng.weighted(RANKS[type]), peer_order(make, scope, has_frame=False)
        case "numbering":
            template, order = NUMBERINGS[type], [total_order(make, scope)]
        case "neighbour":
            template, order = rng.weighted(NEIGHBOURS), [total_order(make, scope)]
        case "value":
            unit = rng.one_of("ROWS", "ROWS", "GROUPS", "RANGE")
            extent = frame(make, unit, [] if unit == "RANGE" else ROW_OFFSETS) if rng.chance(0.7) else EMPTY
            template, order = rng.weighted(FRAME_VALUES), [total_order(make, scope), extent]
        case "rows":
            template, order = rng.weighted(aggregates.WINDOW_FORMS[type]), [total_order(make, scope), frame(make, "ROWS", ROW_OFFSETS)]
            if type == Type.TEXT and rng.chance(0.4):
                template = "string_agg({text}, ',')"
        case _:
            template, order = rng.weighted(aggregates.WINDOW_FORMS[type]), peer_order(make, scope, True) if rng.chance(0.7) else []
            suffix = aggregates.filter_clause(make, scope)
    partition = optional("PARTITION BY {}", droppable(make.key(scope) for _ in range(rng.one_of(1, 1, 2)))) if rng.chance(0.6) else EMPTY
    call = make.fill(type, template, scope, rng.one_of(0, 0, 1))
    return Node(type, (*call.parts, (suffix, 0), " OVER (", (listed([partition, *order], " "), 0), ")"))
