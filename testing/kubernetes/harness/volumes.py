"""Claims, and the volumes of a pod, as folders."""

import base64
import contextlib
import os
import re
import shutil
from pathlib import Path

from .api import Api, ApiError, Object

CLAIM = "PersistentVolumeClaim"
CLASSES = ("standard", "fixed")


class NotYet(Exception):
    """A container can't start for now; the arguments are the reason and the message of its status."""


class Claims:
    """Stands in for a storage driver: binds, grows and deletes volumes."""

    def __init__(self, api: Api, namespace: str, folder: Path) -> None:
        self._api, self._namespace, self._folder = api, namespace, folder
        self._volumes: set[str] = set()

    def folder(self, claim: Object) -> Path:
        return self._folder / f"pvc-{claim['metadata']['uid']}"

    def sync(self, claims: list[Object]) -> None:
        for claim in claims:
            size = claim["spec"]["resources"]["requests"]["storage"]
            if claim["status"].get("capacity", {}).get("storage") != size and claim["spec"].get("storageClassName") in CLASSES:
                self._bind(claim, size)
        for name in self._volumes - {self.folder(claim).name for claim in claims}:
            with contextlib.suppress(ApiError):
                self._api.delete("PersistentVolume", name)
            shutil.rmtree(self._folder / name, ignore_errors=True)
            self._volumes.remove(name)

    def _bind(self, claim: Object, size: str) -> None:
        folder, name, uid = self.folder(claim), claim["metadata"]["name"], claim["metadata"]["uid"]
        (folder / "lost+found").mkdir(parents=True, exist_ok=True)
        self._volumes.add(folder.name)
        offer = {"capacity": {"storage": size}, "accessModes": claim["spec"]["accessModes"]}
        source = {"hostPath": {"path": str(folder)}, "storageClassName": claim["spec"]["storageClassName"]}
        spec = {**offer, **source, "claimRef": {"namespace": self._namespace, "name": name, "uid": uid}}
        self._api.apply({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": folder.name}, "spec": spec})
        metadata = {"uid": uid, "annotations": {"pv.kubernetes.io/bind-completed": "yes"}}
        self._api.patch(CLAIM, name, {"metadata": metadata, "spec": {"volumeName": folder.name}}, "", self._namespace)
        self._api.patch(CLAIM, name, {"status": {"phase": "Bound", **offer}}, "status", self._namespace)


def data(source: Object) -> dict[str, bytes]:
    """The keys and values of a Secret or a ConfigMap."""
    if source["kind"] == "Secret":
        return {key: base64.b64decode(value) for key, value in source.get("data", {}).items()}
    binary = {key: base64.b64decode(value) for key, value in source.get("binaryData", {}).items()}
    return {key: value.encode() for key, value in source.get("data", {}).items()} | binary


class Paths:
    """Replaces a container's mount paths with their folders, wherever they occur in a text. All containers share the machine's /tmp."""

    def __init__(self, folders: dict[str, Path]) -> None:
        self.folders = {path.rstrip("/"): folder for path, folder in folders.items() if path != "/tmp"}
        longest_first = "|".join(map(re.escape, sorted(self.folders, key=len, reverse=True)))
        self._pattern = re.compile(rf"(?:(?<=file://)|(?<![\w./-]))({longest_first})(?![\w.-])")

    def __call__(self, text: str) -> str:
        return self._pattern.sub(lambda found: str(self.folders[found[1]]), text)


def write_files(folder: Path, files: dict[str, bytes], paths: Paths) -> None:
    """Makes a folder have just these files. Each changes at once."""
    folder.mkdir(parents=True, exist_ok=True)
    for name, content in files.items():
        content = os.fsencode(paths(os.fsdecode(content)))
        file, new = folder / name, folder.with_name(f".{folder.name}")
        if not file.exists() or file.read_bytes() != content:
            file.parent.mkdir(parents=True, exist_ok=True)
            new.write_bytes(content)
            new.chmod(0o755)
            new.replace(file)
    for file in folder.rglob("*"):
        if file.is_file() and str(file.relative_to(folder)) not in files:
            file.unlink()
