"""Reads a Dockerfile's stages, with build arguments expanded by Docker's rules of scope."""

import re
from dataclasses import dataclass, field
from pathlib import Path


@dataclass
class Stage:
    base: str
    instructions: list[tuple[str, str]] = field(default_factory=list)


def expand(text: str, scope: dict[str, str]) -> str:
    """Replaces $NAME, ${NAME} and ${NAME:-DEFAULT}."""
    return re.sub(r"\$(\w+)|\$\{(\w+)(?::-(\w+))?\}", lambda found: scope[found[1] or found[2]] or found[3] or "", text)


def stages(file: Path, **arguments: str) -> dict[str, Stage]:
    """Returns the stages that the image needs, by name. The last one's name is empty. An undeclared variable is a KeyError."""
    arguments = {"TARGETARCH": "amd64"} | arguments
    found: dict[str, Stage] = {}
    global_scope: dict[str, str] = {}
    scope = global_scope
    for name, rest in re.findall(r"^([^#\s]+) (.*)", file.read_text().replace("\\\n", " "), re.MULTILINE):
        if name == "ARG":
            variable, _, default = rest.partition("=")
            scope[variable] = arguments.get(variable, default)
        elif name == "FROM":
            base, _, alias = expand(rest, global_scope).partition(" AS ")
            found[alias], scope = Stage(base), {}
        else:
            found[alias].instructions.append((name, expand(rest, scope)))
    needed = {""}
    for alias, stage in reversed(found.items()):
        if alias in needed:
            needed |= {stage.base, *(source for _, rest in stage.instructions for source in re.findall(r"--from=(\S+)", rest))}
    return {alias: stage for alias, stage in found.items() if alias in needed}
