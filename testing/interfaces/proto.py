"""The services, messages and enums of a proto file. Numbers are for the wire, and names for generated code, so both are kept. Pure."""

from lexer import Tokens, find, group_end, tokenize
from snapshot import Snapshot


def definitions(source: str) -> Snapshot:
    snapshot = Snapshot()
    add_block(snapshot, tokenize(source), "", "")
    return snapshot


def add_block(snapshot: Snapshot, tokens: Tokens, scope: str, oneof: str) -> None:
    while tokens:
        end = find(tokens, (";", "{"), types=False)
        head, after = tokens[:end], group_end(tokens, end) if tokens[end] == "{" else end + 1
        body, tokens = tokens[end + 1 : after - 1], tokens[after:]
        match head:
            case [] | ["import" | "reserved", *_]:
                pass
            case ["message" | "enum" | "service" as kind, name]:
                snapshot.provides(scope + name, kind)
                add_block(snapshot, body, f"{scope}{name}.", "")
            case ["oneof", name]:
                add_block(snapshot, body, scope, f" in oneof {name}")
            case ["rpc", name, *signature]:
                snapshot.provides(scope + name, spaced(signature))
            case ["package", *name_parts]:
                snapshot.provides("package", "".join(name_parts))
            case ["syntax" as name, "=", value] | ["option", name, "=", value]:
                snapshot.provides(f"{scope}option {name}", value)
            case _:
                equals = head.index("=")
                number = "".join(head[equals + 1 : find(head, ("[",), equals)])
                snapshot.provides(scope + head[equals - 1], f"{spaced(head[: equals - 1])} = {number}{oneof}".strip())


def spaced(tokens: Tokens) -> str:
    return " ".join(tokens).replace("( ", "(").replace(" )", ")").replace(" < ", "<").replace(" >", ">").replace(" ,", ",")
