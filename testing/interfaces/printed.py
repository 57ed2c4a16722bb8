"""What a klamm printed during the scenario."""

import json
from dataclasses import dataclass, field

import shapes
from processes import Klamm
from snapshot import Snapshot

# Lists of messages for people. Whether a run has any is no promise, so their elements count as strings even where there are none.
MESSAGES = ("conflicts", "failures", "notes", "warnings")
# Lists of strings that no run can fill: the broker assigns no warm-up tasks.
ALWAYS_EMPTY = ("warmup",)


@dataclass
class Printed:
    json: Snapshot = field(default_factory=Snapshot)
    metrics: str = ""
    openapi: str = ""

    def add(self, label: str, output: str) -> None:
        shapes.add_json(self.json, f"klamm {label}: $", json.loads(output))
        for path, types in list(self.json.outputs.items()):
            if "array" in types and path.rpartition(".")[2] in MESSAGES + ALWAYS_EMPTY:
                self.json.provides(f"{path}[]", "string")

    def run(self, klamm: Klamm, command: str, *arguments: str, status: int = 0) -> None:
        """Runs a command with `-o json`. Its label has the flags, because they may change the shape."""
        flags = [argument for argument in arguments if argument.startswith("--")]
        self.add(" ".join([command, *flags]), klamm.run(*command.split(), *arguments, "-o", "json", status=status))
