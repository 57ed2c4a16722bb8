"""A test's namespace, with everything that runs in it."""

import base64
import builtins
import contextlib
import json
import os
import secrets
import shutil
import ssl
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

from .api import Object, is_ready
from .kubelet import Kubelet
from .load import Load
from .operator import Operator
from .plane import Plane
from .processes import ROOT, SYSTEM_PATH, kill, program, run, spawn, tail, tool
from .volumes import data
from .waiting import wait

Done = subprocess.CompletedProcess[str]


class Namespace:
    def __init__(self, plane: Plane, folder: Path) -> None:
        self.name, self.folder, self.api = f"test-{secrets.token_hex(4)}", folder, plane.api
        self.loads: builtins.list[Load] = []
        self.operators: builtins.list[Operator] = []
        self._plane = plane
        self._cleanup = contextlib.ExitStack()
        self.api.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self.name}})
        self.kubelet = Kubelet(plane, self.name, folder / "kubelet")
        self.wait("the default service account", lambda: self.find("ServiceAccount", "default"))

    def apply(self, wanted: Object) -> Object:
        return self.api.apply(wanted, self.name)

    def create(self, new: Object) -> Object:
        return self.api.create(new, self.name)

    def get(self, kind: str, name: str) -> Object:
        return self.api.get(kind, name, self.name)

    def find(self, kind: str, name: str) -> Object | None:
        return self.api.find(kind, name, self.name)

    def list(self, kind: str, labels: str = "") -> builtins.list[Object]:
        return self.api.list(kind, labels, self.name)

    def patch(self, kind: str, name: str, patch: Object, subresource: str = "") -> Object:
        return self.api.patch(kind, name, patch, subresource, self.name)

    def delete(self, kind: str, name: str) -> None:
        self.api.delete(kind, name, self.name)

    def secret(self, name: str, values: dict[str, str]) -> Object:
        encoded = {key: base64.b64encode(value.encode()).decode() for key, value in values.items()}
        return self.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "data": encoded})

    def read_secret(self, name: str) -> dict[str, str]:
        return {key: value.decode() for key, value in data(self.get("Secret", name)).items()}

    def events(self, name: str | None = None) -> builtins.list[Object]:
        return [event for event in self.list("Event") if name in (None, event["involvedObject"].get("name"))]

    def pods(self, labels: str = "") -> builtins.list[Object]:
        return self.list("Pod", labels)

    def ready_pods(self, labels: str = "") -> builtins.list[str]:
        return sorted(pod["metadata"]["name"] for pod in self.pods(labels) if is_ready(pod))

    def wait[T](self, what: str, condition: Callable[[], T | None], seconds: float = 180) -> T:
        def checked() -> T | None:
            assert not self.kubelet.errors, f"the stand-in kubelet failed:\n{self.kubelet.errors[0]}"
            return condition()

        return wait(what, checked, seconds)

    def address(self, service: str, port: int) -> str:
        return f"{service}.{self.name}.svc:{port}"

    def pod_address(self, pod: str, port: int) -> str:
        return f"{self.get('Pod', pod)['status']['podIP']}:{port}"

    def http(self, url: str, method: str = "GET", body: object = None, user: str | None = None, ca: Path | None = None) -> tuple[int, Any]:
        request = urllib.request.Request(url, None if body is None else json.dumps(body).encode(), method=method)
        request.add_header("Content-Type", "application/json")
        if user:
            request.add_header("Authorization", f"Basic {base64.b64encode(user.encode()).decode()}")
        tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=ca) if ca else None)
        try:
            response = urllib.request.build_opener(urllib.request.ProxyHandler({}), tls).open(request, timeout=60)
        except urllib.error.HTTPError as refusal:
            response = refusal
        with response:
            text = response.read().decode()
            return response.status, json.loads(text) if text and "json" in response.headers.get("Content-Type", "") else text

    def _env(self) -> dict[str, str]:
        return {"PATH": SYSTEM_PATH, "HOME": str(self.folder), **self.kubelet.dns.variables()}

    def klamm(self, *arguments: str | Path, env: dict[str, str] | None = None, stdin: str | None = None, check: bool = True) -> Done:
        return run([program("KLAMM_BIN"), *arguments], self._env() | (env or {}), self.folder, stdin, check)

    def _as_administrator(self, name: str, arguments: tuple[str | Path, ...], stdin: str | None, check: bool) -> Done:
        env = {"PATH": SYSTEM_PATH, "HOME": str(self.folder), "KUBECONFIG": str(self._plane.kubeconfig)}
        return run([tool(name), "--namespace", self.name, *arguments], env, ROOT, stdin, check)

    def kubectl(self, *arguments: str | Path, stdin: str | None = None, check: bool = True) -> Done:
        return self._as_administrator("kubectl", arguments, stdin, check)

    def helm(self, *arguments: str | Path, stdin: str | None = None, check: bool = True) -> Done:
        return self._as_administrator("helm", arguments, stdin, check)

    def certificates(self, *hosts: str, intermediate: bool = False) -> dict[str, str]:
        """A new certificate for servers and clients. All of a test have the same authority, and the same intermediate one."""
        new = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30"
        names = ",".join(f"{'IP' if host.replace('.', '').isdigit() else 'DNS'}:{host}" for host in hosts)
        authority = f"{new} -subj /CN=authority -keyout ca.key -out ca.crt -addext keyUsage=keyCertSign"
        issuer = "issuer" if intermediate else "ca"
        leaf = f"{new} -subj /CN=klamm -keyout tls.key -out tls.crt -CA {issuer}.crt -CAkey {issuer}.key -addext basicConstraints=CA:FALSE"
        if not (self.folder / "ca.crt").exists():
            run(["openssl", *authority.split()], self._env(), self.folder)
        if not (self.folder / f"{issuer}.crt").exists():
            signed = f"{new} -subj /CN=issuer -keyout issuer.key -out issuer.crt -CA ca.crt -CAkey ca.key -addext keyUsage=keyCertSign"
            run(["openssl", *signed.split()], self._env(), self.folder)
        run(["openssl", *leaf.split(), "-addext", f"subjectAltName={names}"], self._env(), self.folder)
        if intermediate:
            with (self.folder / "tls.crt").open("a") as chain:
                chain.write((self.folder / "issuer.crt").read_text())
        return {name: (self.folder / name).read_text() for name in ("ca.crt", "tls.crt", "tls.key")}

    def s3(self) -> tuple[str, dict[str, str]]:
        # MinIO is written in Go, which goes past the shim, so its port is one that the shim leaves alone.
        address, user, password = f"{self.kubelet.subnet.address()}:31900", "klamm", secrets.token_hex(12)
        (self.folder / "minio/bucket").mkdir(parents=True)
        env = {"MINIO_ROOT_USER": user, "MINIO_ROOT_PASSWORD": password, "MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
        command = [os.environ["STANDIN_MINIO"], "server", "--quiet", "--address", address, "minio"]
        self._cleanup.callback(kill, spawn(command, self.folder / "minio.log", self._env() | env, self.folder))

        def is_up() -> bool:
            with contextlib.suppress(OSError):
                return self.http(f"http://{address}/minio/health/cluster")[0] == 200
            return False

        self.wait("MinIO", is_up)
        login = {"AWS_ACCESS_KEY_ID": user, "AWS_SECRET_ACCESS_KEY": password, "AWS_REGION": "us-east-1"}
        return "s3://bucket/klamm", {**login, "AWS_ENDPOINT_URL": f"http://{address}", "AWS_ALLOW_HTTP": "true"}

    def redis(self) -> tuple[str, dict[str, str]]:
        address, port, password = self.kubelet.subnet.address(), "31901", secrets.token_hex(12)
        log, server = self.folder / "redis.log", shutil.which("valkey-server") or shutil.which("redis-server")
        assert server, "Redis is missing: testing/conformance/setup redis"
        command = [server, "--bind", address, "--port", port, "--requirepass", password, "--appendonly", "yes", "--appendfsync", "always"]
        self._cleanup.callback(kill, spawn(command, log, self._env(), self.folder))
        self.wait("Redis", lambda: "Ready to accept connections" in log.read_text())
        return f"redis://:$(REDIS_PASSWORD)@{address}:{port}", {"REDIS_PASSWORD": password}

    def load(self, bootstrap: str, config: Object | None = None, topic: str = "load", partitions: int = 6, replicas: int = -1) -> Load:
        self.loads.append(Load(bootstrap, self.folder, config or {}, topic, partitions, replicas))
        self._cleanup.callback(self.loads[-1].close)
        return self.loads[-1]

    def operator(self, *arguments: str, env: dict[str, str] | None = None, start: bool = True) -> Operator:
        new = Operator(self._plane, self.name, self.kubelet, self.folder / f"operator-{len(self.operators)}", arguments, env or {})
        self.operators.append(new)
        self._cleanup.callback(new.kill)
        if start:
            new.start()
        return new

    def describe(self) -> str:
        """What helps to understand a failure."""
        states = {pod["metadata"]["name"]: [each["state"] for each in pod["status"].get("containerStatuses", [])] for pod in self.pods()}
        kinds = [kind for kind in ("KlammCluster", "KlammTopic", "KlammUser", "KlammRole") if self.api.serves(kind)]
        custom = [each for kind in kinds for each in self.list(kind)]
        events = [event for event in self.events() if event.get("reason") not in ("Scheduled", "SuccessfulCreate", "SuccessfulDelete")]
        sections = {
            "pods": [f"{name}: {state}" for name, state in states.items()],
            "resources": [f"{each['kind']} {each['metadata']['name']}: {json.dumps(each.get('status'))}" for each in custom],
            "events": [f"{event['involvedObject'].get('name')}: {event.get('reason')}: {event.get('message')}" for event in events[-30:]],
            "journal": [f"{time.strftime('%X', time.gmtime(e.time))} {e.pod} {e.what} {e.image}" for e in self.kubelet.journal[-60:]],
            **{str(log): [tail(log)] for log in [*self.kubelet.logs(), *(each.log_file for each in self.operators)]},
        }
        return "\n".join(line for title, lines in sections.items() for line in [f"--- {title}", *lines])

    def close(self) -> None:
        """Ends all processes and deletes the namespace. Logs stay."""
        try:
            self._cleanup.close()
        finally:
            self.kubelet.close()
            shutil.rmtree(self.folder / "kubelet/claims", ignore_errors=True)
        namespace = self.api.find("Namespace", self.name)
        if namespace and "deletionTimestamp" not in namespace["metadata"]:
            self.api.delete("Namespace", self.name)
            self.api.request("DELETE", self.api.path("Pod", "", self.name), {"gracePeriodSeconds": 0})
        problems = self.kubelet.errors + [line for each in self.operators for line in each.refusals()]
        assert not problems, "\n".join(problems[:5])
