"""Where the programs are, and how they are built or downloaded."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from .errors import BenchError
from .processes import run

ROOT = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR") or ROOT / "target").resolve()
CACHE = Path(os.environ.get("KLAMM_CACHE") or Path.home() / ".cache/klamm").resolve()
RELEASE = TARGET / "release/klamm"


def executable(path: Path) -> Path:
    if not (path.is_file() and os.access(path, os.X_OK)):
        raise BenchError(f"{path} is not an executable file")
    return path.absolute()


def cargo(subcommand: str, *options: str) -> None:
    """Builds the broker's package in the release profile."""
    if subprocess.call(["cargo", subcommand, "--release", "-p", "klamm", "--target-dir", str(TARGET), *options], cwd=ROOT):
        raise BenchError("cargo did not build the broker (above)")


def build(*options: str) -> None:
    """Builds the broker, and what else `options` name for Cargo, unless the command line has --no-build."""
    if "--no-build" not in sys.argv:
        cargo("build", *options)


def klamm(build: bool, symbols: bool = False) -> Path:
    """The release binary. It is stripped unless `symbols` is set, which a profile needs."""
    if build:
        cargo("rustc", "--bin", "klamm", *(["--", "-C", "strip=debuginfo"] if symbols else []))
    return executable(RELEASE)


def with_clients(tool: str = "python", folder: str = "python", setup: str = "testing/conformance/setup") -> None:
    """Installs a Python environment of the tests, and starts the running script again in it. `folder` is its place in the cache."""
    if Path(sys.prefix) != CACHE / folder:
        subprocess.run([ROOT / setup, tool], check=True)
        python = str(CACHE / folder / "bin/python")
        os.execv(python, [python, "-B", *sys.argv])


def installed(name: str, path: str, update: bool) -> Path:
    """A program that the tests install too."""
    if update or not (CACHE / path).exists():
        run([ROOT / "testing/conformance/setup", name])
    return executable(CACHE / path)


def kafka_class_path(version: str) -> str:
    """The jars of the oracle's POM at another version, in a folder that the tests do not use."""
    return class_path("kafka", ROOT / "testing/conformance/oracle/pom.xml", version)


def class_path(name: str, pom: Path, version: str) -> str:
    """Downloads the dependencies of a POM that has the property `kafka.version`, once."""
    jars = CACHE / f"bench/{name}-{version}"
    if not jars.is_dir():
        print(f"downloading {name} {version} to {jars}", file=sys.stderr)
        partial = jars.with_name(f"{jars.name}.partial")
        shutil.rmtree(partial, ignore_errors=True)
        run(["mvn", "-q", "-B", "-f", pom, f"-Dkafka.version={version}", f"-DoutputDirectory={partial}", "dependency:copy-dependencies"])
        partial.rename(jars)
    return f"{jars}/*"
