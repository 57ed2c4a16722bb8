"""The exported API of a Go package. Types are compared as text; the names of parameters are no promise. Pure."""

import tree_sitter_go
from snapshot import Snapshot
from syntax_tree import children, field, parse, text
from tree_sitter import Node


def declarations(*sources: str) -> Snapshot:
    snapshot = Snapshot()
    for node in (each for source in sources for each in parse(tree_sitter_go.language(), source).named_children):
        if node.type == "package_clause":
            snapshot.provides(text(node))
        elif node.type in ("function_declaration", "method_declaration"):
            add_function(snapshot, node)
        for spec in children(node, "type_spec", "type_alias"):
            add_type(snapshot, spec)
        for spec in (each for parent in (node, *children(node, "var_spec_list")) for each in children(parent, "const_spec", "var_spec")):
            for name in exported_names(spec):
                snapshot.provides(name, f"{spec.type.removesuffix('_spec')} {field(spec, 'type')}".strip())
    return snapshot


def exported_names(node: Node) -> list[str]:
    return [name for name in map(text, node.children_by_field_name("name")) if name[0].isupper()]


def types(parameters: Node | None) -> str:
    """The types in a list of parameters or results. A single result has no list."""
    if parameters is None or parameters.type != "parameter_list":
        return text(parameters)
    found = []
    for each in children(parameters, "parameter_declaration", "variadic_parameter_declaration"):
        dots = "..." if each.type.startswith("variadic") else ""
        found += [dots + field(each, "type")] * max(1, len(each.children_by_field_name("name")))
    return ", ".join(found)


def add_function(snapshot: Snapshot, node: Node) -> None:
    receiver, parameters, result = (types(node.child_by_field_name(each)) for each in ("receiver", "parameters", "result"))
    if receiver and not receiver.lstrip("*")[0].isupper():
        return
    signature = f"func{field(node, 'type_parameters')}({parameters})" + (f" ({result})" if result else "")
    for name in exported_names(node):
        snapshot.provides(f"({receiver}).{name}" if receiver else name, signature)


def add_type(snapshot: Snapshot, spec: Node) -> None:
    for name in exported_names(spec):
        structs = children(spec, "struct_type")
        snapshot.provides(name, "struct" if structs else field(spec, "type"))
        for member in (each for struct in structs for each in children(struct.named_children[0], "field_declaration")):
            kind = field(member, "type")
            for own in exported_names(member):
                snapshot.provides(f"{name}.{own}", kind)
            if not field(member, "name") and kind.rpartition(".")[2][0].isupper():
                snapshot.provides(f"{name} embeds {kind}")
