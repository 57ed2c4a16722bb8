"""Stands in for CoreDNS, kube-proxy and a cloud's load balancers."""

from functools import partial

from .api import Api, Object, is_ready
from .container import port_number
from .network import Dns, Proxy, Subnet


def endpoints(service: Object, pods: list[Object]) -> list[Object]:
    """The pods behind a service."""
    selector = service["spec"].get("selector", {}).items()
    live = [pod for pod in pods if pod["status"].get("podIP") and pod["status"]["phase"] in ("Pending", "Running")]
    selected = [pod for pod in live if selector and selector <= pod["metadata"].get("labels", {}).items()]
    return [pod for pod in selected if service["spec"].get("publishNotReadyAddresses") or is_ready(pod)]


class Services:
    def __init__(self, api: Api, namespace: str, dns: Dns, subnet: Subnet) -> None:
        self._api, self._namespace, self._dns, self._subnet = api, namespace, dns, subnet
        self._nodes = [node["status"]["addresses"][0]["address"] for node in api.list("Node")]
        # The API server's cluster addresses are the same in each run, so a service's name resolves to one of the subnet.
        self._addresses: dict[str, str] = {}
        self._proxies: dict[tuple[str, int], Proxy] = {}
        self._backends: dict[tuple[str, int], list[tuple[str, int]]] = {}

    def sync(self, services: list[Object], pods: list[Object]) -> None:
        records: dict[str, list[str]] = {}
        backends: dict[tuple[str, int], list[tuple[str, int]]] = {}
        for service in services:
            name, spec, behind = service["metadata"]["name"], service["spec"], endpoints(service, pods)
            domain = f"{name}.{self._namespace}.svc.cluster.local"
            if spec.get("clusterIP") == "None":
                for pod in behind:
                    records.setdefault(domain, []).append(pod["status"]["podIP"])
                    if pod["spec"].get("subdomain") == name:
                        records[f"{pod['spec']['hostname']}.{domain}"] = [pod["status"]["podIP"]]
                continue
            if name not in self._addresses:
                self._addresses[name] = self._subnet.address()
            records[domain] = [self._addresses[name]]
            for port in spec.get("ports", []):
                targets = [(pod["status"]["podIP"], _target(pod, port["targetPort"])) for pod in behind]
                fronts = [(self._addresses[name], port["port"]), *((node, port["nodePort"]) for node in self._nodes if "nodePort" in port)]
                backends |= {front: [(ip, number) for ip, number in targets if number] for front in fronts}
        self._route(backends)
        self._dns.publish(records)
        for service in services:
            if service["spec"]["type"] == "LoadBalancer" and not service["status"]["loadBalancer"].get("ingress"):
                name = service["metadata"]["name"]
                status = {"loadBalancer": {"ingress": [{"ip": self._addresses[name]}]}}
                self._api.patch("Service", name, {"status": status}, "status", self._namespace)

    def _route(self, backends: dict[tuple[str, int], list[tuple[str, int]]]) -> None:
        self._backends = backends
        for front in self._proxies.keys() - backends.keys():
            self._proxies.pop(front).close()
        for front in backends.keys() - self._proxies.keys():
            self._proxies[front] = Proxy(front, partial(self._current, front))

    def _current(self, front: tuple[str, int]) -> list[tuple[str, int]]:
        return self._backends.get(front, [])

    def close(self) -> None:
        self._route({})
        self._dns.close()


def _target(pod: Object, port: int | str) -> int | None:
    return next(filter(None, (port_number(container, port) for container in pod["spec"]["containers"])), None)
