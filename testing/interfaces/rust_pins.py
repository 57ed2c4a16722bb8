"""Pins: one line of Rust for each promise of a public item, which compiles only while the promise holds. Nothing calls a pin."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, replace

from rust_items import Item, Type, leaves
from rust_names import Workspace, crate_of
from rust_policy import CRATES, NOT_SEND, NOT_SYNC, PRIVATE_MACROS, can_grow
from rust_scope import Scope, arguments, has_hole, name_lifetimes
from rust_traits import implement

DERIVED = {
    "Debug": "std::fmt::Debug",
    "Hash": "std::hash::Hash",
    "Error": "std::error::Error",
    "Serialize": "serde::Serialize",
    "Deserialize": "serde::de::DeserializeOwned",
}
PHANTOM = "std::marker::PhantomData"


@dataclass(frozen=True)
class Pin:
    path: str  # of the item
    code: str
    needs_sql: bool = False


def identifier(*parts: str) -> str:
    """The name of a pin, which the compiler shows when it fails."""
    return "_".join(re.findall(r"[^\W_]+", re.sub(r"'\w+", "", " ".join(parts))))


def declaration(item: Item) -> Type:
    """All types and bounds that an item shows."""
    fields = [each for variant in item.variants for each in variant.fields if each.public]
    return [[each.type, each.bounds, each.where] for each in (item, *item.generics, *item.parameters, *fields)]


def surface(workspace: Workspace) -> dict[Item, list[Item]]:
    """What CRATES export and what their signatures reach, each item with its inherent impls."""
    inherent: dict[Item, list[Item]] = {}
    for impl in (item for item in workspace.items if item.kind == "impl" and not item.bounds):
        for subject in workspace.mentioned(impl.type, impl.module)[:1]:
            inherent.setdefault(subject, []).append(impl)
    found: dict[Item, list[Item]] = {}
    queue = [target for crate in CRATES for _, target in workspace.exports[crate] if isinstance(target, Item)]
    for item in queue:
        if item not in found and item.kind != "mod":
            found[item] = inherent.get(item, [])
            for part in (item, *item.members, *(member for impl in found[item] for member in impl.members if member.public)):
                queue += [each for each in workspace.mentioned(declaration(part), part.module) if each.kind != "fn"]
    return {item: impls for item, impls in found.items() if item in workspace.paths}


def pins(workspace: Workspace) -> Iterator[Pin]:
    for item in workspace.items:
        if item.kind == "invocation" and crate_of(item) in (*CRATES, "klamm_node") and item.name not in PRIVATE_MACROS:
            raise ValueError(f"{crate_of(item)}: expand {item.name}! in xtask/src/declarations/macros.rs, or list it in rust_policy.py")
    for crate in CRATES:
        for path, target in workspace.exports[crate]:
            if not isinstance(target, Item) or workspace.paths[target] != path:
                yield Pin(path, f"use {path} as _;")
    items = surface(workspace)
    for item, impls in items.items():
        path = workspace.paths[item]
        scope = Scope(workspace, item.module)
        yield from (Pin(path, code) for code in pin_item(scope, item, path))
        for impl in impls:
            inside = scope.enter(impl)
            for member in (each for each in impl.members if each.public):
                own, needs_sql = f"{path}::{member.name}", 'cfg(feature="sql")' in member.attributes + impl.attributes
                call = f"<{inside.names['Self']}>::{member.name}"
                yield Pin(own, (pin_function if member.kind == "fn" else pin_constant)(inside, member, own, call), needs_sql)
    for impl in (item for item in workspace.items if item.kind == "impl" and item.bounds):
        mentioned = workspace.mentioned([impl.type, impl.bounds], impl.module)
        if mentioned and all(each in items for each in mentioned):
            yield from (Pin(workspace.paths[mentioned[0]], code) for code in pin_impl(Scope(workspace, impl.module), impl))


def pin_item(scope: Scope, item: Item, path: str) -> Iterator[str]:
    if item.kind == "fn":
        yield pin_function(scope, item, path, path)
    elif item.kind == "const":
        yield pin_constant(scope, item, path, path)
    elif item.kind == "trait":
        yield from implement(scope, item, identifier(path))
    elif item.kind == "type":
        scope = scope.enter(item)
        written = scope.write(item.type)
        yield f"use {path} as _;" if has_hole(written) else pin_equal(scope, identifier(path), path + arguments(item), written)
    else:
        yield from pin_data(scope.with_self(path + arguments(item)).enter(item), item, path)


def pin_function(scope: Scope, item: Item, path: str, call: str) -> str:
    """A function with the released signature that calls today's."""
    scope, result = scope.enter(item), item.type
    parameters: list[str] = []
    passed: list[str] = []
    for each in item.parameters:
        name, kind = "this" if each.name == "self" else each.name or f"argument{len(passed)}", each.type
        if each.name == "self" and (borrow := re.match(r"&('\w+)?", scope.write(kind))):
            lifetime = borrow[1] or "'this"
            if name_lifetimes(result, lifetime) != result:
                kind, result = name_lifetimes(kind, lifetime), name_lifetimes(result, lifetime)
                scope = scope if borrow[1] else scope.with_lifetime(lifetime)
        written = scope.write(kind)
        parameters += [] if has_hole(written) else [f"{name}: {written}"]
        passed.append(f"any::<{written}>()" if has_hole(written) else name)
    types = [each.name for each in item.generics if not each.name.startswith("'")]
    call += f"::<{', '.join(types)}>({', '.join(passed)})" if types else f"({', '.join(passed)})"
    output, qualifiers = scope.write(result), item.qualifiers
    if "async" in qualifiers:
        is_generic = scope.has_type_parameters or "impl " in leaves([each.type for each in item.parameters])
        if is_generic or has_hole(output) or path.startswith(NOT_SEND):
            call += ".await"
        else:
            output, qualifiers = f"impl Future<Output = {output or '()'}> + Send", []
    if has_hole(output):
        output, call = "", f"let _: {output} = {call};"
    return " ".join([*qualifiers, scope.header(identifier(path), parameters, output), f"{{ {call} }}"])


def pin_constant(scope: Scope, item: Item, path: str, value: str) -> str:
    """The type is pinned, not the value, and so not the length of an array."""
    kind = name_lifetimes(item.type, "'static")
    if kind[0] == "[":
        kind, value = ["&'static [", kind[1], "]"], f"&{value}"
    return f"const {scope.header(identifier(path), [], scope.write(kind))} {{ {value} }}"


def pin_data(scope: Scope, item: Item, path: str) -> Iterator[str]:
    subject = scope.names["Self"]
    is_open = can_grow(path) or "non_exhaustive" in item.attributes
    for variant in item.variants:
        own = path if item.kind == "struct" else f"{path}::{variant.name}"
        if "non_exhaustive" in item.attributes and item.kind == "struct" or not all(each.public for each in variant.fields):
            for each in (each for each in variant.fields if each.public):
                check = f"let _: *const {scope.write(each.type)} = &raw const it.{each.name};"
                yield f"{scope.header(identifier(own, 'field', each.name), [f'it: &{subject}'], '')} {{ {check} }}"
        else:
            yield pin_literal(scope, variant, own, has_rest=is_open and item.kind == "struct" and variant.bracket == "{")
        for source in (each for each in variant.fields if "from" in each.attributes):
            if not has_hole(written := scope.write(source.type)):
                yield f"{scope.header(identifier(own, 'from'), [f'it: {written}'], subject)} {{ it.into() }}"
    if item.kind == "enum" and not is_open:
        arms = "".join(f"{path}::{variant.name} {{ .. }} => (), " for variant in item.variants)
        yield f"{scope.header(identifier(path, 'is exhaustive'), [f'it: {subject}'], '')} {{ match it {{ {arms}}} }}"

    derived = [name for each in item.attributes if each.startswith("derive(") for name in re.findall(r"(\w+)[,)]", each)]
    traits = [DERIVED.get(name, name) for name in derived if name != "Deserialize" or not item.generics]
    if scope.has_type_parameters:
        bounded = [f"{each.name}: {' + '.join(traits)}" for each in item.generics if each.name[0].isupper()]
        scope = replace(scope, where=(*scope.where, *bounded))
    else:
        traits += ["Send"] if path in NOT_SYNC else ["Send", "Sync"]
    if traits:
        yield f"{scope.header(identifier(path, 'traits'), [f'it: {subject}'], 'impl ' + ' + '.join(traits))} {{ it }}"


def pin_literal(scope: Scope, variant: Item, path: str, *, has_rest: bool) -> str:
    subject, parameters, values = scope.names["Self"], [], []
    for each in variant.fields:
        name, written = f"field{each.name}" if variant.bracket == "(" else each.name, scope.write(each.type)
        if has_hole(written):
            values.append(f"{f'{name}: ' if variant.bracket == '{' else ''}any::<{written}>()")
        else:
            parameters.append(f"{name}: {written}")
            values.append(name)
    if has_rest:
        parameters, values = [*parameters, f"defaults: {subject}"], [*values, "..defaults"]
    fields = {"": "", "(": f"({', '.join(values)})", "{": f" {{ {', '.join(values)} }}"}[variant.bracket]
    return f"{scope.header(identifier(path), parameters, subject)} {{ {path}{fields} }}"


def pin_impl(scope: Scope, impl: Item) -> Iterator[str]:
    scope = scope.enter(impl)
    subject, trait = scope.names["Self"], scope.write(name_lifetimes(impl.bounds, "'it"))
    if trait == "Drop" or subject == "str" or subject.startswith(("(dyn ", "[")) or has_hole(f"{subject} {trait}"):
        return
    name = identifier(subject, "is", re.sub(r"\w+::", "", trait))
    yield f"{scope.header(name, [f'it: {subject}'], f'impl {trait}')} {{ it }}"
    for member in (each for each in impl.members if each.kind == "type"):
        inside, projection = scope.enter(member), f"<{subject} as {trait}>::{member.name}{arguments(member)}"
        yield pin_equal(inside, f"{name}_{member.name}", projection, inside.write(member.type))


def pin_equal(scope: Scope, name: str, left: str, right: str) -> str:
    return f"{scope.header(name, [f'it: {PHANTOM}<{left}>'], f'{PHANTOM}<{right}>')} {{ it }}"
