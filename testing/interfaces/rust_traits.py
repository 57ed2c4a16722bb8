"""Implementations of a public trait, as a program has them that was written against the release."""

import re
from collections.abc import Iterator

from rust_items import Item, Name, leaves
from rust_scope import Scope, arguments

POLL = "(self: std::pin::Pin<&mut Self>, _: &mut std::task::Context<'_>{}) -> std::task::Poll<std::io::Result<{}>> {{ unreachable!() }}"
# Supertraits from libraries, apart from the auto traits.
FOREIGN = {
    "AsyncRead": "fn poll_read" + POLL.format(", _: &mut tokio::io::ReadBuf<'_>", "()"),
    "AsyncWrite": " ".join(
        f"fn poll_{name}" + POLL.format(more, result)
        for name, more, result in [("write", ", _: &[u8]", "usize"), ("flush", "", "()"), ("shutdown", "", "()")]
    ),
}


def implement(scope: Scope, trait: Item, name: str) -> Iterator[str]:
    """One type with only the required members, which a new required one breaks, and one that overrides all the others."""
    needed = [trait]
    for each in needed:
        mentioned = dict.fromkeys(scope.workspace.mentioned([part.bounds for part in (each, *each.members)], each.module))
        needed += [other for other in mentioned if other.kind == "trait" and other not in needed]
    supertraits = [each.path[-1] for each in leaves(trait.bounds) if isinstance(each, Name)]
    foreign = [f"impl tokio::io::{bound} for Mine {{ {FOREIGN[bound]} }}" for bound in supertraits if bound in FOREIGN]
    for overrides in (False, True) if any(member.has_body for member in trait.members) else (False,):
        impls = [impl(scope, each, overrides=overrides and each is trait) for each in needed]
        yield f"mod {name}_{'overridden' if overrides else 'required'} {{ #[derive(Debug)] struct Mine; {' '.join(foreign + impls)} }}"
    if trait in scope.workspace.trait_objects:
        yield f"fn {name}_is_dyn_compatible(_: &dyn {scope.workspace.paths[trait]}) {{}}"


def impl(scope: Scope, trait: Item, *, overrides: bool) -> str:
    scope = scope.with_self("Self").enter(trait)
    members = [member(Scope(scope.workspace, trait.module, scope.names), each) for each in trait.members if overrides or not each.has_body]
    attribute = "#[async_trait::async_trait] " if any("async_trait" in each for each in trait.attributes) else ""
    generics = f"<{', '.join(scope.generics)}>" if scope.generics else ""
    return f"{attribute}impl{generics} {scope.workspace.paths[trait]}{arguments(trait)} for Mine {{ {' '.join(members)} }}"


def member(scope: Scope, item: Item) -> str:
    scope = scope.enter(item)
    if item.kind == "type":
        return f"type {item.name}{arguments(item)} = Mine;"
    if item.kind == "const":
        kind = scope.write(item.type)
        enums = [each for each in scope.workspace.mentioned(item.type, item.module) if each.kind == "enum"]
        value = f"{kind}::{enums[0].variants[0].name}" if enums else "false" if kind == "bool" else "0"
        return f"const {item.name}: {kind} = {value};"
    parameters = [f"{'self' if each.name == 'self' else '_'}: {scope.write(each.type)}" for each in item.parameters]
    parameters = [re.sub(r"^self: (&[^<]*)?Self$", r"\1self", each) for each in parameters]
    return " ".join([*item.qualifiers, scope.header(item.name, parameters, scope.write(item.type)), "{ unreachable!() }"])
