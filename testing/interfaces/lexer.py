"""A proto file or TypeScript declarations as a list of tokens, without comments."""

import re

Tokens = list[str]

TOKEN = re.compile(r"""//[^\n]*|/\*.*?\*/|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|\w+|=>|\S""", re.DOTALL)
OPENING, CLOSING = ("(", "[", "{"), (")", "]", "}")


def tokenize(source: str) -> Tokens:
    return [match[0] for match in TOKEN.finditer(source) if not match[0].startswith(("//", "/*"))]


def group_end(tokens: Tokens, start: int) -> int:
    """The index after the bracket that closes the one at `start`."""
    opening, closing = (("<",), (">",)) if tokens[start] == "<" else (OPENING, CLOSING)
    depth = 0
    for index in range(start, len(tokens)):
        depth += (tokens[index] in opening) - (tokens[index] in closing)
        if depth == 0:
            return index + 1
    raise ValueError(f"unclosed bracket: {text(tokens[start : start + 20])}")


def find(tokens: Tokens, wanted: tuple[str, ...], start: int = 0, *, types: bool = True) -> int:
    """The index of the first wanted token outside brackets, or the length. In `types`, `<` is a bracket."""
    index = start
    while index < len(tokens) and tokens[index] not in wanted:
        is_bracket = tokens[index] in OPENING or (types and tokens[index] == "<")
        index = group_end(tokens, index) if is_bracket else index + 1
    return index


def split(tokens: Tokens, separator: str = ",", *, types: bool = True) -> list[Tokens]:
    parts, start = [], 0
    while start < len(tokens):
        end = find(tokens, (separator,), start, types=types)
        parts.append(tokens[start:end])
        start = end + 1
    return parts


def text(tokens: Tokens) -> str:
    """A type, with the usual spaces."""
    spaced = ""
    for token in tokens:
        if token in ("+", "=", "as"):
            spaced = f"{spaced.rstrip()} {token} "
        elif token in (",", ";", ":", "const"):
            spaced += f"{token} "
        else:
            spaced += token
    return re.sub(r"[ ,]+(?=[>\]])| (?=[,:)])", "", spaced).strip()
