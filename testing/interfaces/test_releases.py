"""Today's binary and sources keep what each release promised."""

import os
from pathlib import Path

import observe
import pytest
from optional import SUBJECTS, optional_subjects, without_optional
from processes import Klamm
from snapshot import Snapshot, breaks, load

RELEASES = sorted(folder.name for folder in observe.SNAPSHOTS.iterdir())
FILES = [file for file in sorted(observe.SNAPSHOTS.glob("*/*.tsv")) if file.stat().st_size]
BINARY_FILES = [file for file in FILES if observe.ORIGINS[file.stem] != "of_sources"]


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


@pytest.fixture(scope="module")
def of_dev(klamm: Klamm, of_help: dict[str, Snapshot]) -> dict[str, Snapshot]:
    return observe.of_dev(klamm)


def name(file: Path) -> str:
    return f"{file.parent.name}-{file.stem}"


def today(file: Path, request: pytest.FixtureRequest) -> Snapshot:
    return request.getfixturevalue(observe.ORIGINS[file.stem])[file.stem]


def check(file: Path, released: Snapshot, request: pytest.FixtureRequest) -> None:
    if found := breaks(released, today(file, request)):
        pytest.fail("\n  ".join([f"{file.stem}: these changes break users of {file.parent.name}:", *found]), pytrace=False)


@pytest.mark.parametrize("release", RELEASES)
def test_release_has_all_snapshots(release: str) -> None:
    kinds = {file.stem for file in (observe.SNAPSHOTS / release).iterdir()}
    assert kinds >= observe.ORIGINS.keys(), f"run testing/interfaces/add {release}"


@pytest.mark.parametrize("file", FILES, ids=name)
def test_promises_are_kept(file: Path, request: pytest.FixtureRequest) -> None:
    check(file, without_optional(file.stem, load(file.read_text())), request)


@pytest.mark.parametrize("file", [file for file in FILES if file.stem in SUBJECTS], ids=name)
def test_optional_subjects_come_only_with_sql(file: Path, klamm: Klamm, request: pytest.FixtureRequest) -> None:
    """Otherwise optional.py would exempt the default binary from a promise that it keeps today."""
    present = optional_subjects(file.stem, today(file, request)) & optional_subjects(file.stem, load(file.read_text()))
    assert klamm.has("sql") or not present


@pytest.mark.optional
@pytest.mark.parametrize("file", BINARY_FILES, ids=name)
def test_promises_are_kept_with_optional_features(file: Path, request: pytest.FixtureRequest) -> None:
    check(file, load(file.read_text()), request)


@pytest.mark.optional
@pytest.mark.parametrize("release", [release for release in RELEASES if release != "4549bc0"])  # which had no SQL
def test_release_was_recorded_with_sql(release: str) -> None:
    flags = load((observe.SNAPSHOTS / release / "flags.tsv").read_text())
    assert "klamm sql" in flags.inputs, f"run testing/interfaces/add {release}"
