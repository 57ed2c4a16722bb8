"""Results in a form that does not depend on the server, and their comparison.

The intended differences are tolerated here and nowhere else: the names of columns without an alias, the width of a numeric type,
a decimal's trailing zeros, and the last digits of floats and of the columns whose alias marks them as approximate.
"""

import math
import re
from collections import Counter
from dataclasses import dataclass
from decimal import Decimal, InvalidOperation
from typing import NamedTuple

APPROXIMATE_PREFIX = "approx"
ALIAS = re.compile(rf"(c|{APPROXIMATE_PREFIX})\d+")
ROWS_SHOWN_MAX = 3

# By the OIDs of PostgreSQL's types.
KINDS = {
    **{16: "boolean", 20: "exact", 21: "exact", 23: "exact", 1700: "exact", 700: "real", 701: "double"},
    **{25: "text", 705: "text", 1042: "text", 1043: "text", 1082: "date", 1083: "time", 1114: "timestamp", 1184: "timestamptz"},
    1186: "interval",
}
ELEMENTS = {1000: 16, 1005: 21, 1007: 23, 1016: 20, 1231: 1700, 1021: 700, 1022: 701, 1009: 25, 1015: 1043}
NUMERIC_KINDS = {"exact", "real", "double"}
ARRAY_ELEMENT = re.compile(r'"((?:[^"\\]|\\.)*)"|([^,]+)')
INTERVAL = re.compile(r"(?:([-+]?\d+) years? ?)?(?:([-+]?\d+) mons? ?)?(?:([-+]?\d+) days? ?)?(?:([-+]?)(\d+):(\d+):([\d.]+))?")


class Value(NamedTuple):
    kind: str
    content: object

    def __str__(self) -> str:
        if isinstance(self.content, list | tuple) and self.kind == "array":
            return "[" + ", ".join(map(show_value, self.content)) + "]"
        return repr(self.content) if self.kind == "text" else str(self.content) if self.kind == "exact" else f"{self.kind} {self.content}"


type Row = tuple[Value | None, ...]


@dataclass(frozen=True)
class Result:
    names: list[str]
    rows: list[Row]
    # As in `DELETE 3`.
    command_tag: str


def parse_interval(text: str) -> str:
    if not (match := INTERVAL.fullmatch(text)):
        return text
    years, months, days, hours, minutes = (int(match[group] or 0) for group in (1, 2, 3, 5, 6))
    seconds = (hours * 3600 + minutes * 60 + Decimal(match[7] or 0)) * (-1 if match[4] == "-" else 1) + 0
    return f"{years * 12 + months} months {days} days {seconds.normalize():f} s"


def parse_value(oid: int, text: str) -> Value:
    if oid in ELEMENTS:
        elements = [
            None if bare == "NULL" else parse_value(ELEMENTS[oid], bare or re.sub(r"\\(.)", r"\1", quoted))
            for quoted, bare in ARRAY_ELEMENT.findall(text[1:-1])
        ]
        return Value("array", tuple(elements))
    kind = KINDS.get(oid, f"oid {oid}")
    if kind in NUMERIC_KINDS:
        try:
            number = Decimal(text)
        except InvalidOperation:
            return Value("malformed number", text)
        return Value(kind, number) if number.is_finite() else Value("non-finite", str(number))
    return Value(kind, parse_interval(text) if kind == "interval" else text)


def values_match(expected: Value | None, actual: Value | None, is_approximate: bool) -> bool:
    if expected is None or actual is None or expected == actual:
        return expected == actual
    kinds = {expected.kind, actual.kind}
    if not (isinstance(expected.content, Decimal) and isinstance(actual.content, Decimal)):
        return False
    if "real" in kinds:
        relative, absolute = (1e-5, 1e-4) if is_approximate else (2e-7, 0.0)
    elif is_approximate:
        relative, absolute = 1e-9, 1e-7
    elif "double" in kinds:
        # Tight enough to see milliseconds in seconds since 1970.
        relative, absolute = 1e-14, 0.0
    else:
        return False
    return math.isclose(expected.content, actual.content, rel_tol=relative, abs_tol=absolute)


def show_value(value: Value | None) -> str:
    return "NULL" if value is None else str(value)


def show_rows(rows: list[Row]) -> str:
    shown = ["(" + ", ".join(map(show_value, row)) + ")" for row in rows[:ROWS_SHOWN_MAX]]
    return " ".join(shown + ["…"] * (len(rows) > ROWS_SHOWN_MAX)) or "none"


def sort_key(row: Row, approximate: list[bool]) -> list[tuple[bool, float, str]]:
    """Brings rows that nearly match to nearly the same position, so that pairing them takes few comparisons."""
    cells = [value for value, is_approximate in zip(row, approximate, strict=True) if not is_approximate]
    return [
        (True, float(value.content), "") if value and isinstance(value.content, Decimal) else (False, 0.0, show_value(value))
        for value in cells
    ]


def difference(expected: Result, actual: Result, is_ordered: bool) -> str | None:
    """How Klamm's rows differ from PostgreSQL's, or None."""
    if len(expected.names) != len(actual.names) or any(
        ALIAS.fullmatch(name) and name != other and expected.names.count(name) == 1
        for name, other in zip(expected.names, actual.names, strict=True)
    ):
        return f"columns in PostgreSQL: {expected.names}\ncolumns in Klamm:      {actual.names}"
    approximate = [name.startswith(APPROXIMATE_PREFIX) for name in expected.names]

    def rows_match(left: Row, right: Row) -> bool:
        return all(map(values_match, left, right, approximate, strict=True))

    left, right = Counter(expected.rows), Counter(actual.rows)
    unmatched, extra = (sorted(rows.elements(), key=lambda row: sort_key(row, approximate)) for rows in (left - right, right - left))
    missing: list[Row] = []
    for row in unmatched:
        if (at := next((at for at, other in enumerate(extra) if rows_match(row, other)), None)) is not None:
            del extra[at]
        elif len(missing) < 20:
            missing.append(row)
        else:
            break
    if missing or extra:
        sides = [("PostgreSQL", expected, missing), ("Klamm", actual, extra)]
        return "\n".join(f"only in {name} (of {len(result.rows)} rows): {show_rows(rows)}" for name, result, rows in sides)
    if is_ordered:
        for at, (row, other) in enumerate(zip(expected.rows, actual.rows, strict=True)):
            if not rows_match(row, other):
                return f"order from row {at + 1} in PostgreSQL: {show_rows(expected.rows[at:])}\nin Klamm: {show_rows(actual.rows[at:])}"
    return None
