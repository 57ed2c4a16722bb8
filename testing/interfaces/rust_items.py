"""The declarations of a crate, read from its sources. Bodies are skipped.

Invariant: an item that is not understood is an error, so no part of an interface is left out in silence.
"""

import re
from dataclasses import dataclass, field
from pathlib import Path

from lexer import Tokens, find, group_end, is_name, split, text, tokenize

# What `./test` selects in at least one build. Items behind other features are for the project's own tests.
FEATURES = {"grpc", "iceberg", "libzstd", "onnx", "slatedb", "sql", "tikv", "tls", "traces"}
KEYWORDS = ("use", "mod", "struct", "enum", "trait", "impl", "fn", "type", "static")


@dataclass
class Field:
    name: str  # a number in a tuple
    type: Tokens
    public: bool
    attributes: list[str]


@dataclass
class Variant:
    """A variant of an enum, or the only shape of a struct."""

    name: str
    fields: list[Field]
    bracket: str  # empty for a unit


@dataclass(eq=False)
class Item:
    kind: str  # a keyword, "const" or "macro"
    name: str
    module: "Module"
    public: bool = False
    attributes: list[str] = field(default_factory=list)
    qualifiers: Tokens = field(default_factory=list)  # const, async, unsafe
    generics: list[Tokens] = field(default_factory=list)
    where: Tokens = field(default_factory=list)
    parameters: list[Tokens] = field(default_factory=list)
    type: Tokens = field(default_factory=list)  # the result of a fn, the subject of an impl, the type of a const or an alias
    bounds: Tokens = field(default_factory=list)  # supertraits, or the trait of an impl
    variants: list[Variant] = field(default_factory=list)
    members: list["Item"] = field(default_factory=list)
    has_body: bool = False
    content: "Module | None" = None


@dataclass(eq=False)
class Module:
    crate: str
    parent: "Module | None"
    file: Path
    folder: Path  # of the files of its children
    items: list[Item] = field(default_factory=list)
    imports: list[tuple[str, Tokens, bool]] = field(default_factory=list)  # the name or "*", the path, whether it is public


def read_crate(name: str, source: Path) -> Module:
    root = Module(name, None, source / "lib.rs", source)
    root.items = read_items(tokenize(root.file.read_text()), root)
    return root


def is_enabled(attribute: str) -> bool:
    def holds(condition: Tokens) -> bool:
        if condition[0] in ("not", "all", "any"):
            inner = [holds(each) for each in split(condition[2:-1])]
            return {"not": not inner[0], "all": all(inner), "any": any(inner)}[condition[0]]
        return condition[-1].strip('"') in (FEATURES if condition[0] == "feature" else {"linux", "unix"})

    return not attribute.startswith("cfg(") or holds(tokenize(attribute)[2:-1])


def read_prefix(tokens: Tokens, at: int) -> tuple[list[str], bool, int]:
    """The attributes, whether the item is public, and the index after them. As in semver, `#[doc(hidden)]` is not public."""
    attributes = []
    while tokens[at : at + 1] == ["#"]:
        start = find(tokens, ("[",), at)
        end = group_end(tokens, start)
        if start == at + 1:
            attributes.append(text(tokens[start + 1 : end - 1]))
        at = end
    if tokens[at : at + 3] in (["pub", "(", "crate"], ["pub", "(", "super"], ["pub", "(", "in"]):
        return attributes, False, group_end(tokens, at + 1)
    is_pub = tokens[at : at + 1] == ["pub"]
    return attributes, is_pub and "doc(hidden)" not in attributes, at + is_pub


def read_items(tokens: Tokens, module: Module) -> list[Item]:
    items: list[Item] = []
    at = 0
    while True:
        attributes, public, at = read_prefix(tokens, at)
        if at == len(tokens):
            return items
        is_statement = tokens[at] in ("use", "type", "static") or (tokens[at] == "const" and tokens[at + 2] == ":")
        end = find(tokens, (";",) if is_statement else (";", "{"), at, types=False)
        end = end + 1 if tokens[end] == ";" else group_end(tokens, end)
        own, at = tokens[at:end], end
        if not all(map(is_enabled, attributes)):
            continue
        if own[0] == "use":
            module.imports += [(name, path, public) for name, path in read_use(own[1:-1], [])]
        elif own[0] == "macro_rules":
            items.append(Item("macro", own[2], module, "macro_export" in attributes))
        elif own[1] == "!" and own[0] in MACROS:
            items += read_items(tokenize(MACROS[own[0]](own[3:-1])), module)
        elif own[1] == "!" or own[1:4:2] == ["::", "!"]:
            items.append(Item("invocation", own[0], module))
        else:
            items.append(read_item(own, Item("", "", module, public, attributes)))


def read_use(tokens: Tokens, prefix: Tokens) -> list[tuple[str, Tokens]]:
    brace = find(tokens, ("{", "as"))
    path = prefix + [token for token in tokens[:brace] if token != "::"]
    if tokens[brace : brace + 1] == ["{"]:
        return [found for each in split(tokens[brace + 1 : -1]) for found in read_use(each, path)]
    if path[-1] == "self":
        path.pop()
    return [(tokens[-1] if brace < len(tokens) else path[-1], path[:-1] if path[-1] == "*" else path)]


def read_item(tokens: Tokens, item: Item) -> Item:
    at = 0
    while tokens[at] in ("const", "async", "unsafe") and tokens[at + 1] in ("async", "unsafe", "fn", "impl"):
        at += 1
    item.qualifiers, item.kind = tokens[:at], tokens[at]
    if item.kind not in (*KEYWORDS, "const"):
        raise ValueError(f"{item.module.file}: unknown item: {' '.join(tokens[:12])}")
    at += 1
    if item.kind != "impl":
        item.name, at = tokens[at], at + 1
    if tokens[at] == "<":
        end = group_end(tokens, at)
        item.generics, at = split(tokens[at + 1 : end - 1]), end
    if item.kind in ("const", "static", "type"):
        equals = find(tokens, ("=", ";"), at)
        item.has_body = tokens[equals] == "="
        item.type = tokens[equals + 1 : -1] if item.kind == "type" else tokens[at + 1 : equals]
        item.bounds = tokens[at + 1 : equals] if item.kind == "type" else []
        return item

    brace = find(tokens, ("{", ";"), at)
    where = find(tokens, ("where", "{", ";"), at)
    head, item.where, body = tokens[at:where], tokens[where + 1 : brace], tokens[brace + 1 : -1]
    item.has_body = tokens[brace] == "{"
    if item.kind == "fn":
        end = group_end(head, 0)
        item.parameters, item.type = split(head[1 : end - 1]), head[end + 1 :]
    elif item.kind == "struct":
        item.variants = [read_variant(item.name, tokens[brace:] if item.has_body else head, public=False)]
    elif item.kind == "enum":
        item.variants = read_variants(body)
    elif item.kind == "mod":
        item.content = read_module(item, body)
    else:
        subject = find(head, ("for",))
        item.members = read_items(body, item.module)
        if item.kind == "trait":
            item.bounds = head[1:]
        else:
            item.bounds, item.type = (head[:subject], head[subject + 1 :]) if subject < len(head) else ([], head)
    return item


def read_variants(tokens: Tokens) -> list[Variant]:
    variants = []
    for each in split(tokens, types=False):
        attributes, _, at = read_prefix(each, 0)
        if all(map(is_enabled, attributes)):
            variants.append(read_variant(each[at], each[at + 1 : find(each, ("=",), at)], public=True))
    return variants


def read_variant(name: str, tokens: Tokens, *, public: bool) -> Variant:
    variant = Variant(name, [], "".join(tokens[:1]))
    for number, each in enumerate(split(tokens[1:-1])):
        attributes, marked, at = read_prefix(each, 0)
        if all(map(is_enabled, attributes)):
            label, kind = (each[at], each[at + 2 :]) if variant.bracket == "{" else (str(number), each[at:])
            variant.fields.append(Field(label, kind, public or marked, attributes))
    return variant


def read_module(item: Item, body: Tokens) -> Module:
    parent = item.module
    module = Module(parent.crate, parent, parent.file, parent.folder / item.name)
    if not item.has_body:
        named = [parent.file.parent / each.split('"')[1] for each in item.attributes if each.startswith("path =")]
        module.file = next(each for each in [*named, module.folder.with_suffix(".rs"), module.folder / "mod.rs"] if each.exists())
        body = tokenize(module.file.read_text())
    module.items = read_items(body, module)
    return module


# --- The macros that declare public items, each as the source that it expands to. ---


def keys(tokens: Tokens) -> str:
    fields = "".join(f"pub {text(split(row)[0])}," for row in split(tokens, ";"))
    overrides = "pub overrides: Overrides," if "insecure" in tokens else ""  # not in 4549bc0
    return f"""#[derive(Debug, Clone, PartialEq, Eq, Default)] pub struct Config {{ {fields} {overrides} pub sources: Sources }}
        pub const KEYS: &[Key] = &[];"""


def errors(tokens: Tokens) -> str:
    constants = "".join(f"pub const {name}: Self = Self(0);" for name in tokens if name.isupper() and is_name(name))
    return f"impl ErrorCode {{ {constants} pub const ALL: &[Self] = &[]; }}"


def codes(tokens: Tokens) -> str:
    return "".join(
        f"""#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum {name} {{ {", ".join(row[0] for row in split(tokenize(rows)))} }}
        impl {name} {{
            pub const ALL: &[Self] = &[];
            pub fn code(self) -> i8 {{}}
            pub fn name(self) -> &'static str {{}}
            pub fn of(code: i8) -> Option<Self> {{}}
            pub fn named(name: &str) -> Option<Self> {{}}
        }}"""
        for name, rows in re.findall(r"(\w+) \{(.*?)\}", " ".join(tokens))
    )


def scenarios(tokens: Tokens) -> str:
    bound = text(tokens[2 : group_end(tokens, 1) - 1])
    return f"pub async fn {tokens[0]}<H: {bound}>(wanted: impl Fn(&str) -> bool) -> Vec<Outcome> {{}}"


MACROS = {"keys": keys, "errors": errors, "codes": codes, "scenarios": scenarios}
