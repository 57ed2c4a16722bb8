"""Takes the snapshots of one version of Klamm, from its sources and from its binary."""

import json
import re
from pathlib import Path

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
    dict.fromkeys(["environment", "json-columns", "proto", "web"], "of_sources")
    | dict.fromkeys(["flags", "key-variables", "keys"], "of_help")
    | dict.fromkeys(["json", "metrics", "openapi"], "of_scenario")
)

VARIABLE = re.compile(r'"((?:KLAMM|KAFKA|AWS|AZURE|GOOGLE|IDENTITY|STORAGE|OTEL|XDG|SSL|HTTPS?|NO)_[A-Z0-9_]*[A-Z0-9]|PG[A-Z]+|HOME)"')


def of_sources(root: Path) -> dict[str, Snapshot]:
    protos = "".join(file.read_text() for file in sorted(root.glob("crates/grpc/proto/**/*.proto")))
    return {"environment": environment(root), "json-columns": cost_columns(root), "proto": proto.definitions(protos), "web": web(root)}


def environment(root: Path) -> Snapshot:
    """The variables that the product's code names, apart from those of configuration keys."""
    snapshot = Snapshot()
    for file in (each for each in root.glob("crates/*/src/**/*.rs") if "tests" not in (each.stem, each.parent.name)):
        for variable in VARIABLE.findall(file.read_text().partition("#[cfg(test)]\nmod tests {")[0]):
            snapshot.accepts(variable)
    return snapshot


def cost_columns(root: Path) -> Snapshot:
    """`klamm storage cost` runs for over a minute, so the names in its JSON are read from its source."""
    snapshot = Snapshot()
    for file in root.glob("crates/klamm/src/cli/storage/cost.rs"):
        source = file.read_text()
        for member, listing in re.findall(r'"([^"]+)": (\w+)\.json\(\)', source):
            for column in re.findall(r'"([^"]+)"', re.findall(rf"{listing} = Listing::new\(&\[(.*?)\]", source, re.DOTALL)[0]):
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


def gaps(snapshots: dict[str, Snapshot]) -> list[str]:
    """What a release prints and the scenario did not see. It would not be frozen."""
    outputs, series = snapshots["json"].outputs | snapshots["json-columns"].outputs, snapshots["metrics"].outputs
    commands = [each.removesuffix(" --output = json") for each in snapshots["flags"].inputs if each.endswith(" --output = json")]
    found = [f"{command} -o json is not run" for command in commands if not any(path.startswith(command) for path in outputs)]
    found += [f"{path} is empty" for path, types in outputs.items() if "array" in types and f"{path}[]" not in outputs]
    families = [each.split()[0] for each in series if each.endswith(" (family)")]
    return found + [f"{each} has no series" for each in families if not {each, f"{each}_total", f"{each}_count"} & series.keys()]
