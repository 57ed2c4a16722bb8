"""Which promises only a binary with optional features keeps. The default binary must keep all others. Pure.

The default binary is that of `./test`, which has Iceberg. Of the other features, only SQL adds to what the snapshots hold: the keys of
the rest are in every binary.
"""

import re

from snapshot import Snapshot

# For each kind of snapshot, how those subjects begin.
SUBJECTS = {
    "flags": r"klamm sql( |$)|klamm (.* )?--postgres( |$)",
    "json": r"klamm sql:",
    "metrics": r"klamm_view_",
    "openapi": r"POST /api/v1/sql( |$)|schema SqlStatement$",
}


def is_optional(kind: str, subject: str) -> bool:
    return kind in SUBJECTS and bool(re.match(SUBJECTS[kind], subject))


def optional_subjects(kind: str, snapshot: Snapshot) -> set[str]:
    return {subject for subject in snapshot.inputs.keys() | snapshot.outputs.keys() if is_optional(kind, subject)}


def without_optional(kind: str, snapshot: Snapshot) -> Snapshot:
    left_out = optional_subjects(kind, snapshot)
    inputs = {subject: types for subject, types in snapshot.inputs.items() if subject not in left_out}
    outputs = {subject: types for subject, types in snapshot.outputs.items() if subject not in left_out}
    return Snapshot(inputs, outputs, snapshot.ranges, snapshot.requirements)
