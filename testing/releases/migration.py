"""Disturbs the migration of a store from below the oldest served format level."""

import re
import socketserver
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from cluster import Cluster
from fixtures import Fixture
from klamm_harness import claim_given_address, wait_for

BACKENDS = {"folder", "raft", "objects"}
LOG_LINE = "migrating the cluster's format level"
# The first kill is at about the raise, and the later ones fall into the steps that follow from it.
KILL_DELAYS_S = (0, 0.01, 0.03, 0.1, 0.3)
HELLO_BYTES = 48
VERSIONS_REFUSAL = b"it speaks versions 3 to 4, this broker 1 to 1; upgrade the older one"


def interrupt(cluster: Cluster) -> None:
    """Starts the brokers several times, and kills them a little later each time, counting from the start of the migration."""
    cluster.prepare()

    def has_begun() -> bool:
        return any(LOG_LINE in broker.log() for broker in cluster.brokers)

    for delay_s in KILL_DELAYS_S:
        for broker in cluster.brokers:
            broker.start(wait=False)
        wait_for("the migration begins", has_begun)
        time.sleep(delay_s)
        for broker in cluster.brokers:
            broker.kill()


class OldBroker(socketserver.BaseRequestHandler):
    """Refuses a broker's hello, as the releases without a common protocol do."""

    def handle(self) -> None:
        if len(self.request.recv(HELLO_BYTES)) == HELLO_BYTES:
            self.request.sendall(bytes([0, len(VERSIONS_REFUSAL)]) + VERSIONS_REFUSAL)


class OldBrokerServer(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True


@contextmanager
def old_brokers(fixture: Fixture) -> Iterator[None]:
    """Listens at each address that the fixture's brokers had."""
    addresses = {address.decode() for data in fixture.files.values() for address in re.findall(rb"127\.75\.0\.1:\d{4,5}", data)}
    assert addresses
    with ExitStack() as stack:
        for address in sorted(addresses):
            claim_given_address(stack, address)
            host, port = address.split(":")
            server = stack.enter_context(OldBrokerServer((host, int(port)), OldBroker))
            threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
            stack.callback(server.shutdown)
        yield
