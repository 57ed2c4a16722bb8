"""Stands in for the kubelets of all nodes, for the pods of one namespace."""

import signal
import subprocess
import threading
import traceback
from collections.abc import Callable
from pathlib import Path

from .api import ApiError, Informer
from .network import Dns, Subnet
from .plane import Plane
from .pod import Entry, Host, Pod
from .processes import program, run
from .services import Services
from .volumes import CLAIM, Claims

BAD_IMAGES = {"klamm:crash": "echo 'this image is broken' >&2; exit 1", "klamm:hang": "exec sleep infinity"}


class Kubelet:
    def __init__(self, plane: Plane, namespace: str, folder: Path) -> None:
        folder.mkdir()
        self.subnet = Subnet()
        self.dns = Dns(plane.dns, namespace)
        self.images = dict.fromkeys(["klamm", "klamm:latest", "klamm:1", "klamm:2"], program("KLAMM_BIN"))
        for image, script in BAD_IMAGES.items():
            self.images[image] = folder / image.replace(":", "-")
            self.images[image].write_text(f"#!/bin/sh\n{script}\n")
            self.images[image].chmod(0o755)
        # Failures of the stand-in's own threads. They fail the test.
        self.errors: list[str] = []
        self._changed = threading.Event()
        kinds = ("Pod", "Service", "Secret", "ConfigMap", CLAIM)
        self._informers = {kind: Informer(plane.api, kind, namespace, self._changed.set) for kind in kinds}
        claims = Claims(plane.api, namespace, folder / "claims")
        self._host = Host(plane.api, namespace, folder, self.dns, claims, self.images, lambda kind: self._informers[kind].objects)
        self._services = Services(plane.api, namespace, self.dns, self.subnet)
        self._pods: dict[str, Pod] = {}
        self._threads: list[threading.Thread] = []
        self._start(self._run)

    @property
    def journal(self) -> list[Entry]:
        return self._host.journal

    def logs(self) -> list[Path]:
        return sorted(self._host.folder.glob("*.log"))

    def log(self, pod: str) -> str:
        log = self._host.log(pod)
        return log.read_text(errors="replace") if log.exists() else ""

    def signal(self, pod: str, number: int = signal.SIGKILL) -> None:
        for each in list(self._pods.values()):
            for container in each.containers if each.name == pod else []:
                container.signal(number)

    def exec(self, pod: str, *command: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        """As `kubectl exec`: runs a command with the variables and files of the pod's first container."""
        launch = self._pods[self._host.api.get("Pod", pod, self._host.namespace)["metadata"]["uid"]].containers[0].launch
        assert launch, f"{pod} has not started"
        return run([launch.paths(word) for word in command], launch.env, launch.cwd, check=check)

    def hold(self, pod: str) -> None:
        self._host.held.add(pod)
        self.signal(pod)

    def release(self, pod: str) -> None:
        self._host.held.remove(pod)

    def claim_folder(self, claim: str) -> Path:
        return self._host.claims.folder(self._host.api.get(CLAIM, claim, self._host.namespace))

    def most_down(self, since: int) -> int:
        """The most pods that were down at once, of those that were ready when the journal had `since` entries."""
        journal = list(self.journal)
        ready: set[str] = set()
        watched: set[str] = set()
        most = 0
        for number, entry in enumerate(journal):
            if number == since:
                watched = set(ready)
            if entry.what == "ready":
                ready.add(entry.pod)
            elif entry.what in ("unready", "stopping"):
                ready.discard(entry.pod)
            most = max(most, len(watched - ready))
        return most

    def _start(self, work: Callable[[], None]) -> None:
        def guarded() -> None:
            try:
                work()
            except Exception:
                self.errors.append(traceback.format_exc())

        thread = threading.Thread(target=guarded, daemon=True)
        self._threads.append(thread)
        thread.start()

    def _run(self) -> None:
        while not self._host.closed.is_set():
            self._changed.wait(1)
            self._changed.clear()
            try:
                self._sync()
            except ApiError as error:
                # An object went or changed meanwhile, and the next pass sees that.
                if error.status not in (404, 409) and "metadata.uid" not in error.message:
                    raise

    def _sync(self) -> None:
        host = self._host
        pods = list(host.objects("Pod").values())
        for pod in pods:
            if pod["spec"].get("nodeName") and pod["metadata"]["uid"] not in self._pods:
                self._pods[pod["metadata"]["uid"]] = new = Pod(host, pod, self.subnet.address())
                self._start(new.run)
        self._services.sync(list(host.objects("Service").values()), pods)
        host.claims.sync(list(host.objects(CLAIM).values()))

    def close(self) -> None:
        """Kills all pods."""
        self._host.closed.set()
        self._changed.set()
        for thread in self._threads:  # the first one adds the others
            thread.join()
        for informer in self._informers.values():
            informer.close()
        self._services.close()
        self.subnet.close()
