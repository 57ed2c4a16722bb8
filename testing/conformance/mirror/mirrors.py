"""A mirror, driven by the command line. Its status is polled by HTTP, which costs no process."""

import json
import subprocess
import time
from typing import Any

from clusters import Cluster, Klamm, klamm
from klamm_harness import DEADLINE_S, eventually


class Mirror:
    """It copies the topics that begin with its name."""

    def __init__(self, name: str, source: Cluster, target: Klamm) -> None:
        self.name, self.source, self.target = name, source, target
        self.path = f"/api/v1/mirrors/{name}"
        self.address = source.address
        # Kafka is shared. Another test's quota would stay in the target after this mirror, and differ for the next one.
        self.skipped = [] if isinstance(source, Klamm) else ["--skip", "quotas"]

    def run(self, command: str, *arguments: object, **environment: str) -> subprocess.CompletedProcess[str]:
        return klamm(self.target, "mirror", command, "--name", self.name, *arguments, **environment)

    def json(self, command: str, *arguments: object, exits_with: int = 0) -> Any:
        done = self.run(command, "-o", "json", *arguments)
        assert done.returncode == exits_with, done.stdout + done.stderr
        return json.loads(done.stdout)

    def flags(self, interval: str = "200ms") -> list[str]:
        return ["--from", self.address, "--topics", f"{self.name}*", "--sync-interval", interval, *self.skipped]

    def start(self, *arguments: object, interval: str = "200ms") -> Any:
        """Returns the plan."""
        return self.json("start", *self.flags(interval), *arguments)

    def stop(self) -> None:
        done = self.run("stop")
        assert done.returncode == 0, done.stderr

    def status(self) -> Any:
        return self.target.call("GET", self.path)

    def topic(self, name: str) -> Any:
        """Its status, which is empty while it has none."""
        return next((each for each in self.status()["topics"] if each["name"] == name), {})

    def catch_up(self) -> None:
        self.json("status", "--wait", f"{DEADLINE_S}s")

    def sync(self) -> None:
        """Waits for a whole comparison that begins after this call. What it leaves alone is left alone."""
        now_ms = time.time() * 1000
        eventually(lambda: (self.status()["synced_at_ms"] or 0) > now_ms)

    def failure(self, topic: str) -> str:
        """Waits until the topic has failed, and returns the reason."""
        eventually(lambda: self.topic(topic).get("state"), "failed")
        return str(self.topic(topic)["error"])

    def obstacles(self, *arguments: object) -> str:
        promotion = self.json("promote", *arguments, exits_with=1)
        assert promotion["promoted"] == []
        return "\n".join(promotion["obstacles"])

    def discrepancies(self, *arguments: object) -> list[str]:
        """The names of those that make `verify` fail."""
        return sorted(each["name"] for each in self.json("verify", *arguments, exits_with=1)["discrepancies"])

    def promote(self, *arguments: object) -> Any:
        return self.json("promote", "--wait", f"{DEADLINE_S}s", *arguments)
