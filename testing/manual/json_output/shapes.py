"""Writes shapes.tsv: the paths and types of the JSON that the binary in KLAMM_BIN prints. No generated page shows them.

A line that is removed or retyped breaks users' scripts, and needs an upgrade step in the changelog.
"""

import argparse
import difflib
import re
import sys
import tempfile
from pathlib import Path

import scenario
from klamm_harness import KLAMM
from processes import Klamm

SHAPES = Path(__file__).resolve().with_name("shapes.tsv")
COMMANDS = Path(__file__).resolve().parents[3] / "docs/reference/commands.md"


def gaps(types: dict[str, set[str]]) -> list[str]:
    """The commands with `-o json` that the scenario did not run, and the lists that it left empty."""
    sections = re.split(r"^#+ ", COMMANDS.read_text(), flags=re.MULTILINE)
    commands = [section.partition("\n")[0] for section in sections if re.search(r"--output.* json ", section)]
    found = [f"{command} -o json is not run" for command in commands if not any(path.startswith(command) for path in types)]
    return found + [f"{path} is empty" for path, seen in types.items() if "array" in seen and f"{path}[]" not in types]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="write nothing, and fail if the file is out of date")
    is_check = parser.parse_args().check
    with tempfile.TemporaryDirectory() as folder:
        types = scenario.run(Klamm(Path(KLAMM), Path(folder))).types
    lines = sorted("\t".join([path, *sorted(seen)]) + "\n" for path, seen in types.items())
    if not is_check:
        SHAPES.write_text("".join(lines))
    if difference := list(difflib.unified_diff(SHAPES.read_text().splitlines(True), lines, SHAPES.name, "printed", n=0)):
        print(*difference, f"out of date: {SHAPES.name}. Run testing/manual/run json", sep="")
    if missing := gaps(types):
        print("extend testing/manual/json_output/scenario.py:", *missing, sep="\n  ")
    return bool(difference or missing)


if __name__ == "__main__":
    sys.exit(main())
