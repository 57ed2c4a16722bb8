"""Signatures as a program outside the crate writes them: with full paths, and with names for `Self` and its lifetimes."""

import re
from dataclasses import dataclass, field, replace

from rust_items import Item, Name, Type
from rust_names import HOLE, Workspace


def name_lifetimes(kind: Type, lifetime: str) -> Type:
    """Names the elided lifetimes, except in the signatures of closures, which have their own."""

    def named(part: str | Name | Type) -> str | Name | Type:
        if isinstance(part, Name):
            return replace(part, arguments=[name_lifetimes(each, lifetime) for each in part.arguments])
        return name_lifetimes(part, lifetime) if isinstance(part, list) else {"&": f"&{lifetime} ", "'_": lifetime}.get(part, part)

    return [named(part) for part in kind]


def has_hole(written: str) -> bool:
    return HOLE in re.findall(r"['\w]+", written)


def arguments(item: Item) -> str:
    """An item's generic parameters, as the arguments after its name."""
    return f"<{', '.join(each.name for each in item.generics)}>" if item.generics else ""


@dataclass(frozen=True)
class Scope:
    """The generic parameters and bounds around a declaration."""

    workspace: Workspace
    module: Item
    names: dict[str, str] = field(default_factory=dict)
    generics: tuple[str, ...] = ()
    where: tuple[str, ...] = ()

    def enter(self, item: Item) -> "Scope":
        """The scope inside an item. In an impl, `Self` is its subject."""
        names = self.names | {each.name: each.name for each in item.generics}
        scope = replace(self, module=item.module, names=names)
        if item.kind == "impl":
            subject = name_lifetimes(item.type, "'it")
            scope = scope.with_self(f"({scope.write(subject)} + 'static)" if subject[0] == "dyn " else scope.write(subject))
            if [subject, name_lifetimes(item.bounds, "'it")] != [item.type, item.bounds]:
                scope = scope.with_lifetime("'it")
        generics = [" ".join([*each.qualifiers, f"{each.name}:", scope.write(each.bounds)]).rstrip(": ") for each in item.generics]
        where = [scope.write(item.where)] if item.where else []
        return replace(scope, generics=(*scope.generics, *generics), where=(*scope.where, *where))

    def with_self(self, subject: str) -> "Scope":
        return replace(self, names=self.names | {"Self": subject})

    def with_lifetime(self, lifetime: str) -> "Scope":
        return replace(self, generics=(lifetime, *self.generics))

    @property
    def has_type_parameters(self) -> bool:
        return any(not each.startswith("'") for each in self.generics)

    def write(self, kind: Type) -> str:
        return self.workspace.qualify(kind, self.module, self.names)

    def header(self, name: str, parameters: list[str], result: str) -> str:
        """A function up to its body."""
        generics = ", ".join(sorted(self.generics, key=lambda each: not each.startswith("'")))
        where = f" where {', '.join(self.where)}" if self.where else ""
        return f"fn {name}{f'<{generics}>' if generics else ''}({', '.join(parameters)}){f' -> {result}' if result else ''}{where}"
