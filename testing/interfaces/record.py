"""Freezes the interfaces of a release. `add` runs this."""

import argparse
import subprocess
import sys
import tempfile
from pathlib import Path

import observe
from processes import Klamm
from rust_programs import write_programs
from snapshot import dump

HERE = Path(__file__).resolve().parent


def record(commit: str, binary: Path | None, folder: Path) -> None:
    archive = subprocess.run(["git", "archive", commit], cwd=HERE.parent.parent, stdout=subprocess.PIPE, check=True).stdout
    sources, scratch = folder / "sources", folder / "scenario"
    sources.mkdir()
    scratch.mkdir()
    subprocess.run(["tar", "-x", "-C", sources], input=archive, check=True)
    snapshots = observe.of_sources(sources)
    if binary:
        klamm = Klamm(binary.resolve(), scratch)
        snapshots |= observe.of_help(klamm)
        snapshots |= observe.of_scenario(klamm)
        snapshots |= observe.of_dev(klamm)
        if gaps := observe.gaps(snapshots):
            sys.exit("\n  ".join(["testing/interfaces/add: nothing was written; extend scenario.py, because", *gaps]))
    print(f"{write_programs(commit, sources, HERE / 'programs')} new pins")
    (observe.SNAPSHOTS / commit).mkdir(parents=True, exist_ok=True)
    for kind, snapshot in sorted(snapshots.items()):
        (observe.SNAPSHOTS / commit / f"{kind}.tsv").write_text(dump(snapshot))
        print(f"{kind}: {len(dump(snapshot).splitlines())} promises")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit", help="the first seven digits")
    parser.add_argument("binary", nargs="?", type=Path, help="the release's klamm; without it, only the sources are read")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="klamm-interfaces-") as folder:
        record(arguments.commit, arguments.binary, Path(folder))


if __name__ == "__main__":
    main()
