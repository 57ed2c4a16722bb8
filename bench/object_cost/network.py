"""Zones as network namespaces. Each has a link to a bridge between the zones, and one to the store's bridge."""

import ctypes
import os
import subprocess
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from brokers.errors import BenchError
from brokers.processes import Command, run

CLONE_NEWNET = 0x40000000
ZONES = "abc"
LOOPBACK = "127.0.0.1"
STORE_HOST = "10.2.0.254"


@dataclass(frozen=True)
class Zone:
    """`pid` is a process in the zone's namespace, if the zone has one."""

    name: str
    host: str = LOOPBACK
    pid: int | None = None

    def command(self, *words: str | Path) -> Command:
        return ["nsenter", f"--net=/proc/{self.pid}/ns/net", *words] if self.pid else words

    def sent_bytes(self) -> int:
        """Bytes sent to other zones."""
        lines = Path(f"/proc/{self.pid}/net/dev").read_text().splitlines() if self.pid else []
        return sum(int(line.partition(":")[2].split()[8]) for line in lines if line.strip().startswith("zones:"))


def create_namespaces(stack: ExitStack) -> list[Zone]:
    """Also moves the calling thread into a new namespace for good, so the machine's network is never changed."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET):
        raise BenchError(f"cannot create a network namespace: {os.strerror(ctypes.get_errno())}; run as root")
    for bridge in ("zones", "store"):
        run(f"ip link add name {bridge} up type bridge".split())
    run(f"ip address add {STORE_HOST}/24 dev store".split())
    zones = []
    for number, name in enumerate(ZONES, 1):
        # Keeps the namespace alive until its standard input closes.
        holder = subprocess.Popen(["unshare", "--net", "sh", "-c", "echo; exec cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        stack.enter_context(holder)
        if not (holder.stdout and holder.stdout.readline()):
            raise BenchError(f"cannot create the network namespace of zone {name}")
        zone = Zone(name, f"10.1.0.{number}", holder.pid)
        run(zone.command("ip", "link", "set", "lo", "up"))
        for bridge, host in (("zones", zone.host), ("store", f"10.2.0.{number}")):
            run(f"ip link add name {bridge}-{name} up master {bridge} type veth peer name {bridge} netns {zone.pid}".split())
            run(zone.command("ip", "address", "add", f"{host}/24", "dev", bridge))
            run(zone.command("ip", "link", "set", bridge, "up"))
        zones.append(zone)
    return zones
