"""Reads the packages in fixtures/, which start `klamm dev` for users' tests: how each is imported, and its API."""

import json
import re
import tomllib
from collections.abc import Callable, Iterable
from pathlib import Path
from xml.etree import ElementTree

import go_api
import java_api
import python_api
import typescript
from snapshot import Snapshot


def read(files: Iterable[Path]) -> list[str]:
    return [file.read_text() for file in sorted(files)]


def add_variables(snapshot: Snapshot, sources: list[str]) -> Snapshot:
    for variable in re.findall(r"""(?:"|env\.)(KLAMM_\w+)""", "".join(sources)):
        snapshot.accepts(f"environment variable {variable}")
    return snapshot


def python(folder: Path) -> Snapshot:
    sources = read(folder.glob("klamm/*.py"))
    snapshot = python_api.declarations("\n".join(sources))
    project = tomllib.loads((folder / "pyproject.toml").read_text())["project"]
    snapshot.provides(f"package {project['name']}")
    for name, module in project.get("entry-points", {}).get("pytest11", {}).items():
        snapshot.provides(f"pytest plugin {name}", module)
    return add_variables(snapshot, sources)


def node(folder: Path) -> Snapshot:
    package = json.loads((folder / "package.json").read_text())
    snapshot = typescript.declarations((folder / package["types"]).read_text())
    for entry in package["exports"]:
        snapshot.provides(f"import of {package['name']}{entry[1:]}")
    for command in package.get("bin", {}):
        snapshot.provides(f"command {command}")
    return add_variables(snapshot, read(file for file in folder.glob("*.cjs") if ".test." not in file.name))


def go(folder: Path) -> Snapshot:
    sources = read(file for file in folder.glob("*.go") if not file.stem.endswith("_test"))
    snapshot = go_api.declarations(*sources)
    snapshot.provides(re.findall(r"^module \S+", (folder / "go.mod").read_text(), re.MULTILINE)[0])
    return add_variables(snapshot, sources)


def java(folder: Path) -> Snapshot:
    sources = read(folder.glob("src/main/java/**/*.java"))
    snapshot = java_api.declarations(*sources)
    pom = ElementTree.parse(folder / "pom.xml")
    snapshot.provides(f"artifact {pom.findtext('{*}groupId')}:{pom.findtext('{*}artifactId')}")
    return add_variables(snapshot, sources)


# By the name of the package's folder.
READERS: dict[str, Callable[[Path], Snapshot]] = {"go": go, "java": java, "node": node, "python": python}
