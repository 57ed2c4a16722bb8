"""Signatures as a program outside the crate writes them: with full paths, and with names for `Self` and its lifetimes."""

import re
from dataclasses import dataclass, field, replace

from lexer import Tokens, find, group_end, text
from rust_items import Item, Module
from rust_names import HOLE, Workspace

CLOSURES = ("Fn", "FnMut", "FnOnce", "fn")


def name_lifetimes(tokens: Tokens, lifetime: str) -> Tokens:
    """Names the elided lifetimes, except in the signatures of closures, which have their own."""
    named: Tokens = []
    index = 0
    while index < len(tokens):
        token, end = tokens[index], index + 1
        if token in CLOSURES:
            end = group_end(tokens, end)
            end = find(tokens, (",", "+", ">", ")"), end) if tokens[end : end + 1] == ["->"] else end
        named += [lifetime] if token == "'_" else tokens[index:end]
        if token == "&" and not tokens[end].startswith("'"):
            named.append(lifetime)
        index = end
    return named


def has_hole(written: str) -> bool:
    return HOLE in re.findall(r"['\w]+", written)


def parameter_name(generic: Tokens) -> str:
    return generic[1] if generic[0] == "const" else generic[0]


def arguments(item: Item) -> str:
    """An item's generic parameters, as the arguments after its name."""
    return f"<{', '.join(map(parameter_name, item.generics))}>" if item.generics else ""


@dataclass(frozen=True)
class Scope:
    """The generic parameters and bounds around a declaration."""

    workspace: Workspace
    module: Module
    names: dict[str, str] = field(default_factory=dict)
    generics: tuple[str, ...] = ()
    where: tuple[str, ...] = ()

    def enter(self, item: Item) -> "Scope":
        """The scope inside an item. In an impl, `Self` is its subject."""
        names = self.names | {parameter_name(each): parameter_name(each) for each in item.generics}
        scope = replace(self, module=item.module, names=names)
        if item.kind == "impl":
            subject = name_lifetimes(item.type, "'it")
            scope = scope.with_self(f"({scope.write(subject)} + 'static)" if subject[0] == "dyn" else scope.write(subject))
            if "'it" in subject + name_lifetimes(item.bounds, "'it"):
                scope = scope.with_lifetime("'it")
        generics = [scope.write(each[: find(each, ("=",))]) for each in item.generics]
        where = [scope.write(item.where).rstrip(",")] if item.where else []
        return replace(scope, generics=(*scope.generics, *generics), where=(*scope.where, *where))

    def with_self(self, subject: str) -> "Scope":
        return replace(self, names=self.names | {"Self": subject})

    def with_lifetime(self, lifetime: str) -> "Scope":
        return replace(self, generics=(lifetime, *self.generics))

    @property
    def has_type_parameters(self) -> bool:
        return any(not each.startswith("'") for each in self.generics)

    def write(self, tokens: Tokens) -> str:
        return text(self.workspace.qualify(tokens, self.module, self.names))

    def header(self, name: str, parameters: list[str], result: str) -> str:
        """A function up to its body."""
        generics = ", ".join(sorted(self.generics, key=lambda each: not each.startswith("'")))
        where = f" where {', '.join(self.where)}" if self.where else ""
        return f"fn {name}{f'<{generics}>' if generics else ''}({', '.join(parameters)}){f' -> {result}' if result else ''}{where}"
