"""What an interface promises, and which of a release's promises another version breaks. Pure.

Additions pass. An input may accept more, and an output may take fewer forms.
"""

from dataclasses import dataclass, field

ANY = "any"
NULL = "null"


@dataclass
class Snapshot:
    """Subjects are names for people, such as `klamm topic create --partitions`. A subject without a type promises only to exist."""

    inputs: dict[str, set[str]] = field(default_factory=dict)  # the types that each accepts
    outputs: dict[str, set[str]] = field(default_factory=dict)  # the types that each has
    ranges: dict[str, tuple[float, float]] = field(default_factory=dict)  # the numbers that each input accepts, inclusive
    requirements: dict[str, str] = field(default_factory=dict)  # what callers must do, and the input that demands it

    def accepts(self, subject: str, *types: str) -> None:
        self.inputs.setdefault(subject, set()).update(types)

    def provides(self, subject: str, *types: str) -> None:
        self.outputs.setdefault(subject, set()).update(types)


def breaks(released: Snapshot, today: Snapshot) -> list[str]:
    """A message for each broken promise."""
    found = [f"{subject}: removed" for subject in released.inputs.keys() - today.inputs.keys()]
    found += [f"{subject}: removed" for subject in released.outputs.keys() - today.outputs.keys()]
    for subject in released.inputs.keys() & today.inputs.keys():
        before, now = released.inputs[subject], today.inputs[subject]
        if not before <= now and ANY not in now:
            found.append(f"{subject}: accepted {union(before)}, now {union(now)}")
    for subject in released.outputs.keys() & today.outputs.keys():
        before, now = released.outputs[subject], today.outputs[subject]
        is_unknown = ANY in before or before == {NULL}  # a value that was only seen as null has no type yet
        if not is_unknown and (not now <= before or now == {NULL}):
            found.append(f"{subject}: was {union(before)}, now {union(now)}")
    for subject in released.ranges.keys() & today.ranges.keys():
        (low, high), (low_now, high_now) = released.ranges[subject], today.ranges[subject]
        if low_now > low or high_now < high:
            found.append(f"{subject}: accepted {low} to {high}, now {low_now} to {high_now}")
    for requirement, owner in today.requirements.items():
        if requirement not in released.requirements and owner in released.inputs:
            found.append(f"{requirement}: newly required")
    return sorted(found)


def union(types: set[str]) -> str:
    return " or ".join(sorted(types)) or "no type"


def dump(snapshot: Snapshot) -> str:
    """A line for each promise, with tabs between its fields, so that a diff is readable."""
    rows = [(subject, "input", *sorted(types)) for subject, types in snapshot.inputs.items()]
    rows += [(subject, "output", *sorted(types)) for subject, types in snapshot.outputs.items()]
    rows += [(subject, "range", str(low), str(high)) for subject, (low, high) in snapshot.ranges.items()]
    rows += [(subject, "required", owner) for subject, owner in snapshot.requirements.items()]
    return "".join("\t".join(row) + "\n" for row in sorted(rows))


def load(text: str) -> Snapshot:
    snapshot = Snapshot()
    for line in text.splitlines():
        match line.split("\t"):
            case [subject, "input", *types]:
                snapshot.accepts(subject, *types)
            case [subject, "output", *types]:
                snapshot.provides(subject, *types)
            case [subject, "range", low, high]:
                snapshot.ranges[subject] = (number(low), number(high))
            case [subject, "required", owner]:
                snapshot.requirements[subject] = owner
            case _:
                raise ValueError(f"not a line of a snapshot: {line!r}")
    return snapshot


def number(text: str) -> float:
    """Integers stay exact."""
    return int(text) if text.lstrip("-").isdigit() else float(text)
