"""`docker compose up` for a file of deploy/compose. Compose itself reads the file; a key that is not obeyed here is an error."""

import json
import subprocess
from collections.abc import Callable
from graphlib import TopologicalSorter
from pathlib import Path
from typing import Any

from image import Image
from klamm_harness import wait_for
from runtime import Container, Spec

OBEYED = {"build", "command", "depends_on", "entrypoint", "environment", "image", "networks", "ports", "pull_policy", "volumes"}


def read(program: Path, file: Path, home: Path) -> dict[str, Any]:
    """The services, with anchors, variables and short forms resolved. `config` needs no daemon, and is given none."""
    env = {"HOME": str(home), "DOCKER_HOST": f"unix://{home}/none", "KLAMM_COMMIT": "0123abc"}
    services: dict[str, Any] = json.loads(subprocess.check_output([program, "-f", file, "config", "--format", "json"], env=env))["services"]
    return services


class Project:
    def __init__(self, services: dict[str, Any], images: dict[str, Image], folder: Path, create: Callable[[Spec], Container]) -> None:
        self.services, self.images, self.folder, self.create = services, images, folder, create
        needs = {name: service.get("depends_on", {}) for name, service in services.items()}
        self.order = list(TopologicalSorter(needs).static_order())
        self.containers: dict[str, Container] = {}

    def spec(self, service: dict[str, Any]) -> Spec:
        assert not (unknown := set(service) - OBEYED - {"healthcheck", "stop_grace_period"}), f"not obeyed: {unknown}"
        ports = {port["target"]: (port.get("host_ip", "0.0.0.0"), int(port["published"])) for port in service.get("ports", [])}
        volumes = {volume["target"]: self.folder / f"volume-{volume['source']}" for volume in service.get("volumes", [])}
        image, env = self.images[service["image"]], service.get("environment", {})
        return Spec(image, service.get("command") or [], service.get("entrypoint"), env, ports, volumes)

    def up(self) -> None:
        """Makes new containers over the project's volumes, and starts each when what it depends on is so far."""
        self.containers = {name: self.create(self.spec(self.services[name])) for name in self.order}
        for name, container in self.containers.items():
            container.add_hosts({other: each.address for other, each in self.containers.items()})
            for other, need in self.services[name].get("depends_on", {}).items():
                if need["condition"] == "service_healthy":
                    self.wait_until_healthy(other)
                elif need["condition"] != "service_started":
                    assert need["condition"] == "service_completed_successfully", f"not obeyed: {need}"
                    assert self.containers[other].wait() == 0, self.containers[other].log()
            container.start()

    def wait_until_healthy(self, name: str) -> None:
        form, *command = self.services[name]["healthcheck"]["test"]
        assert form == "CMD", f"not obeyed: {form}"
        wait_for(f"{name} is healthy", lambda: self.containers[name].exec(command).returncode == 0)

    def stop(self, name: str) -> int:
        """The exit status after SIGTERM, or after SIGKILL at the end of the service's grace period."""
        period = self.services[name].get("stop_grace_period", "10s")
        minutes, _, seconds = period.removesuffix("s").rpartition("m")
        return self.containers[name].stop(60 * int(minutes or 0) + float(seconds))

    def down(self) -> dict[str, int]:
        """Removes the containers, and keeps the volumes. Returns the exit statuses."""
        statuses = {name: self.stop(name) for name in reversed(self.order)}
        for container in self.containers.values():
            container.remove()
        return statuses
