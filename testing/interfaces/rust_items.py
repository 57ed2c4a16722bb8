"""The declarations of a crate, as `xtask declarations` reads them with `syn`."""

import json
import os
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

# Source text, paths and inner types. A "&" is a reference with an elided lifetime.
Type = list["str | Name | Type"]


@dataclass
class Name:
    path: list[str]
    arguments: list[Type] = field(default_factory=list)
    call: Type = field(default_factory=list)  # the signature after `Fn`


@dataclass(eq=False)
class Item:
    """An item, or a part of one: a variant, a field or a parameter."""

    kind: str = ""  # a keyword, or "invocation" of an unknown macro
    name: str = ""  # a number in a tuple, the alias or "*" in a `use`, and empty for a pattern
    module: "Item" = field(init=False, repr=False)  # a crate is its own
    visibility: str = ""
    attributes: list[str] = field(default_factory=list)  # without spaces
    qualifiers: list[str] = field(default_factory=list)  # const, async, unsafe
    target: list[str] = field(default_factory=list)  # of a `use`
    generics: list["Item"] = field(default_factory=list)
    where: Type = field(default_factory=list)
    parameters: list["Item"] = field(default_factory=list)
    type: Type = field(default_factory=list)  # also the result of a fn, the subject of an impl, the default of a generic parameter
    bounds: Type = field(default_factory=list)  # also supertraits, or the trait of an impl
    variants: list["Item"] = field(default_factory=list)  # a struct has one
    fields: list["Item"] = field(default_factory=list)
    bracket: str = ""  # around the fields
    members: list["Item"] = field(default_factory=list)
    has_body: bool = False

    @property
    def public(self) -> bool:
        """As in semver, `#[doc(hidden)]` is not public."""
        return self.visibility == "pub" and "doc(hidden)" not in self.attributes


def read_crate(name: str, root: Path) -> Item:
    """Uses the xtask beside $KLAMM_BIN if there is one, so that `./test` does not wait for Cargo's lock."""
    built = Path(os.environ.get("KLAMM_BIN", "/klamm")).with_name("xtask")
    xtask = [str(built)] if built.exists() else ["cargo", "run", "-q", "-p", "xtask", "--"]
    output = subprocess.check_output([*xtask, "declarations", root.resolve()], cwd=Path(__file__).parent)
    crate = Item("mod", name, members=json.loads(output, object_hook=lambda node: Name(**node) if "path" in node else Item(**node)))
    adopt(crate, crate)
    return crate


def adopt(item: Item, module: Item) -> None:
    item.module = module
    for member in item.members:
        adopt(member, item if item.kind == "mod" else module)


def leaves(kind: Type) -> Iterator[str | Name]:
    for part in filter(None, kind):
        yield from leaves(part) if isinstance(part, list) else [part]
        yield from leaves([*part.arguments, part.call]) if isinstance(part, Name) else []
