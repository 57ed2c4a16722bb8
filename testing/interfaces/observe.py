"""Takes the snapshots of one version of Klamm, from its sources and from its binary."""

import json
import re
from pathlib import Path

import crds
import dev_controls
import fixture_packages
import helm
import help_text
import openapi
import proto
import scenario
import shapes
import typescript
from processes import Klamm
from snapshot import Snapshot

SNAPSHOTS = Path(__file__).resolve().parent / "snapshots"
# Each kind of snapshot, and the function here that takes it.
ORIGINS = (
    dict.fromkeys(["crds", "environment", "helm", "json-columns", "proto", "web"], "of_sources")
    | dict.fromkeys([f"fixture-{language}" for language in fixture_packages.READERS], "of_sources")
    | dict.fromkeys(["flags", "key-variables", "keys"], "of_help")
    | dict.fromkeys(["json", "metrics", "openapi"], "of_scenario")
    | {"dev": "of_dev"}
)

# `env!` reads a variable of the build, which is no interface.
VARIABLE = re.compile(
    r'(?<!env!\()"((?:KLAMM|KAFKA|AWS|AZURE|GOOGLE|IDENTITY|STORAGE|OTEL|XDG|SSL|HTTPS?|NO)_[A-Z0-9_]*[A-Z0-9]|PG[A-Z]+|HOME)"'
)


def of_sources(root: Path) -> dict[str, Snapshot]:
    """What the version does not have is an empty snapshot."""
    snapshots = {
        "crds": crds.definitions(read(root, "deploy/operator/crds.yml")),
        "environment": environment(root),
        "helm": chart(root / "deploy/helm/klamm"),
        "json-columns": cost_columns(root),
        "proto": proto.definitions(read(root, "crates/grpc/proto/**/*.proto")),
        "web": web(root),
    }
    for language, reader in fixture_packages.READERS.items():
        folder = root / "fixtures" / language
        snapshots[f"fixture-{language}"] = reader(folder) if folder.exists() else Snapshot()
    return snapshots


def read(folder: Path, pattern: str) -> str:
    return "".join(file.read_text() for file in sorted(folder.glob(pattern)))


def chart(folder: Path) -> Snapshot:
    if not folder.exists():
        return Snapshot()
    return helm.values(read(folder, "values.yaml"), read(folder, "templates/*"), read(folder, "values.schema.json"))


def environment(root: Path) -> Snapshot:
    """The variables that the product's code names, apart from those of configuration keys."""
    snapshot = Snapshot()
    for file in (each for each in root.glob("crates/**/src/**/*.rs") if "tests" not in (each.stem, each.parent.name)):
        for variable in VARIABLE.findall(file.read_text().partition("#[cfg(test)]\nmod tests {")[0]):
            snapshot.accepts(variable)
    return snapshot


def cost_columns(root: Path) -> Snapshot:
    """`klamm storage cost` runs for over a minute, so the names in its JSON are read from its source."""
    snapshot = Snapshot()
    for file in root.glob("crates/klamm/src/cli/storage/cost.rs"):
        source = file.read_text()
        for member, listing in re.findall(r'"([^"]+)": (\w+)\.json\(\)', source):
            for column in re.findall(r'"([^"]+)"', re.findall(rf"{listing} =\s+\w+::new\(&\[(.*?)\]", source, re.DOTALL)[0]):
                snapshot.provides(f"klamm storage cost: $.{member}[].{column}")
    return snapshot


def web(root: Path) -> Snapshot:
    folder = root / "clients/web"
    if not folder.exists():
        return Snapshot()
    snapshot = typescript.declarations((folder / "src/index.d.ts").read_text())
    package = json.loads((folder / "package.json").read_text())
    for entry in package["exports"]:
        snapshot.provides(f"import of {package['name']}{entry[1:]}")
    return snapshot


def of_help(klamm: Klamm) -> dict[str, Snapshot]:
    """Also tells `klamm` which commands it has."""
    klamm.commands = help_text.commands(lambda path: klamm.run(*path, "--help"))
    keys, variables = help_text.keys_and_variables(klamm.run("serve", "--help"))
    return {"flags": klamm.commands, "keys": keys, "key-variables": variables}


def of_scenario(klamm: Klamm) -> dict[str, Snapshot]:
    printed = scenario.run(klamm)
    routes = openapi.routes(json.loads(printed.openapi)) if printed.openapi else Snapshot()
    return {"json": printed.json, "metrics": shapes.metrics(printed.metrics), "openapi": routes}


def of_dev(klamm: Klamm) -> dict[str, Snapshot]:
    return {"dev": dev_controls.observe(klamm)}


def gaps(snapshots: dict[str, Snapshot]) -> list[str]:
    """What a release prints and the scenario did not see. It would not be frozen."""
    outputs, series = snapshots["json"].outputs | snapshots["json-columns"].outputs, snapshots["metrics"].outputs
    commands = [each.removesuffix(" --output = json") for each in snapshots["flags"].inputs if each.endswith(" --output = json")]
    found = [f"{command} -o json is not run" for command in commands if not any(path.startswith(command) for path in outputs)]
    found += [f"{path} is empty" for path, types in outputs.items() if "array" in types and f"{path}[]" not in outputs]
    families = [each.split()[0] for each in series if each.endswith(" (family)")]
    return found + [f"{each} has no series" for each in families if not {each, f"{each}_total", f"{each}_count"} & series.keys()]
