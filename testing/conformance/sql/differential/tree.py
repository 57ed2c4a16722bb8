"""The syntax tree of a generated statement: SQL text with nested nodes, printed with the fewest parentheses that PostgreSQL needs.

Nodes are compared by identity. An expression that must stay the same in two places, such as a grouping key, is one node that occurs twice.
"""

import enum
import functools
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass


class Type(enum.Enum):
    """What a node yields. The shrinker replaces a node only with one of the same type."""

    INT = "int"
    BIGINT = "bigint"
    DECIMAL = "decimal"
    REAL = "real"
    DOUBLE = "double"
    BOOL = "bool"
    TEXT = "text"
    DATE = "date"
    TIME = "time"
    TIMESTAMP = "timestamp"
    TIMESTAMPTZ = "timestamptz"
    INTERVAL = "interval"
    INTS = "ints"
    TEXTS = "texts"
    # A number whose last digits depend on the engine. It is only ever an output column, or a part of another such number.
    APPROXIMATE = "approximate"
    RELATION = "relation"
    QUERY = "query"
    SYNTAX = "syntax"


class Precedence(enum.IntEnum):
    """PostgreSQL's, from the loosest to the tightest."""

    NONE = 0
    OR = enum.auto()
    AND = enum.auto()
    NOT = enum.auto()
    IS = enum.auto()
    COMPARISON = enum.auto()
    PATTERN = enum.auto()
    OPERATOR = enum.auto()
    SUM = enum.auto()
    PRODUCT = enum.auto()
    POWER = enum.auto()
    ZONE = enum.auto()
    SIGN = enum.auto()
    CAST = enum.auto()
    ATOM = enum.auto()


@dataclass(frozen=True, eq=False, slots=True)
class Node:
    type: Type
    # Text, or a child and the precedence below which that needs parentheses.
    parts: tuple[str | tuple[Node, int], ...]
    precedence: int = Precedence.ATOM
    # Printed between the children that are not empty.
    separator: str = ""
    is_column: bool = False
    # The shrinker may drop this node.
    is_optional: bool = False
    # Nodes with one tag are dropped together: an output column, its twin in a set operation, and its term in ORDER BY.
    tag: str = ""
    # This is an ORDER BY clause under which only equal rows are tied.
    is_total_order: bool = False
    # The value of a bound parameter.
    parameter: object = None

    @property
    def children(self) -> list[Node]:
        return [part[0] for part in self.parts if not isinstance(part, str)]

    def walk(self) -> Iterator[Node]:
        """This node and its descendants, parents first."""
        yield self
        for child in self.children:
            yield from child.walk()


EMPTY = Node(Type.SYNTAX, ())

OPERATORS = {
    Precedence.OR: r" OR ",
    Precedence.AND: r"^(?!.* BETWEEN ).* AND ",
    Precedence.NOT: r"^NOT ",
    Precedence.IS: r" IS ",
    Precedence.COMPARISON: r" (=|<>|!=|<|<=|>|>=) | OVERLAPS ",
    Precedence.PATTERN: r" (BETWEEN|IN|I?LIKE|SIMILAR) ",
    Precedence.OPERATOR: r" (\|\||!?~\*?|&&?|\||#|<<|>>|@>|<@) ",
    Precedence.SUM: r" [-+] ",
    Precedence.PRODUCT: r" [*/%] ",
    Precedence.POWER: r" \^ ",
    Precedence.ZONE: r" AT TIME ZONE ",
    Precedence.SIGN: r"^-",
    Precedence.CAST: r"::",
}
NON_ASSOCIATIVE = {Precedence.IS, Precedence.COMPARISON, Precedence.PATTERN, Precedence.SIGN}
ENCLOSED = re.compile(r"'[^']*'|\([^()]*\)|\[[^][]*\]|CASE .* END")


def loosest_operator(text: str) -> Precedence:
    return next((precedence for precedence, pattern in OPERATORS.items() if re.search(pattern, text)), Precedence.ATOM)


@functools.cache
def analyze(template: str) -> tuple[Precedence, tuple[int, ...]]:
    """The precedence of an expression's template, and the least precedence that each `{}` takes without parentheses."""
    outline = template
    while (blanked := ENCLOSED.sub(lambda match: "_" * len(match[0]), outline)) != outline:
        outline = blanked
    own = loosest_operator(outline)

    def least(at: int) -> int:
        if template.startswith("::", at + 2):
            return Precedence.CAST
        before, after = re.search(r"( \S+ )?$", template[:at]), re.match(r"( \S+ )?", template[at + 2 :])
        assert before and after
        left, right = loosest_operator(before[0]), loosest_operator(after[0])
        needs = [0 if left == Precedence.ATOM else left + 1, 0 if right == Precedence.ATOM else right + (right in NON_ASSOCIATIVE)]
        if outline[at] == "{":
            needs.append(own if own == Precedence.NOT or (at == 0 and own not in NON_ASSOCIATIVE) else own + 1)
        return max(needs)

    return own, tuple(least(hole.start()) for hole in re.finditer(r"\{\}", template))


def interleave(template: str, children: Iterable[tuple[Node, int]]) -> tuple[str | tuple[Node, int], ...]:
    first, *rest = template.split("{}")
    parts: list[str | tuple[Node, int]] = [first]
    for child, text in zip(children, rest, strict=True):
        parts += [child, text]
    return tuple(parts)


def expression(type: Type, template: str, *children: Node) -> Node:
    """An expression with a child for each `{}`."""
    precedence, least = analyze(template)
    return Node(type, interleave(template, zip(children, least, strict=True)), precedence)


def syntax(template: str, *children: Node, type: Type = Type.SYNTAX, is_optional: bool = False, tag: str = "") -> Node:
    """A clause or a statement, whose children never need parentheses."""
    return Node(type, interleave(template, ((child, 0) for child in children)), is_optional=is_optional, tag=tag)


def optional(template: str, *children: Node, tag: str = "") -> Node:
    return syntax(template, *children, is_optional=True, tag=tag)


def listed(children: Iterable[Node], separator: str = ", ", type: Type = Type.SYNTAX) -> Node:
    return Node(type, tuple((child, 0) for child in children), separator=separator)


def droppable(children: Iterable[Node]) -> Node:
    """A list with commas, of which the shrinker may drop any element."""
    return listed(optional("{}", child) for child in children)


def column(type: Type, name: str) -> Node:
    return Node(type, (name,), is_column=True)


def render(root: Node) -> tuple[str, list[object]]:
    """The SQL, and the values of `$1`, `$2` and so on."""
    numbers: dict[Node, int] = {}

    def text(node: Node, least: int) -> str:
        if node.parameter is not None:
            return f"${numbers.setdefault(node, len(numbers) + 1)}"
        pieces = (part if isinstance(part, str) else text(*part) for part in node.parts)
        joined = node.separator.join(filter(None, pieces))
        return f"({joined})" if node.precedence < least else joined

    return text(root, 0), [node.parameter for node in numbers]


def is_ordered(query: Node) -> bool:
    return any(child.is_total_order for child in query.children)
