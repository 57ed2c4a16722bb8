"""Turns a container of a pod into a command line, variables and folders, as a kubelet and a runtime do."""

import json
import re
import shlex
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from .api import Object
from .processes import ROOT, SYSTEM_PATH
from .volumes import NotYet, Paths, data

# The object of a kind and a name in the pod's namespace.
Lookup = Callable[[str, str], Object | None]


@dataclass(frozen=True)
class Dockerfile:
    """The last stage of deploy/Dockerfile."""

    env: dict[str, str]
    entrypoint: list[str]
    command: list[str]
    workdir: str

    @staticmethod
    def read() -> Dockerfile:
        stage = (ROOT / "deploy/Dockerfile").read_text().replace("\\\n", " ").rpartition("\nFROM ")[2]

        def lines(instruction: str) -> list[str]:
            return re.findall(rf"^{instruction} (.*)", stage, re.MULTILINE)

        env = dict(pair.split("=", 1) for line in lines("ENV") for pair in shlex.split(line))
        return Dockerfile(env, json.loads(lines("ENTRYPOINT")[-1]), json.loads(["[]", *lines("CMD")][-1]), lines("WORKDIR")[-1])


@dataclass(frozen=True)
class Launch:
    command: list[str]
    env: dict[str, str]
    cwd: Path
    paths: Paths


def expand(text: str, env: dict[str, str]) -> str:
    """Replaces $(NAME) if it is known, and $$ with $."""
    return re.sub(r"\$\$|\$\(([^)]*)\)", lambda found: "$" if found[1] is None else env.get(found[1], found[0]), text)


def field(pod: Object, path: str) -> str:
    """A value of the downward API."""
    if found := re.fullmatch(r"metadata\.(labels|annotations)\['(.*)'\]", path):
        return str(pod["metadata"].get(found[1], {}).get(found[2], ""))
    part, key = path.split(".")
    return str(pod[part][key])


def _values(lookup: Lookup, kind: str, name: str, reference: Object) -> dict[str, bytes]:
    source = lookup(kind, name)
    if source is None and not reference.get("optional"):
        raise NotYet("CreateContainerConfigError", f'{kind.lower()} "{name}" not found')
    return data({**source, "kind": kind}) if source else {}


def variables(pod: Object, container: Object, lookup: Lookup) -> dict[str, str]:
    """What `envFrom` and `env` give."""
    env: dict[str, str] = {}
    for each in container.get("envFrom", []):
        kind, reference = ("Secret", each["secretRef"]) if "secretRef" in each else ("ConfigMap", each["configMapRef"])
        env |= {each.get("prefix", "") + key: value.decode() for key, value in _values(lookup, kind, reference["name"], reference).items()}
    for each in container.get("env", []):
        source = each.get("valueFrom")
        if not source:
            env[each["name"]] = expand(each.get("value", ""), env)
        elif "fieldRef" in source:
            env[each["name"]] = field(pod, source["fieldRef"]["fieldPath"])
        elif "secretKeyRef" in source or "configMapKeyRef" in source:
            kind, reference = ("Secret", source["secretKeyRef"]) if "secretKeyRef" in source else ("ConfigMap", source["configMapKeyRef"])
            values = _values(lookup, kind, reference["name"], reference)
            if reference["key"] in values:
                env[each["name"]] = values[reference["key"]].decode()
            elif not reference.get("optional"):
                raise NotYet("CreateContainerConfigError", f"couldn't find key {reference['key']} in {kind} {reference['name']}")
        else:
            raise NotImplementedError(f"the stand-in kubelet has no {source}")
    return env


def service_links(services: list[Object]) -> dict[str, str]:
    """The variables that a pod gets for the services of its namespace."""
    env: dict[str, str] = {}
    for service in services:
        ip, ports = service["spec"].get("clusterIP", "None"), service["spec"].get("ports", [])
        if ip == "None":
            continue
        name = service["metadata"]["name"].upper().replace("-", "_")
        env |= {f"{name}_SERVICE_HOST": ip, f"{name}_SERVICE_PORT": str(ports[0]["port"]), f"{name}_PORT": f"tcp://{ip}:{ports[0]['port']}"}
        for port in ports:
            number, link = str(port["port"]), f"{name}_PORT_{port['port']}_TCP"
            env |= {link: f"tcp://{ip}:{number}", f"{link}_PROTO": "tcp", f"{link}_PORT": number, f"{link}_ADDR": ip}
            if "name" in port:
                env[f"{name}_SERVICE_PORT_{port['name'].upper().replace('-', '_')}"] = number
    return env


def files(pod: Object, volume: Object, lookup: Lookup) -> dict[str, bytes] | None:
    """The files of a volume that shows objects of the API; None for a claim or an emptyDir."""
    if "persistentVolumeClaim" in volume or "emptyDir" in volume:
        return None
    found: dict[str, bytes] = {}
    for source in volume["projected"]["sources"] if "projected" in volume else [volume]:
        if "downwardAPI" in source:
            found |= {item["path"]: field(pod, item["fieldRef"]["fieldPath"]).encode() for item in source["downwardAPI"]["items"]}
            continue
        if "secret" not in source and "configMap" not in source:
            raise NotImplementedError(f"the stand-in kubelet has no volume {source}")
        kind, reference = ("Secret", source["secret"]) if "secret" in source else ("ConfigMap", source["configMap"])
        try:
            values = _values(lookup, kind, reference.get("secretName") or reference["name"], reference)
        except NotYet as missing:
            raise NotYet("ContainerCreating", missing.args[1]) from None
        for item in reference.get("items") or [{"key": key, "path": key} for key in values]:
            if item["key"] in values:
                found[item["path"]] = values[item["key"]]
            elif not reference.get("optional"):
                raise NotYet("ContainerCreating", f"volume {volume['name']} references non-existent key {item['key']}")
    return found


def prepare(container: Object, program: Path, root: Path, mounts: dict[str, Path], env: dict[str, str]) -> Launch:
    """`root` is a folder for the container's own files, and `program` is its `klamm`."""
    image = Dockerfile.read()
    programs, work = root / "bin", root / "work"
    for folder in (programs, work):
        folder.mkdir(parents=True, exist_ok=True)
    for name, target in (("klamm", program), ("klamm-entry", ROOT / "deploy/entry")):
        (programs / name).unlink(missing_ok=True)
        (programs / name).symlink_to(target)
    paths = Paths({image.workdir: work, "/usr/local/bin": programs, **mounts})
    arguments = container.get("args", [] if "command" in container else image.command)
    command = [paths(expand(word, env)) for word in [*container.get("command", image.entrypoint), *arguments]]
    all_env = {"PATH": f"/usr/local/bin:{SYSTEM_PATH}", "HOME": image.workdir, **image.env, **env}
    cwd = Path(paths(container.get("workingDir", image.workdir)))
    return Launch(command, {name: paths(value) for name, value in all_env.items()}, cwd, paths)
