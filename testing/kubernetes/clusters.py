"""What the tests of KlammCluster share: a handle of one cluster, and waits for its conditions."""

import json
import time
from collections.abc import Callable
from typing import Any

from harness import ApiError, Namespace, Operator, condition

Object = dict[str, Any]
DISKS = {"storage": {"size": "1Gi"}}


def manifest(name: str = "demo", **spec: Any) -> Object:
    spec = {"image": "klamm:1", "minReadySeconds": 1, **spec}
    return {"apiVersion": "klamm.io/v1alpha1", "kind": "KlammCluster", "metadata": {"name": name}, "spec": spec}


def start_operator(ns: Namespace) -> Operator:
    """One that restarts in its pod, and so has its lease again at once. A busy machine would lose a short lease."""
    return ns.operator("--lease-seconds", "120", env={"POD_NAME": "operator"})


def crash(operator: Operator) -> None:
    operator.kill()
    operator.start()


def delete_namespace(ns: Namespace) -> None:
    """While pods end, Kubernetes looks again only after half their grace period, or once the namespace changes."""

    def is_gone() -> bool:
        try:
            ns.patch("Namespace", ns.name, {"metadata": {"annotations": {"looked": str(int(time.time()) // 5)}}})
        except ApiError as error:
            if error.status != 404:
                raise
            return True
        return False

    ns.api.delete("Namespace", ns.name)
    ns.wait("the namespace to go", is_gone, 400)


class Cluster:
    """The KlammCluster `demo`."""

    def __init__(self, ns: Namespace, **spec: Any) -> None:
        self.ns = ns
        ns.apply(manifest(**spec))

    def change(self, **spec: Any) -> None:
        self.ns.patch("KlammCluster", "demo", {"spec": spec})

    def status(self) -> Object:
        return dict(self.ns.get("KlammCluster", "demo").get("status", {}))

    def _condition(self, kind: str, test: Callable[[Object], bool]) -> Object | None:
        cluster = self.ns.get("KlammCluster", "demo")
        found = condition(cluster, kind)
        is_current = found.get("observedGeneration") == cluster["metadata"]["generation"]
        return found if is_current and found["status"] == "True" and test(found) else None

    def ready(self) -> None:
        self.ns.wait("the cluster to be ready", lambda: self._condition("Ready", bool), 400)

    def stalled(self, reason: str, text: str = "") -> None:
        """Waits for the condition Stalled, with this text in its message."""
        self.ns.wait(
            f"the cluster to stall with {reason}: {text}",
            lambda: self._condition("Stalled", lambda found: found["reason"] == reason and text in found["message"]),
        )

    def notes(self, reason: str) -> list[str]:
        """Those of the cluster's events, oldest first."""
        events = sorted(self.ns.events("demo"), key=lambda event: event.get("eventTime") or "")
        return [event.get("message") or event["note"] for event in events if event["reason"] == reason]

    def pods(self) -> dict[str, str]:
        """Their uids, by name."""
        return {pod["metadata"]["name"]: pod["metadata"]["uid"] for pod in self.ns.pods()}

    def images(self, kind: str = "Pod") -> list[str]:
        specs = [each["spec"].get("template", each)["spec"] for each in self.ns.list(kind)]
        return sorted(spec["containers"][0]["image"] for spec in specs)

    def claims(self) -> dict[str, Object]:
        return {claim["metadata"]["name"]: claim for claim in self.ns.list("PersistentVolumeClaim")}

    def memberships(self) -> list[str | None]:
        return [claim["metadata"].get("annotations", {}).get("klamm.io/membership") for _, claim in sorted(self.claims().items())]

    def ask(self, *arguments: str) -> Any:
        """The JSON output of a command, in a cluster without logins."""
        # The Service may still lead to a broker that has stopped.
        command = [*arguments, "-b", "demo:9092", "-o", "json"]
        return json.loads(self.ns.wait(" ".join(arguments), lambda: self.ns.klamm(*command, check=False).stdout))

    def registered(self) -> list[int]:
        """The ids of the brokers that the cluster knows, running or not."""
        return sorted(broker["broker"] for broker in self.ask("cluster", "upgrade", "--dry-run")["brokers"])

    def lose_disk(self, broker: int) -> None:
        """The broker dies without a handover, and its claim and its pod go."""
        pod = f"demo-{broker}-0"
        uid = self.pods()[pod]
        self.ns.kubelet.hold(pod)
        self.ns.delete("PersistentVolumeClaim", f"data-demo-{broker}")
        self.ns.delete("Pod", pod)
        self.ns.wait(f"{pod} to go", lambda: self.pods().get(pod) != uid)
        self.ns.kubelet.release(pod)
