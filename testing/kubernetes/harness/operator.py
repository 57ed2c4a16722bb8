"""Runs the operator as deploy/operator says, with the rights of its service account only, for one namespace."""

import copy
import fcntl
import functools
from collections.abc import Sequence
from pathlib import Path

import yaml

from . import launch
from .api import Object, condition
from .kubelet import Kubelet
from .plane import Plane
from .processes import ROOT, SYSTEM_PATH, Process, kill, program, run, spawn, tool
from .waiting import wait


@functools.cache
def manifests() -> list[Object]:
    """The objects of deploy/operator."""
    folder = ROOT / "deploy/operator"
    if (folder / "kustomization.yaml").exists():
        texts = [run([tool("kubectl"), "kustomize", folder], {}, ROOT).stdout]
    else:
        texts = [file.read_text() for file in sorted(folder.glob("*.y*ml"))]
    return [each for text in texts for each in yaml.load_all(text, yaml.CSafeLoader) if each]


@functools.cache
def _install_shared(plane: Plane) -> None:
    """The CRDs and cluster roles, which all tests share."""
    with (plane.folder / "operator.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        for each in manifests():
            if each["kind"] in ("CustomResourceDefinition", "ClusterRole"):
                plane.api.apply(each)
    for each in manifests():
        if each["kind"] == "CustomResourceDefinition":
            wait(f"the CRD {each['metadata']['name']}", functools.partial(_is_served, plane, each))


def _is_served(plane: Plane, definition: Object) -> bool:
    established = condition(plane.api.get(definition["kind"], definition["metadata"]["name"]), "Established")
    return established.get("status") == "True" and plane.api.serves(definition["spec"]["names"]["kind"])


def install(plane: Plane, namespace: str) -> None:
    """Installs all of deploy/operator but the Deployment, with the service account in `namespace`."""
    _install_shared(plane)
    for each in copy.deepcopy(manifests()):
        if each["kind"] not in ("ServiceAccount", "Role", "RoleBinding", "ClusterRoleBinding"):
            continue
        each["metadata"].pop("namespace", None)
        for subject in each.get("subjects", []):
            subject["namespace"] = namespace
        if each["kind"] == "ClusterRoleBinding":
            each["metadata"]["name"] += f"-{namespace}"
        plane.api.apply(each, namespace)


class Operator:
    def __init__(self, plane: Plane, namespace: str, kubelet: Kubelet, folder: Path, arguments: Sequence[str], env: dict[str, str]) -> None:
        install(plane, namespace)
        folder.mkdir()
        self.ip = kubelet.subnet.address()
        self.log_file = folder / "operator.log"
        self.log_file.touch()
        self._plane, self._namespace, self._dns, self._folder = plane, namespace, kubelet.dns, folder
        self._arguments, self._env = arguments, env
        self._template = next(each for each in manifests() if each["kind"] == "Deployment")["spec"]["template"]
        self._process: Process | None = None
        self._starts = 0
        path = plane.api.path("ServiceAccount", self._template["spec"]["serviceAccountName"], namespace, "token")
        token = plane.api.request("POST", path, {"spec": {"expirationSeconds": 7200}})["status"]["token"]
        plane.write_kubeconfig(folder / "kubeconfig", token, namespace)

    def start(self) -> None:
        assert not self.running(), "the operator runs already"
        self._starts += 1
        name = f"{self._folder.name}-{self._starts}"
        container = self._template["spec"]["containers"][0]
        pod = {"metadata": {"name": name, "namespace": self._namespace}, "spec": self._template["spec"], "status": {"podIP": self.ip}}
        env = {
            **launch.variables(pod, container, lambda kind, name: self._plane.api.find(kind, name, self._namespace)),
            **dict.fromkeys(["KLAMM_OPERATOR_NAMESPACE", "POD_NAMESPACE"], self._namespace),
            **dict.fromkeys(["POD_NAME", "HOSTNAME"], name),
            **self._dns.variables(self.ip, name),
            "PATH": SYSTEM_PATH,
            "KUBECONFIG": str(self._folder / "kubeconfig"),
            "KLAMM_BIN": str(program("KLAMM_BIN")),
            **self._env,
        }
        arguments = [launch.expand(word, env) for word in [*container.get("command", [])[1:], *container.get("args", [])]]
        self._process = spawn([program("KLAMM_OPERATOR_BIN"), *arguments, *self._arguments], self.log_file, env, self._folder)

    def running(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def kill(self) -> None:
        if self._process:
            kill(self._process)

    def stop(self) -> int:
        assert self._process, "the operator was not started"
        self._process.terminate()
        return self._process.wait(120)

    def log(self) -> str:
        return self.log_file.read_text(errors="replace")

    def refusals(self) -> list[str]:
        """The lines of the log about requests that RBAC refused."""
        return [line for line in self.log().splitlines() if "is forbidden: User" in line]
