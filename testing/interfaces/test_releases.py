"""Today's binary and sources keep what each release promised."""

import os
from pathlib import Path

import observe
import pytest
from processes import Klamm
from snapshot import Snapshot, breaks, load

RELEASES = sorted(folder.name for folder in observe.SNAPSHOTS.iterdir())
FILES = [file for file in sorted(observe.SNAPSHOTS.glob("*/*.tsv")) if file.stat().st_size]


@pytest.fixture(scope="module")
def klamm(tmp_path_factory: pytest.TempPathFactory) -> Klamm:
    return Klamm(Path(os.environ["KLAMM_BIN"]), tmp_path_factory.mktemp("klamm"))


@pytest.fixture(scope="module")
def of_sources() -> dict[str, Snapshot]:
    return observe.of_sources(Path(__file__).resolve().parents[2])


@pytest.fixture(scope="module")
def of_help(klamm: Klamm) -> dict[str, Snapshot]:
    return observe.of_help(klamm)


@pytest.fixture(scope="module")
def of_scenario(klamm: Klamm, of_help: dict[str, Snapshot]) -> dict[str, Snapshot]:
    return observe.of_scenario(klamm)


@pytest.mark.parametrize("release", RELEASES)
def test_release_has_all_snapshots(release: str) -> None:
    kinds = {file.stem for file in (observe.SNAPSHOTS / release).iterdir()}
    assert kinds >= observe.ORIGINS.keys(), f"run testing/interfaces/add {release}"


@pytest.mark.parametrize("file", FILES, ids=lambda file: f"{file.parent.name}-{file.stem}")
def test_promises_are_kept(file: Path, request: pytest.FixtureRequest) -> None:
    today = request.getfixturevalue(observe.ORIGINS[file.stem])[file.stem]
    if found := breaks(load(file.read_text()), today):
        pytest.fail("\n  ".join([f"{file.stem}: these changes break users of {file.parent.name}:", *found]), pytrace=False)
