"""One container of a pod: its process, its probes and its status."""

import contextlib
import http.client
import os
import signal
import socket
import ssl
import time
from collections.abc import Callable
from pathlib import Path

from .api import Object
from .launch import Launch
from .processes import Process, kill, run, spawn
from .volumes import NotYet

BACKOFF_SECONDS_MAX = 4
# A probe's own timeout of a second is too short for a busy machine.
PROBE_TIMEOUT_SECONDS = 10
PROBES = ("startupProbe", "readinessProbe", "livenessProbe")


def now() -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())


def port_number(container: Object, port: int | str) -> int | None:
    if isinstance(port, int):
        return port
    return next((int(each["containerPort"]) for each in container.get("ports", []) if each.get("name") == port), None)


class Container:
    def __init__(self, spec: Object, ip: str, log: Path, note: Callable[[str], None]) -> None:
        self.spec = spec
        self.launch: Launch | None = None
        self.is_ready = False
        self.exit_code: int | None = None
        self._ip, self._log, self._note = ip, log, note
        self._process: Process | None = None
        self._state: Object = {"waiting": {"reason": "ContainerCreating"}}
        self._last_state: Object = {}
        self._starts = 0
        self._log_start = 0
        self._is_started = False
        self._not_before = 0.0
        self._probed: dict[str, float] = {}
        self._passed: dict[str, float] = {}

    @property
    def is_running(self) -> bool:
        return self._process is not None

    def status(self) -> Object:
        image = {"name": self.spec["name"], "image": self.spec["image"], "imageID": self.spec["image"] if self._starts else ""}
        states = {"state": self._state, "lastState": self._last_state, "restartCount": max(self._starts - 1, 0)}
        return {**image, **states, "ready": self.is_ready, "started": self._is_started}

    def start(self, prepare: Callable[[Object], Launch]) -> None:
        """Starts the process, unless the container backs off or lacks something."""
        if "terminated" in self._state:
            self._last_state = self._state
        if time.monotonic() < self._not_before:
            self._state = {"waiting": {"reason": "CrashLoopBackOff", "message": "back-off restarting failed container"}}
            return
        try:
            self.launch = prepare(self.spec)
        except NotYet as missing:
            self._state = {"waiting": {"reason": missing.args[0], "message": missing.args[1]}}
            return
        self._log_start = self._log.stat().st_size if self._log.exists() else 0
        self._process = spawn(self.launch.command, self._log, self.launch.env, self.launch.cwd)
        self._starts += 1
        self._state, self.exit_code = {"running": {"startedAt": now()}}, None
        self._passed = dict.fromkeys(PROBES, time.monotonic())
        self._note("started")

    def observe(self, is_stopping: bool = False) -> None:
        """Notices an exit, and runs the probes that are due."""
        if self._process is None:
            return
        if self._process.poll() is not None:
            self.kill()
            return
        if not self._is_started:
            started = self._probe("startupProbe", 0.3)
            self._is_started = bool(started)
            if started is False:
                self.kill()
            self._passed["livenessProbe"] = time.monotonic()
            return
        if (ready := self._probe("readinessProbe", 1 if self.is_ready else 0.3)) is not None:
            self.is_ready = ready
        if not is_stopping and self._probe("livenessProbe", 5) is False:
            self.kill()

    def _probe(self, kind: str, period_seconds: float) -> bool | None:
        """True if it passes, False once it has failed for its whole threshold, else None."""
        probe = self.spec.get(kind)
        if not probe:
            return True
        if time.monotonic() < self._probed.get(kind, 0) + period_seconds:
            return None
        self._probed[kind] = time.monotonic()
        if self._passes(probe):
            self._passed[kind] = time.monotonic()
            return True
        allowed_seconds = probe.get("initialDelaySeconds", 0) + probe["periodSeconds"] * probe["failureThreshold"]
        return False if time.monotonic() - self._passed[kind] > allowed_seconds else None

    def _passes(self, action: Object) -> bool:
        """Does what a probe or a hook says."""
        if "sleep" in action:
            time.sleep(action["sleep"]["seconds"])
            return True
        if "exec" in action:
            assert self.launch
            command = [self.launch.paths(word) for word in action["exec"]["command"]]
            return run(command, self.launch.env, self.launch.cwd, check=False).returncode == 0
        target = action.get("httpGet") or action["tcpSocket"]
        if (port := port_number(self.spec, target["port"])) is None:
            return False
        try:
            if "tcpSocket" in action:
                socket.create_connection((self._ip, port), PROBE_TIMEOUT_SECONDS).close()
                return True
            connection = http.client.HTTPConnection(self._ip, port, timeout=PROBE_TIMEOUT_SECONDS)
            if target["scheme"] == "HTTPS":
                # As the kubelet: it checks no certificate, and shows none.
                tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
                tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
                connection = http.client.HTTPSConnection(self._ip, port, timeout=PROBE_TIMEOUT_SECONDS, context=tls)
            with contextlib.closing(connection):
                connection.request("GET", target["path"], headers={each["name"]: each["value"] for each in target.get("httpHeaders", [])})
                return 200 <= connection.getresponse().status < 400
        except (OSError, http.client.HTTPException):
            return False

    def signal(self, number: int) -> None:
        if (process := self._process) and process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(process.pid, number)

    def terminate(self) -> None:
        if self.is_running and (hook := self.spec.get("lifecycle", {}).get("preStop")):
            self._passes(hook)
        self.signal(signal.SIGTERM)

    def kill(self) -> None:
        """Ends the process if it still runs, and records how it ended."""
        if self._process is None:
            return
        kill(self._process)
        code = self._process.returncode
        self.exit_code = code if code >= 0 else 128 - code
        ended = {"exitCode": self.exit_code, "reason": "Error" if code else "Completed", "finishedAt": now()}
        if code and self.spec["terminationMessagePolicy"] == "FallbackToLogsOnError":
            ended["message"] = self._log.read_bytes()[self._log_start :][-2048:].decode(errors="replace")
        self._state = {"terminated": {**self._state["running"], **ended}}
        self._process, self.is_ready, self._is_started = None, False, False
        self._not_before = time.monotonic() + min(self._starts - 1, BACKOFF_SECONDS_MAX)
        self._note("exited")
