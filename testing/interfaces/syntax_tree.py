"""Helpers for the syntax trees of tree-sitter. Pure."""

from tree_sitter import Language, Node, Parser


def parse(grammar: object, source: str) -> Node:
    root = Parser(Language(grammar)).parse(source.encode()).root_node
    if root.has_error:
        raise ValueError(f"syntax error in the source that begins with {source[:80]!r}")
    return root


def text(node: Node | None) -> str:
    """The node's source on one line; empty for no node."""
    return " ".join(node.text.decode().split()) if node and node.text else ""


def field(node: Node, name: str) -> str:
    return text(node.child_by_field_name(name))


def children(node: Node | None, *kinds: str) -> list[Node]:
    return [child for child in node.named_children if child.type in kinds] if node else []
