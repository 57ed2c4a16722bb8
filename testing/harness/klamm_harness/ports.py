"""Ports that stay reserved while their server restarts. As in free_port of testing/support, a port's UDP twin keeps other tests off."""

import random
import socket
from contextlib import ExitStack

from .waiting import DEADLINE_S, wait_for

# Below the ports that the system gives to clients, so none is taken while its broker restarts.
PORTS = range(14000, 15000)


def claim_port(stack: ExitStack, host: str = "127.0.0.1", ports: range = PORTS) -> int:
    """A free port, claimed until the stack closes. The port 1000 above is free too: d0f5763 with Raft takes it."""
    for port in random.sample(ports, len(ports)):
        claim = socket.socket(type=socket.SOCK_DGRAM)
        try:
            claim.bind((host, port))
            for each in (port, port + 1000):
                socket.create_server((host, each)).close()
        except OSError:
            claim.close()
        else:
            stack.enter_context(claim)
            return port
    raise OSError(f"no port of {ports} is free on {host}")


def claim_address(stack: ExitStack, host: str = "127.0.0.1", ports: range = PORTS) -> str:
    """HOST:PORT, with a port from `claim_port`."""
    return f"{host}:{claim_port(stack, host, ports)}"


def claim_given_address(stack: ExitStack, address: str) -> None:
    """Claims one given port as `claim_port` does. Another test run may hold it for the length of a test."""
    host, port = address.split(":")
    claim = stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))

    def is_claimed() -> bool:
        try:
            claim.bind((host, int(port)))
        except OSError:
            return False
        return True

    wait_for(f"{address} is free", is_claimed, 5 * DEADLINE_S)
