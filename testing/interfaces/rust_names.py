"""Name resolution: which item a path means, and the path by which a user's program names that item."""

import tomllib
from collections.abc import Iterator
from pathlib import Path

from lexer import Tokens, group_end, is_name, split, text
from rust_items import Item, Module, read_crate
from rust_policy import CRATES, LIBRARIES, REEXPORTS

# An item of the workspace, or the path of one outside it.
Target = Item | tuple[str, ...]
# A target, and the segments of the path that follow it.
Resolved = tuple[Target, Tokens]

# A type that its crate does not export, or one of a library that the frozen programs lack. The compiler infers it.
HOLE = "_"
TYPE_KEYWORDS = {"_", "as", "const", "dyn", "fn", "for", "impl", "mut", "use"}


def walk(module: Module) -> Iterator[Item]:
    for item in module.items:
        yield item
        if item.content:
            yield from walk(item.content)


class Workspace:
    def __init__(self, root: Path) -> None:
        self.crates: dict[str, Item] = {}
        for manifest in sorted(root.glob("crates/**/Cargo.toml")):
            name = tomllib.loads(manifest.read_text())["package"]["name"].replace("-", "_")
            module = read_crate(name, manifest.parent / "src")
            self.crates[name] = Item("mod", name, module, content=module)
        self.items = [item for crate in self.crates.values() for item in walk(crate.module)]
        self.owners = {item.content: item for item in [*self.crates.values(), *self.items] if item.content}
        self.exports = {name: list(self.exported(self.crates[name].module, name)) for name in self.crates}
        self.paths: dict[Item, str] = {}  # the shortest, in the first of CRATES that exports the item, or else in its own crate
        for name in (*CRATES, *self.crates):
            for path, target in sorted(self.exports[name], key=lambda export: export[0].count(":")):
                if isinstance(target, Item) and name in (*CRATES, target.module.crate):
                    self.paths.setdefault(target, path)
        self.trait_objects = {trait for item in self.items for part in (item, *item.members) for trait in self.used_as_dyn(part)}

    def used_as_dyn(self, item: Item) -> list[Item]:
        types = [item.type, *item.parameters, *(each.type for variant in item.variants for each in variant.fields)]
        names = [each[index + 1] for each in types for index, token in enumerate(each) if token == "dyn"]
        return [found for name in names for found in self.mentioned([name], item.module) if found.kind == "trait"]

    def lookup(self, module: Module, name: str, visited: tuple[Module, ...] = (), *, values: bool = False) -> Target | None:
        """What a name means in a module. A module and a function may share one; `values` prefers the function."""
        declared = [item for item in module.items if item.name == name and item.kind not in ("macro", "invocation")]
        for item in declared:
            if item.kind != ("mod" if values else "fn"):
                return item
        for alias, path, _ in module.imports:
            if alias == name and (values or path[0] != name):
                return self.resolve(module, path, values=values) if len(path) > 1 else self.crates.get(path[0], (path[0],))
        if declared and values:
            return declared[0]
        for alias, path, _ in module.imports:
            if alias == "*" and name not in (path[0], *self.crates) and module not in visited:
                source = self.resolve(module, path)
                if isinstance(source, Item) and source.content and (inner := self.lookup(source.content, name, (*visited, module))):
                    return inner
        return None

    def resolve(self, module: Module, path: Tokens, *, values: bool = False) -> Target:
        target, rest = self.resolve_prefix(module, path, values=values)
        return target if isinstance(target, Item) else (*target, *rest)

    def resolve_prefix(self, module: Module, path: Tokens, *, values: bool = False) -> Resolved:
        """The target of the longest prefix that goes through modules, and the segments after it."""
        target: Target = self.owners[module]
        for index, name in enumerate(path):
            if not isinstance(target, Item) or not target.content:
                return target, path[index:]
            inside = target.content
            if name == "super" and inside.parent:
                target = self.owners[inside.parent]
            elif name == "crate":
                target = self.crates[inside.crate]
            elif name != "self":
                found = self.lookup(inside, name, values=values and index == len(path) - 1)
                target = found or (self.crates.get(name, (name,)) if index == 0 else (inside.crate, "?", name))
        return target, []

    def exported(self, module: Module, prefix: str) -> Iterator[tuple[str, Target]]:
        """Every public path below a module."""
        named: list[tuple[str, Target]] = [(item.name, item) for item in module.items if item.public and item.kind != "macro"]
        named += [(alias, self.resolve(module, path, values=alias != "*")) for alias, path, public in module.imports if public]
        for name, target in named:
            if name != "*":
                yield f"{prefix}::{name}", target
            if isinstance(target, Item) and target.content:
                yield from self.exported(target.content, prefix if name == "*" else f"{prefix}::{name}")

    def scan(self, tokens: Tokens, module: Module, local: frozenset[str] = frozenset()) -> Iterator[tuple[int, str | Resolved]]:
        """The tokens and paths of a type or a bound, each with the index of its end. Paths that begin with a `local` name stay."""
        index = 0
        while index < len(tokens):
            token, end = tokens[index], index + 1
            if is_name(token) and token not in TYPE_KEYWORDS and tokens[index - 1 : index] != ["::"]:
                while tokens[end : end + 1] == ["::"] and is_name(tokens[end + 1]):
                    end += 2
                is_label = tokens[end : end + 1] in (["="], [":"]) and end == index + 1
                path = tokens[index:end:2]
                yield end, ((token,), path[1:]) if is_label or token in local else self.resolve_prefix(module, path)
            else:
                yield end, token
            index = end

    def mentioned(self, tokens: Tokens, module: Module) -> list[Item]:
        return [each[0] for _, each in self.scan(tokens, module) if not isinstance(each, str) and isinstance(each[0], Item)]

    def qualify(self, tokens: Tokens, module: Module, replacements: dict[str, str]) -> Tokens:
        """A type or a bound as another crate writes it, with `HOLE` for each type that it can't name.

        `replacements` has the meanings of `Self` and of generic parameters.
        """
        qualified: Tokens = []
        skip_to = 0
        for end, each in self.scan(tokens, module, frozenset(replacements)):
            if end <= skip_to:
                continue
            if isinstance(each, str):
                qualified.append(each)
                continue
            target, rest = each
            head = self.paths.get(target) if isinstance(target, Item) else replacements.get(target[0], target[0])
            path = "::".join([head or "", *(() if isinstance(target, Item) else target[1:]), *rest])
            is_foreign = not isinstance(target, Item) and "::" in path and target[0] not in (*LIBRARIES, *replacements)
            if public := next((new + path.removeprefix(old) for old, new in REEXPORTS.items() if path.startswith(old)), None):
                qualified.append(public)
            elif head and not is_foreign:
                qualified.append(path)
            else:
                skip_to = group_end(tokens, end) if tokens[end : end + 1] == ["<"] else end
                given = [text(self.qualify(each, module, replacements)) for each in split(tokens[end + 1 : skip_to - 1])]
                if isinstance(target, Item) and target.kind == "type":
                    qualified += self.expand(target, given)
                else:
                    qualified += ["Result", "<", given[0], ",", [*given, HOLE][1], ">"] if path.endswith("::Result") else [HOLE]
        return qualified

    def expand(self, alias: Item, given: list[str]) -> Tokens:
        """What a private alias stands for."""
        defaults = [text(self.qualify(each[2:], alias.module, {})) for each in alias.generics[len(given) :]]
        return self.qualify(alias.type, alias.module, dict(zip((each[0] for each in alias.generics), given + defaults, strict=True)))
