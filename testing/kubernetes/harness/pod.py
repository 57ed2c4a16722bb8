"""One pod, from its binding to a node until its object is gone. Each has a thread."""

import contextlib
import shutil
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

from . import launch
from .api import Api, ApiError, Object
from .container import Container, now
from .network import Dns
from .volumes import CLAIM, Claims, NotYet, Paths, write_files

TICK_SECONDS = 0.1


@dataclass(frozen=True)
class Entry:
    """Something that happened to a pod: started, ready, unready, stopping, exited or gone."""

    time: float
    pod: str
    uid: str
    what: str
    image: str


@dataclass
class Host:
    """What the pods of a namespace share."""

    api: Api
    namespace: str
    folder: Path
    dns: Dns
    claims: Claims
    images: dict[str, Path]
    objects: Callable[[str], dict[str, Object]]
    journal: list[Entry] = field(default_factory=list)
    held: set[str] = field(default_factory=set)
    # The uid of the pod that has each claim's folder.
    attached: dict[Path, str] = field(default_factory=dict)
    closed: threading.Event = field(default_factory=threading.Event)

    def lookup(self, kind: str, name: str) -> Object | None:
        return self.objects(kind).get(name)

    def log(self, pod: str) -> Path:
        return self.folder / f"{pod}.log"


class Pod:
    def __init__(self, host: Host, pod: Object, ip: str) -> None:
        self.name, self.uid, self.ip = pod["metadata"]["name"], pod["metadata"]["uid"], ip
        self._host, self._pod = host, pod
        self._folder = host.folder / "pods" / str(self.uid)
        self._init = [Container(spec, ip, host.log(self.name), self._note) for spec in pod["spec"].get("initContainers", [])]
        self.containers = [Container(spec, ip, host.log(self.name), self._note) for spec in pod["spec"]["containers"]]
        self._base = {"podIP": ip, "hostIP": host.api.get("Node", pod["spec"]["nodeName"])["status"]["addresses"][0]["address"]}
        self._started, self._ready_changed = now(), now()
        self._was_ready = False
        self._reported: Object = {}
        self._shown: dict[str, dict[str, bytes]] = {}

    def _note(self, what: str) -> None:
        self._host.journal.append(Entry(time.time(), self.name, self.uid, what, self.containers[0].spec["image"]))

    def run(self) -> None:
        try:
            while not self._host.closed.wait(TICK_SECONDS):
                current = self._host.lookup("Pod", self.name)
                if not current or current["metadata"]["uid"] != self.uid:
                    return self._stop(grace_seconds=2)
                self._pod = current
                if "deletionTimestamp" in current["metadata"]:
                    return self._stop(current["metadata"]["deletionGracePeriodSeconds"])
                self._step()
                self._report()
        finally:
            for container in self._init + self.containers:
                container.kill()
            for folder in [folder for folder, uid in list(self._host.attached.items()) if uid == self.uid]:
                del self._host.attached[folder]
            shutil.rmtree(self._folder, ignore_errors=True)

    def _step(self) -> None:
        policy = self._pod["spec"]["restartPolicy"]
        specs = self._pod["spec"].get("initContainers", []) + self._pod["spec"]["containers"]
        for container, spec in zip(self._init + self.containers, specs, strict=True):
            container.spec = spec
        for container in [each for each in self._init if each.exit_code != 0][:1] or self.containers:
            if self.name in self._host.held:
                container.kill()
            if container.is_running:
                container.observe()
                if container.launch:
                    with contextlib.suppress(NotYet):  # files stay if their object goes
                        self._show_files(container.spec, container.launch.paths)
            elif container.exit_code is None or policy == "Always" or (policy == "OnFailure" and container.exit_code):
                container.start(self._prepare)

    def _stop(self, grace_seconds: float) -> None:
        self._note("stopping")
        deadline = time.monotonic() + grace_seconds
        everything = self._init + self.containers
        for container in everything:
            container.terminate()
        while any(each.is_running for each in everything) and time.monotonic() < deadline and not self._host.closed.wait(TICK_SECONDS):
            for container in everything:
                container.observe(is_stopping=True)
        for container in everything:
            container.kill()
        self._report(is_over=True)
        self._note("gone")
        with self._unless_gone():
            self._host.api.delete("Pod", self.name, self._host.namespace, {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})

    def _mounts(self, container: Object) -> list[tuple[Object, Object]]:
        """Mounts with their volumes, except the service account's token."""
        volumes = {volume["name"]: volume for volume in self._pod["spec"].get("volumes", [])}
        mounts = [mount for mount in container.get("volumeMounts", []) if not mount["name"].startswith("kube-api-access-")]
        return [(mount, volumes[mount["name"]]) for mount in mounts]

    def _volume_folder(self, volume: Object) -> Path:
        if "persistentVolumeClaim" not in volume:
            folder = self._folder / "volumes" / str(volume["name"])
            folder.mkdir(parents=True, exist_ok=True)
            return folder
        claim = self._host.lookup(CLAIM, volume["persistentVolumeClaim"]["claimName"])
        if not claim or self._host.attached.setdefault(self._host.claims.folder(claim), self.uid) != self.uid:
            raise NotYet("ContainerCreating", f"volume {volume['name']} is missing, or another pod has it")
        return self._host.claims.folder(claim)

    def _show_files(self, container: Object, paths: Paths) -> None:
        for _, volume in self._mounts(container):
            files = launch.files(self._whole(), volume, self._host.lookup)
            if files is not None and files != self._shown.get(volume["name"]):
                write_files(self._volume_folder(volume), files, paths)
                self._shown[volume["name"]] = files

    def _whole(self) -> Object:
        return {**self._pod, "status": self._base}

    def _prepare(self, container: Object) -> launch.Launch:
        host = self._host
        if self.name in host.held:
            raise NotYet("CrashLoopBackOff", "the test holds this pod")
        # As in kind, the images are on the nodes and in no registry.
        if container["image"] not in host.images or container["imagePullPolicy"] == "Always":
            raise NotYet("ImagePullBackOff", f'Back-off pulling image "{container["image"]}"')
        mounts = {mount["mountPath"]: self._volume_folder(volume) / mount.get("subPath", "") for mount, volume in self._mounts(container)}
        hostname = self._pod["spec"].get("hostname", self.name)
        links = launch.service_links(list(host.objects("Service").values())) if self._pod["spec"]["enableServiceLinks"] else {}
        env = {"HOSTNAME": hostname, **links, **launch.variables(self._whole(), container, host.lookup)}
        prepared = launch.prepare(container, host.images[container["image"]], self._folder / container["name"], mounts, env)
        prepared.env.update(host.dns.variables(self.ip, hostname))
        self._show_files(container, prepared.paths)
        for folder in mounts.values():
            if not folder.exists():
                folder.mkdir(parents=True)
        return prepared

    def _phase(self, is_over: bool) -> str:
        policy, codes = self._pod["spec"]["restartPolicy"], [each.exit_code for each in self.containers]
        if all(code == 0 for code in codes) and (is_over or policy != "Always"):
            return "Succeeded"
        if is_over or (policy == "Never" and (None not in codes or any(each.exit_code for each in self._init))):
            return "Failed"
        return "Running" if all(each.launch for each in self.containers) else "Pending"

    def _report(self, is_over: bool = False) -> None:
        is_ready = all(container.is_ready for container in self.containers)
        if is_ready != self._was_ready:
            self._was_ready, self._ready_changed = is_ready, now()
            self._note("ready" if is_ready else "unready")
        is_initialized = all(each.exit_code == 0 for each in self._init)
        conditions = [{"type": "Initialized", "status": str(is_initialized), "lastTransitionTime": self._started}]
        for kind in ("Ready", "ContainersReady"):
            conditions.append({"type": kind, "status": str(is_ready), "lastTransitionTime": self._ready_changed})
        status = {
            **self._base,
            "phase": self._phase(is_over),
            "startTime": self._started,
            "conditions": conditions,
            "initContainerStatuses": [each.status() for each in self._init],
            "containerStatuses": [each.status() for each in self.containers],
        }
        if status != self._reported:
            with self._unless_gone():
                patch = {"metadata": {"uid": self.uid}, "status": status}
                self._host.api.patch("Pod", self.name, patch, "status", self._host.namespace, style="strategic-merge")
            self._reported = status

    @contextlib.contextmanager
    def _unless_gone(self) -> Iterator[None]:
        try:
            yield
        except ApiError:
            current = self._host.api.find("Pod", self.name, self._host.namespace)
            if current and current["metadata"]["uid"] == self.uid:
                raise
