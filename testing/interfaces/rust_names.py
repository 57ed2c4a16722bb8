"""Name resolution: which item a path means, and the path by which a user's program names that item."""

import tomllib
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path

from rust_items import Item, Name, Type, leaves, read_crate
from rust_policy import CRATES, LIBRARIES, REEXPORTS

# An item of the workspace, or the path of one outside it.
Target = Item | tuple[str, ...]

# A type that its crate does not export, or one of a library that the frozen programs lack. The compiler infers it.
HOLE = "_"


def walk(module: Item) -> Iterator[Item]:
    for item in module.members:
        yield item
        if item.kind == "mod":
            yield from walk(item)


def crate_of(item: Item) -> str:
    return item.name if item.module is item else crate_of(item.module)


class Workspace:
    def __init__(self, root: Path) -> None:
        self.crates: dict[str, Item] = {}
        for manifest in sorted(root.glob("crates/**/Cargo.toml")):
            name = tomllib.loads(manifest.read_text())["package"]["name"].replace("-", "_")
            self.crates[name] = read_crate(name, manifest.parent / "src/lib.rs")
        self.items = [item for crate in self.crates.values() for item in walk(crate)]
        self.exports = {name: list(self.exported(crate, name)) for name, crate in self.crates.items()}
        self.paths: dict[Item, str] = {}  # the shortest, in the first of CRATES that exports the item, or else in its own crate
        for name in (*CRATES, *self.crates):
            for path, target in sorted(self.exports[name], key=lambda export: export[0].count(":")):
                if isinstance(target, Item) and name in (*CRATES, crate_of(target)):
                    self.paths.setdefault(target, path)
        self.trait_objects = {trait for item in self.items for part in (item, *item.members) for trait in self.used_as_dyn(part)}

    def used_as_dyn(self, item: Item) -> list[Target]:
        parts = [item, *item.parameters, *(each for variant in item.variants for each in variant.fields)]
        pairs = pairwise(leaves([each.type for each in parts]))
        return [self.resolve(item.module, name.path) for keyword, name in pairs if keyword == "dyn " and isinstance(name, Name)]

    def lookup(self, module: Item, name: str, visited: tuple[Item, ...] = (), *, values: bool = False) -> Target | None:
        """What a name means in a module. A module and a function may share one; `values` prefers the function."""
        declared = [item for item in module.members if item.name == name and item.kind not in ("use", "invocation")]
        for item in declared:
            if item.kind != ("mod" if values else "fn"):
                return item
        for path in (item.target for item in module.members if item.name == name and item.kind == "use"):
            if values or path[0] != name:
                return self.resolve(module, path, values=values) if len(path) > 1 else self.crates.get(path[0], (path[0],))
        if declared and values:
            return declared[0]
        for path in (item.target for item in module.members if item.name == "*"):
            if name not in (path[0], *self.crates) and module not in visited:
                source = self.resolve(module, path)
                if isinstance(source, Item) and source.kind == "mod" and (inner := self.lookup(source, name, (*visited, module))):
                    return inner
        return None

    def resolve(self, module: Item, path: list[str], *, values: bool = False) -> Target:
        target, rest = self.resolve_prefix(module, path, values=values)
        return target if isinstance(target, Item) else (*target, *rest)

    def resolve_prefix(self, module: Item, path: list[str], *, values: bool = False) -> tuple[Target, list[str]]:
        """The target of the longest prefix that goes through modules, and the segments after it."""
        target: Target = module
        for index, name in enumerate(path):
            if not isinstance(target, Item) or target.kind != "mod":
                return target, path[index:]
            if name in ("super", "crate"):
                target = target.module if name == "super" else self.crates[crate_of(target)]
            elif name != "self":
                found = self.lookup(target, name, values=values and index == len(path) - 1)
                target = found or (self.crates.get(name, (name,)) if index == 0 else (crate_of(target), "?", name))
        return target, []

    def exported(self, module: Item, prefix: str) -> Iterator[tuple[str, Target]]:
        """Every public path below a module."""
        for item in sorted((item for item in module.members if item.public), key=lambda item: item.kind == "use"):
            target = self.resolve(module, item.target, values=item.name != "*") if item.kind == "use" else item
            if item.name != "*":
                yield f"{prefix}::{item.name}", target
            if isinstance(target, Item) and target.kind == "mod":
                yield from self.exported(target, prefix if item.name == "*" else f"{prefix}::{item.name}")

    def mentioned(self, kind: Type, module: Item) -> list[Item]:
        targets = [self.resolve(module, each.path) for each in leaves(kind) if isinstance(each, Name)]
        return [each for each in targets if isinstance(each, Item)]

    def qualify(self, kind: str | Name | Type, module: Item, replacements: dict[str, str]) -> str:
        """A type or a bound as another crate writes it, with `HOLE` for each type that it can't name.

        `replacements` has the meanings of `Self` and of generic parameters.
        """
        if not isinstance(kind, Name):
            return kind if isinstance(kind, str) else "".join(self.qualify(each, module, replacements) for each in kind)
        given = [self.qualify(each, module, replacements) for each in kind.arguments]
        arguments = f"<{', '.join(given)}>" if given else self.qualify(kind.call, module, replacements)
        if kind.path[0] in replacements:
            return "::".join([replacements[kind.path[0]], *kind.path[1:]]) + arguments
        target, rest = self.resolve_prefix(module, kind.path)
        if isinstance(target, Item):
            if target in self.paths:
                return "::".join([self.paths[target], *rest]) + arguments
            return self.expand(target, given) if target.kind == "type" else HOLE
        path = "::".join([*target, *rest])
        if public := next((new + path.removeprefix(old) for old, new in REEXPORTS.items() if path.startswith(old)), None):
            return public + arguments
        if "::" not in path or target[0] in LIBRARIES:
            return path + arguments
        return f"Result<{given[0]}, {[*given, HOLE][1]}>" if path.endswith("::Result") else HOLE

    def expand(self, alias: Item, given: list[str]) -> str:
        """What a private alias stands for."""
        defaults = [self.qualify(each.type, alias.module, {}) for each in alias.generics[len(given) :]]
        return self.qualify(alias.type, alias.module, dict(zip((each.name for each in alias.generics), given + defaults, strict=True)))
