"""The shapes of what a running broker and its commands print: JSON values and metrics. Pure."""

import re

from snapshot import NULL, Snapshot

JSON_TYPES = {bool: "boolean", int: "integer", float: "number", str: "string", list: "array", dict: "object", type(None): NULL}
# Labels with a fixed set of values, which queries select.
ENUMERATED_LABELS = ("delivery", "le", "request", "result", "type", "why")


def add_json(snapshot: Snapshot, path: str, value: object) -> None:
    snapshot.provides(path, JSON_TYPES[type(value)])
    if isinstance(value, list):
        for element in value:
            add_json(snapshot, f"{path}[]", element)
    elif isinstance(value, dict):
        for name, member in value.items():
            add_json(snapshot, f"{path}.{name}", member)


def metrics(exposition: str) -> Snapshot:
    """Each family with its type, and each series name with its labels."""
    snapshot = Snapshot()
    for family, kind in re.findall(r"^# TYPE (\w+) (\w+)", exposition, re.MULTILINE):
        snapshot.provides(f"{family} (family)", kind)
    for series, labels in re.findall(r"^(\w+)(\{.*\})? ", exposition, re.MULTILINE):
        snapshot.provides(series)
        for label, value in re.findall(r'(\w+)="((?:\\.|[^"\\])*)"', labels):
            if not label.startswith("of_"):  # a client's own
                snapshot.provides(f"{series}{{{label}}}")
            if label in ENUMERATED_LABELS:
                snapshot.provides(f'{series}{{{label}="{value}"}}')
    return snapshot
