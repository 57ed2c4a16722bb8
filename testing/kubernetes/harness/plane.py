"""The control plane: etcd, the API server, the controller manager and the scheduler, with nodes and storage classes."""

import contextlib
import json
import secrets
import shutil
import signal
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from .api import Api, ApiError, Object
from .network import Subnet
from .processes import SYSTEM_PATH, Process, free_port, kill, run, spawn, tail, tool
from .waiting import wait

# Names the folder of a running control plane.
VARIABLE = "STANDIN_PLANE"
ZONES = ["zone-a", "zone-b", "zone-c"]
CONTROLLERS = """statefulset deployment replicaset job garbagecollector serviceaccount serviceaccount-token namespace disruption
    pvc-protection pv-protection""".split()


class Plane:
    """A running control plane, known by its folder."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.dns = folder / "dns"
        self.kubeconfig = folder / "kubeconfig"
        self.address = (folder / "address").read_text()
        self.api = Api(self.address, folder / "ca.crt", (folder / "token").read_text())

    def write_kubeconfig(self, path: Path, token: str, namespace: str = "default") -> None:
        cluster = {"server": f"https://{self.address}", "certificate-authority": str(self.folder / "ca.crt")}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": namespace}}],
            "current-context": "test",
        }
        path.touch(0o600)
        path.write_text(json.dumps(config))


@contextlib.contextmanager
def running() -> Iterator[Plane]:
    """Starts a control plane, and removes all of it afterwards."""
    with contextlib.ExitStack() as stack:
        folder = Path(tempfile.mkdtemp(prefix="klamm-kubernetes-"))
        stack.callback(shutil.rmtree, folder, ignore_errors=True)
        subnet = stack.enter_context(contextlib.closing(Subnet()))
        ip = subnet.address()
        port, etcd, etcd_peer = free_port(ip), f"http://{(own := subnet.address())}:{free_port(own)}", f"http://{subnet.address()}:12380"
        token = _write_credentials(folder, ip)
        (folder / "address").write_text(f"{ip}:{port}")
        plane = Plane(folder)
        plane.dns.mkdir()
        plane.write_kubeconfig(plane.kubeconfig, token)
        processes: dict[str, Process] = {}

        def start(name: str, flags: str) -> None:
            processes[name] = spawn([tool(name), *flags.split()], folder / f"{name}.log", {"PATH": SYSTEM_PATH}, folder)
            stack.callback(kill, processes[name])

        def is_up() -> bool:
            for name, process in processes.items():
                if process.poll() is not None:
                    raise RuntimeError(f"{name} ended:\n{tail(folder / f'{name}.log')}")
            try:
                return bool(plane.api.request("GET", "/readyz") == "ok")
            except (OSError, ApiError):
                return False

        start(
            "etcd",
            f"""--data-dir=etcd --listen-client-urls={etcd} --advertise-client-urls={etcd} --listen-peer-urls={etcd_peer}
            --initial-advertise-peer-urls={etcd_peer} --initial-cluster=default={etcd_peer} --unsafe-no-fsync --logger=zap""",
        )
        # Streaming lists (WatchList) fail with etcd 3.4.16.
        start(
            "kube-apiserver",
            f"""--etcd-servers={etcd} --bind-address={ip} --advertise-address={ip} --secure-port={port} --endpoint-reconciler-type=none
            --tls-cert-file=server.crt --tls-private-key-file=server.key --token-auth-file=tokens.csv --authorization-mode=RBAC
            --service-account-issuer=https://kubernetes.default.svc --service-account-key-file=accounts.key
            --service-account-signing-key-file=accounts.key --service-cluster-ip-range=127.127.0.0/16
            --disable-admission-plugins=TaintNodesByCondition --enable-priority-and-fairness=false --profiling=false
            --feature-gates=WatchList=false""",
        )
        wait("the API server", is_up, 300)
        common = "--kubeconfig=kubeconfig --secure-port=0 --leader-elect=false --kube-api-qps=200 --kube-api-burst=400"
        start("kube-controller-manager", f"{common} --controllers={','.join(CONTROLLERS)} --service-account-private-key-file=accounts.key")
        # By default, a pod whose chance the scheduler has missed waits five minutes for the next try.
        start("kube-scheduler", f"{common} --pod-max-in-unschedulable-pods-duration=5s")
        for number in range(2 * len(ZONES)):
            plane.api.create(_node(f"node-{number}", ZONES[number % len(ZONES)], subnet.address()))
        plane.api.create(_storage_class("standard", is_default=True))
        plane.api.create(_storage_class("fixed", is_default=False))
        wait("the controller manager", lambda: is_up() and plane.api.find("ServiceAccount", "default", "default"), 300)
        yield plane


def _write_credentials(folder: Path, ip: str) -> str:
    """Writes the server's certificate, the key of service accounts and the administrator's token, which it returns."""
    new = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30"
    for line in [
        f"{new} -subj /CN=authority -keyout ca.key -out ca.crt -addext keyUsage=keyCertSign",
        f"{new} -subj /CN=kubernetes -keyout server.key -out server.crt -CA ca.crt -CAkey ca.key"
        f" -addext subjectAltName=IP:{ip} -addext basicConstraints=CA:FALSE",
        "ecparam -name prime256v1 -genkey -noout -out accounts.key",
    ]:
        run(["openssl", *line.split()], {"PATH": SYSTEM_PATH}, folder)
    token = secrets.token_hex(16)
    (folder / "token").write_text(token)
    (folder / "tokens.csv").write_text(f"{token},admin,admin,system:masters\n")
    return token


def _node(name: str, zone: str, ip: str) -> Object:
    room = {"cpu": "1000", "memory": "4000Gi", "ephemeral-storage": "4000Gi", "pods": "1000"}
    labels = {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux", "topology.kubernetes.io/zone": zone}
    status = {
        "capacity": room,
        "allocatable": room,
        "addresses": [{"type": "InternalIP", "address": ip}],
        "conditions": [{"type": "Ready", "status": "True"}],
    }
    return {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": labels}, "status": status}


def _storage_class(name: str, is_default: bool) -> Object:
    metadata = {"name": name, "annotations": {"storageclass.kubernetes.io/is-default-class": str(is_default).lower()}}
    kind = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass"}
    return {**kind, "metadata": metadata, "provisioner": "klamm.io/stand-in", "allowVolumeExpansion": is_default}


def serve() -> None:
    """Keeps a control plane up until SIGTERM or Ctrl-C."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    with contextlib.suppress(KeyboardInterrupt), running() as plane:
        print(f"export {VARIABLE}={plane.folder} KUBECONFIG={plane.kubeconfig}", flush=True)
        signal.pause()
