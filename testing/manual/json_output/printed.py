"""Collects the paths and types of the JSON that commands print."""

import json
from dataclasses import dataclass, field

from processes import Klamm

JSON_TYPES = {bool: "boolean", int: "integer", float: "number", str: "string", list: "array", dict: "object", type(None): "null"}
# Lists of messages for people. Not every run has some, so their elements count as strings even where there are none.
MESSAGES = ("blockers", "conflicts", "failures", "limited_clients", "notes", "warnings")
# Lists that no run fills, each with an example of an element: the broker assigns no warm-up tasks, and one disk receives no shards.
ALWAYS_EMPTY = {"warmup": "", "incoming": 0}
# Strings that are null in some runs, depending on timing.
SOMETIMES_NULL = ("last_error",)


@dataclass
class Printed:
    """The types that were seen at each path, such as `klamm topic list: $[].name`."""

    types: dict[str, set[str]] = field(default_factory=dict)

    def add(self, label: str, output: str) -> None:
        self.add_value(f"klamm {label}: $", json.loads(output))

    def add_value(self, path: str, value: object) -> None:
        self.types.setdefault(path, set()).add(JSON_TYPES[type(value)])
        field_name = path.rpartition(".")[2]
        if field_name in SOMETIMES_NULL:
            self.types[path] |= {"null", "string"}
        if isinstance(value, list):
            if field_name in MESSAGES or field_name in ALWAYS_EMPTY:
                self.add_value(f"{path}[]", ALWAYS_EMPTY.get(field_name, ""))
            for element in value:
                self.add_value(f"{path}[]", element)
        elif isinstance(value, dict):
            for name, member in value.items():
                self.add_value(f"{path}.{name}", member)

    def run(self, klamm: Klamm, command: str, *arguments: str, status: int = 0) -> None:
        """Runs a command with `-o json`. Its label has the flags, because they may change the shape."""
        flags = [argument for argument in arguments if argument.startswith("--")]
        self.add(" ".join([command, *flags]), klamm.run(*command.split(), *arguments, "-o", "json", status=status))
