"""Real REST catalogs on loopback, with their warehouse in MinIO, and a relay that cuts them off. It needs `setup catalogs`."""

import select
import socket
import socketserver
import threading
from contextlib import ExitStack, suppress

from debezium import JAVA
from klamm_harness import CACHE, DEADLINE_S, PASSWORD, claim_port, spawn, temporary, wait_for_line

WAREHOUSE = "s3://klamm/warehouse"


def start_nessie(stack: ExitStack, port: int, minio: str) -> None:
    """Nessie chooses each table's location, and keeps only its current snapshot."""
    store = "nessie.catalog.service.s3.default-options"
    settings = {
        "quarkus.http.host": "127.0.0.1",
        "quarkus.http.port": port,
        "quarkus.management.host": "127.0.0.1",
        "quarkus.management.port": claim_port(stack),
        "quarkus.otel.sdk.disabled": "true",
        "quarkus.google.cloud.enable-metadata-server": "false",
        "nessie.catalog.default-warehouse": "lake",
        "nessie.catalog.warehouses.lake.location": WAREHOUSE,
        f"{store}.endpoint": f"http://{minio}",
        f"{store}.path-style-access": "true",
        f"{store}.region": "us-east-1",
        f"{store}.request-signing-enabled": "false",
        f"{store}.access-key": "urn:nessie-secret:quarkus:minio",
        "minio.name": "klamm",
        "minio.secret": PASSWORD,
    }
    options = [*JAVA[1:], *(f"-D{name}={value}" for name, value in settings.items())]
    command = [f"{CACHE}/catalogs/java/bin/java", *options, "-jar", f"{CACHE}/catalogs/nessie-quarkus-runner.jar"]
    log = temporary(stack) / "nessie.log"
    wait_for_line(spawn(stack, command, log, AWS_EC2_METADATA_DISABLED="true"), log, "Listening on", 2 * DEADLINE_S)


def start_reference(stack: ExitStack, port: int, minio: str) -> None:
    """Iceberg's Java library accepts the proposed location, and validates each snapshot. It does not use the store."""
    command = [*JAVA, "-cp", (CACHE / "catalogs/classpath").read_text().strip(), "ReferenceCatalog", str(port), WAREHOUSE]
    log = temporary(stack) / "reference.log"
    wait_for_line(spawn(stack, command, log), log, "Started oejs.Server")


# For each catalog: the function that starts it, and the path of its API.
CATALOGS = {"nessie": (start_nessie, "/iceberg"), "reference": (start_reference, "")}


class Relay(socketserver.ThreadingTCPServer):
    """Forwards connections to a port on loopback. While it `is_down`, it closes each one that has data, in either direction."""

    daemon_threads = True

    def __init__(self, stack: ExitStack, target_port: int) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.port, self.target_port, self.is_down = self.server_address[1], target_port, False
        stack.enter_context(self)
        threading.Thread(target=self.serve_forever, daemon=True).start()
        stack.callback(self.shutdown)

    def finish_request(self, request: socket.socket | tuple[bytes, socket.socket], client_address: object) -> None:
        assert isinstance(request, socket.socket)
        with suppress(OSError), socket.create_connection(("127.0.0.1", self.target_port)) as target:
            peers = {request: target, target: request}
            while True:
                for source in select.select(list(peers), [], [])[0]:
                    if not (data := source.recv(65536)) or self.is_down:
                        return
                    peers[source].sendall(data)
