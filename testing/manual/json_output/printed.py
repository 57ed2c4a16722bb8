"""Collects the paths and types of the JSON that commands print."""

import json
from dataclasses import dataclass, field

from processes import Klamm

JSON_TYPES = {bool: "boolean", int: "integer", float: "number", str: "string", list: "array", dict: "object", type(None): "null"}
# Lists of messages for people. Not every run has some, so their elements count as strings even where there are none.
MESSAGES = ("conflicts", "failures", "notes", "warnings")
# Lists of strings that no run can fill: the broker assigns no warm-up tasks.
ALWAYS_EMPTY = ("warmup",)


@dataclass
class Printed:
    """The types that were seen at each path, such as `klamm topic list: $[].name`."""

    types: dict[str, set[str]] = field(default_factory=dict)

    def add(self, label: str, output: str) -> None:
        self.add_value(f"klamm {label}: $", json.loads(output))

    def add_value(self, path: str, value: object) -> None:
        self.types.setdefault(path, set()).add(JSON_TYPES[type(value)])
        if isinstance(value, list):
            if path.rpartition(".")[2] in MESSAGES + ALWAYS_EMPTY:
                self.add_value(f"{path}[]", "")
            for element in value:
                self.add_value(f"{path}[]", element)
        elif isinstance(value, dict):
            for name, member in value.items():
                self.add_value(f"{path}.{name}", member)

    def run(self, klamm: Klamm, command: str, *arguments: str, status: int = 0) -> None:
        """Runs a command with `-o json`. Its label has the flags, because they may change the shape."""
        flags = [argument for argument in arguments if argument.startswith("--")]
        self.add(" ".join([command, *flags]), klamm.run(*command.split(), *arguments, "-o", "json", status=status))
