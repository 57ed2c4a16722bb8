"""The public API of Java sources. Types are compared as text; the names of parameters are no promise. Pure."""

import re

import tree_sitter_java
from snapshot import Snapshot
from syntax_tree import children, field, parse, text
from tree_sitter import Node

TYPES = ("class_declaration", "record_declaration", "enum_declaration", "interface_declaration", "annotation_type_declaration")


def declarations(*sources: str) -> Snapshot:
    snapshot = Snapshot()
    for root in (parse(tree_sitter_java.language(), source) for source in sources):
        package = "".join(text(each.named_children[-1]) for each in children(root, "package_declaration"))
        for node in children(root, *TYPES):
            if "public" in modifiers(node):
                add_type(snapshot, package, node)
    return snapshot


def modifiers(node: Node) -> list[str]:
    """The keywords and annotations before a declaration."""
    return [text(each) for parent in children(node, "modifiers") for each in parent.children]


def parameters(node: Node) -> str:
    declared = children(node.child_by_field_name("parameters"), "formal_parameter", "spread_parameter")
    return ", ".join(field(each, "type") or f"{text(each.named_children[-2])}..." for each in declared)


def add_type(snapshot: Snapshot, owner: str, node: Node) -> None:
    name, kind = f"{owner}.{field(node, 'name')}", node.type.removesuffix("_declaration")
    snapshot.accepts(name, kind + field(node, "type_parameters"))
    if "final" in modifiers(node):
        snapshot.requirements[f"{name} is not extended"] = name
    for annotation in (each for each in modifiers(node) if each.startswith("@")):
        for promise in re.findall(r"ElementType\.\w+", annotation) or [annotation]:  # a @Target may grow
            snapshot.provides(f"{name} has {promise}")
    for clause in children(node, "superclass", "super_interfaces", "extends_interfaces"):
        for supertype in (children(clause, "type_list") or [clause])[0].named_children:
            snapshot.provides(f"{name} is a {text(supertype)}")
    if kind == "record":
        snapshot.provides(f"new {name}({parameters(node)})")
        for component in children(node.child_by_field_name("parameters"), "formal_parameter"):
            snapshot.provides(f"{name}.{field(component, 'name')}()", field(component, "type"))
    body = node.named_children[-1]
    for member in (each for parent in (body, *children(body, "enum_body_declarations")) for each in parent.named_children):
        is_implicitly_public = kind in ("interface", "annotation_type") and "private" not in modifiers(member)
        if is_implicitly_public or member.type == "enum_constant" or {"public", "protected"} & set(modifiers(member)):
            add_member(snapshot, name, member)


def add_member(snapshot: Snapshot, owner: str, member: Node) -> None:
    name = f"{owner}.{field(member, 'name')}"
    keywords = [each for each in modifiers(member) if each in ("protected", "static")]
    declared = " ".join(filter(None, [*keywords, field(member, "type"), *map(text, children(member, "throws"))]))
    match member.type:
        case kind if kind in TYPES:
            add_type(snapshot, owner, member)
        case "method_declaration":
            snapshot.provides(f"{name}({parameters(member)})", declared)
            if not field(member, "body"):
                snapshot.requirements[f"{name}({parameters(member)}) is implemented"] = owner
        case "constructor_declaration":
            snapshot.provides(f"new {owner}({parameters(member)})", declared or "public")
        case "field_declaration" | "constant_declaration":
            for variable in children(member, "variable_declarator"):
                snapshot.provides(f"{owner}.{field(variable, 'name')}", declared)
        case "enum_constant":
            snapshot.provides(name)
        case "annotation_type_element_declaration":
            snapshot.accepts(name, declared)
            if not field(member, "value"):
                snapshot.requirements[name] = owner
