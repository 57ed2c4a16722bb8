"""A small client of the Kubernetes API. Objects are dicts, and kinds are found by discovery."""

import builtins
import contextlib
import http.client
import json
import socket
import ssl
import threading
import urllib.parse
from collections.abc import Callable
from pathlib import Path
from typing import Any

Object = dict[str, Any]


class ApiError(Exception):
    """The API server refused a request."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(f"{status}: {message}")
        self.status = status
        self.message = message


def condition(of: Object | None, kind: str) -> Object:
    """An object's status condition of a type; empty if it has none."""
    conditions = (of or {}).get("status", {}).get("conditions") or []
    return next((each for each in conditions if each["type"] == kind), {})


def is_ready(pod: Object) -> bool:
    return condition(pod, "Ready").get("status") == "True" and "deletionTimestamp" not in pod["metadata"]


class Api:
    """Safe for threads: each has its own connection."""

    def __init__(self, address: str, ca: Path, token: str) -> None:
        self.address = address
        self.headers = {"Authorization": f"Bearer {token}"}
        self._tls = ssl.create_default_context(cafile=ca)
        self._local = threading.local()
        self._kinds: dict[str, tuple[str, str, bool]] = {}

    def connect(self) -> http.client.HTTPSConnection:
        return http.client.HTTPSConnection(self.address, context=self._tls, timeout=120)

    def request(self, method: str, path: str, body: object = None, content_type: str = "application/json", accept: str = "") -> Any:
        headers = {**self.headers, "Content-Type": content_type, "Accept": accept or "application/json"}
        is_reused = hasattr(self._local, "connection")
        connection = self._local.__dict__.pop("connection") if is_reused else self.connect()
        try:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
        except (ConnectionError, ssl.SSLEOFError):
            connection.close()
            if not is_reused:
                raise
            return self.request(method, path, body, content_type, accept)  # the server closed an idle connection
        text = response.read().decode()
        self._local.connection = connection
        answer = json.loads(text) if text.startswith("{") else text
        if response.status >= 300:
            raise ApiError(response.status, answer.get("message", text) if isinstance(answer, dict) else text)
        return answer

    def _discover(self) -> None:
        accept = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
        for root in ("/api", "/apis"):
            for group in self.request("GET", root, accept=accept)["items"]:
                version = group["versions"][0]
                prefix = "/".join(filter(None, [root, group["metadata"].get("name"), version["version"]]))
                for each in version.get("resources", []):
                    self._kinds.setdefault(each["responseKind"]["kind"], (prefix, each["resource"], each["scope"] == "Namespaced"))

    def serves(self, kind: str) -> bool:
        if kind not in self._kinds:
            self._discover()
        return kind in self._kinds

    def path(self, kind: str, name: str = "", namespace: str = "", subresource: str = "") -> str:
        """The namespace counts only for kinds that have one."""
        if not self.serves(kind):
            raise ApiError(404, f"the API server has no kind {kind}")
        prefix, plural, is_namespaced = self._kinds[kind]
        scope = f"namespaces/{namespace}" if is_namespaced and namespace else ""
        return "/".join(filter(None, [prefix, scope, plural, name, subresource]))

    def create(self, new: Object, namespace: str = "") -> Object:
        return dict(self.request("POST", self.path(new["kind"], "", namespace) + "?fieldValidation=Strict", new))

    def apply(self, wanted: Object, namespace: str = "") -> Object:
        path = self.path(wanted["kind"], wanted["metadata"]["name"], namespace) + "?fieldManager=test&force=true&fieldValidation=Strict"
        return dict(self.request("PATCH", path, wanted, "application/apply-patch+yaml"))

    def get(self, kind: str, name: str, namespace: str = "") -> Object:
        return dict(self.request("GET", self.path(kind, name, namespace)))

    def find(self, kind: str, name: str, namespace: str = "") -> Object | None:
        try:
            return self.get(kind, name, namespace)
        except ApiError as error:
            if error.status == 404:
                return None
            raise

    def list(self, kind: str, labels: str = "", namespace: str = "") -> builtins.list[Object]:
        query = urllib.parse.urlencode({"labelSelector": labels})
        return list(self.request("GET", f"{self.path(kind, '', namespace)}?{query}")["items"])

    def patch(self, kind: str, name: str, patch: Object, subresource: str = "", namespace: str = "", style: str = "merge") -> Object:
        path = self.path(kind, name, namespace, subresource) + "?fieldValidation=Strict"
        return dict(self.request("PATCH", path, patch, f"application/{style}-patch+json"))

    def delete(self, kind: str, name: str, namespace: str = "", options: Object | None = None) -> None:
        self.request("DELETE", self.path(kind, name, namespace), options or {"propagationPolicy": "Background"})


class Informer:
    """The objects of a kind in a namespace, kept current by list and watch. `objects` is replaced, never changed."""

    def __init__(self, api: Api, kind: str, namespace: str, changed: Callable[[], None]) -> None:
        self.objects: dict[str, Object] = {}
        self._api, self._path, self._changed = api, api.path(kind, "", namespace), changed
        self._closed = threading.Event()
        self._socket: socket.socket | None = None
        threading.Thread(target=self._run, name=f"watch {kind}", daemon=True).start()

    def _run(self) -> None:
        while not self._closed.is_set():
            with contextlib.suppress(OSError, ValueError, http.client.HTTPException, ApiError):
                self._watch()
            self._closed.wait(0.2)

    def _watch(self) -> None:
        listed = self._api.request("GET", self._path)
        self.objects = {each["metadata"]["name"]: each for each in listed["items"]}
        self._changed()
        with contextlib.closing(self._api.connect()) as connection:
            query = f"watch=true&timeoutSeconds=100&resourceVersion={listed['metadata']['resourceVersion']}"
            connection.request("GET", f"{self._path}?{query}", headers=self._api.headers)
            self._socket = connection.sock
            for line in connection.getresponse():
                event = json.loads(line)
                if event.get("type") not in ("ADDED", "MODIFIED", "DELETED") or self._closed.is_set():
                    return
                name = event["object"]["metadata"]["name"]
                others = {key: each for key, each in self.objects.items() if key != name}
                self.objects = others if event["type"] == "DELETED" else {**others, name: event["object"]}
                self._changed()

    def close(self) -> None:
        self._closed.set()
        if self._socket:
            with contextlib.suppress(OSError):
                socket.socket.shutdown(self._socket, socket.SHUT_RDWR)  # below TLS, which the other thread is reading
