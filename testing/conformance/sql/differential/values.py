"""The values of each type, as rows, literals and bound parameters. The pools are small, so that equal values are common."""

import datetime
from collections.abc import Callable
from decimal import Decimal

from .rng import Rng
from .tree import Node, Precedence, Type

INTEGERS = (Type.INT, Type.BIGINT)
EXACT = (*INTEGERS, Type.DECIMAL)
NUMBERS = (*EXACT, Type.REAL, Type.DOUBLE)
MOMENTS = (Type.DATE, Type.TIMESTAMP, Type.TIMESTAMPTZ)
# Equal values of these types look the same, so they may be grouped and sorted. Equal intervals do not: '1 day' and '24 hours'.
SORTABLE = (*NUMBERS, *MOMENTS, Type.BOOL, Type.TEXT, Type.TIME)

TIMESTAMPS = [
    *["2024-01-31 00:00:00", "2024-01-31 23:59:59.999999", "2024-02-29 12:00:00", "2024-02-29 00:00:00", "2024-03-01 08:15:30.5"],
    *["2023-02-28 10:30:00.25", "2023-12-31 23:59:59", "2024-01-01 00:00:00", "2024-03-31 02:30:00", "2024-10-27 01:30:00.123456"],
    *["2021-01-03 18:45:10", "2024-12-30 06:00:00.001", "2000-02-29 13:05:09", "1969-12-31 23:59:58.75"],
]
POOLS: dict[Type, list[str]] = {
    Type.INT: "0 0 1 1 2 2 3 3 4 5 7 10 12 25 100 -1 -2 -3 -7 -50".split(),
    Type.BIGINT: "0 1 2 3 5 10 100 -1 -7 1000 86400 5000000000 -3000000000".split(),
    Type.DECIMAL: "0.0 1.0 2.0 0.1 0.2 0.3 0.5 1.5 2.5 -0.5 -2.5 1.005 0.01 19.99 2.675 100.00 -7.25 1234.567".split(),
    Type.REAL: "0 1 2 0.5 -1.5 2.5 0.1 3.25 -7 19.99".split(),
    Type.DOUBLE: "0 1 2 3 0.5 -0.5 2.5 -1.5 0.1 0.3 19.99 100 0.00001 12345.678".split(),
    Type.BOOL: ["true", "false"],
    Type.TEXT: [
        *["", "a", "a", "A", "b", "ab", "abc", "Abc", "anna", "Anna", "paid", "open", " pad ", "a b c", "a,b,,c", "50%", "a_c", "a.c"],
        *["it's", "a\\b", "12", "007", "x9y", "é", "Émile", "Bäcker", "日本語", "🙂 ok"],
    ],
    Type.DATE: [
        *"2024-01-31 2024-02-29 2024-03-01 2023-02-28 2023-12-31 2024-01-01 2024-03-31 2024-04-30".split(),
        *"2021-01-03 2024-12-30 2000-02-29 1969-12-31".split(),
    ],
    Type.TIME: "00:00:00 08:15:30.5 12:00:00 10:30:00 23:59:59.999999 01:02:03".split(),
    Type.TIMESTAMP: TIMESTAMPS,
    Type.TIMESTAMPTZ: [text + offset for text in TIMESTAMPS for offset in ["+00", "+00", "+02", "-05:30"]],
    Type.INTERVAL: [
        *["1 day", "24 hours", "30 days", "1 month", "1 year", "7 days", "2 weeks", "90 minutes", "1 second", "0 seconds", "36 hours"],
        *["-1 day", "-3 months", "1 year 2 months 3 days", "1 day 02:03:04", "1 month -1 day", "1.5 seconds", "250 milliseconds"],
        *["1.5 days", "-90 minutes", "365 days"],
    ],
    Type.INTS: ["{1,2,3}", "{0}", "{2,NULL,2}", "{-1,5,3,1}"],
    Type.TEXTS: ["{a,b}", "{abc}", "{paid,NULL,open}"],
}
SQL_NAMES = {type: type.value for type in POOLS} | {
    Type.DECIMAL: "numeric",
    Type.DOUBLE: "double precision",
    Type.BOOL: "boolean",
    Type.INTS: "int[]",
    Type.TEXTS: "text[]",
}
PARAMETERS: dict[Type, Callable[[str], object]] = {
    Type.INT: int,
    Type.BIGINT: int,
    Type.DECIMAL: Decimal,
    Type.DOUBLE: float,
    Type.BOOL: lambda text: text == "true",
    Type.TEXT: str,
    Type.DATE: datetime.date.fromisoformat,
    Type.TIME: datetime.time.fromisoformat,
    Type.TIMESTAMP: datetime.datetime.fromisoformat,
    Type.TIMESTAMPTZ: datetime.datetime.fromisoformat,
}


def quote(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"


def literal(type: Type, text: str) -> Node:
    if type in EXACT or type == Type.BOOL:
        return Node(type, (text,), Precedence.SIGN if text.startswith("-") else Precedence.ATOM)
    if type == Type.TEXT:
        return Node(type, (quote(text),))
    if type in (*MOMENTS, Type.TIME, Type.INTERVAL):
        return Node(type, (f"{SQL_NAMES[type].upper()} {quote(text)}",))
    return Node(type, (f"{quote(text)}::{SQL_NAMES[type]}",), Precedence.CAST)


def untyped_literal(rng: Rng, type: Type) -> Node:
    """A string that takes its type from its context. It is no `type` elsewhere, so the shrinker must not move it."""
    return Node(Type.SYNTAX, (quote(rng.choice(POOLS[Type.INT if type in INTEGERS else type])),))


def parameter(type: Type, text: str) -> Node:
    """A bound parameter, or a literal if psycopg has no such type."""
    return Node(type, (), parameter=PARAMETERS[type](text)) if type in PARAMETERS else literal(type, text)


def constant(rng: Rng, type: Type, may_bind: bool = False) -> Node:
    text = rng.choice(POOLS[type])
    if may_bind and rng.chance(0.6):
        return parameter(type, text)
    if rng.chance(0.03):
        return Node(type, (f"NULL::{SQL_NAMES[type]}",), Precedence.CAST)
    return literal(type, text)


def comparable(rng: Rng, type: Type) -> Type:
    """A type that compares with `type`; mostly the same."""
    family = next((family for family in (NUMBERS, MOMENTS) if type in family), None)
    return rng.choice(family) if family and rng.chance(0.3) else type
