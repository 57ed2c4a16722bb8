"""Brokers that have only a SASL_SSL listener, a certificate and logins, with a recording relay in front of each port."""

import functools
import json
from contextlib import ExitStack

from confluent_kafka import Producer
from klamm_harness import DEADLINE_S, KLAMM, Launcher, claim_port, run, wait_for
from readers import Caller, Kafka, Reader
from relay import Recording, Relay, Tap
from secured import ADMIN, FIRST_USER, Certificates, command

CLUSTER_SECRET = "the secret of the cluster's brokers"
NODES = (1, 2, 3)


@functools.cache
def has_sql() -> bool:
    return "sql" in run(KLAMM, "--version")


def service_ports(stack: ExitStack, host: str) -> dict[str, str]:
    """The keys of the ports that `http.ssl` governs, each with a port on the host."""
    return {key: f"{host}:{claim_port(stack, host)}" for key in ["http", "registry", "grpc", *["postgres"] * has_sql()]}


def on_loopback(address: str) -> str:
    return address.replace("0.0.0.0", "127.0.0.1")


class TlsCluster:
    """Three brokers with all ports on 0.0.0.0, which is beyond loopback. They advertise their relays."""

    def __init__(self, start: Launcher, certificates: Certificates, *configs: str) -> None:
        self.ca, stack = certificates.ca, start.stack
        self.ports = {node: service_ports(stack, "0.0.0.0") for node in NODES}
        for ports in self.ports.values():
            ports |= {key: f"0.0.0.0:{claim_port(stack, '0.0.0.0')}" for key in ["listen", "peer.listen"]}
        self.relays = {node: {key: Relay(stack, on_loopback(bound)) for key, bound in self.ports[node].items()} for node in NODES}

        def own(node: int) -> list[str]:
            listener = {"listen": f"SASL_SSL://{self.ports[node]['listen']}"}
            advertised = {"advertised.address": f"SASL_SSL://{self.relays[node]['listen'].address}"}
            peers = {"cluster.brokers": ",".join(relay.address for relay in self.relays_of("peer.listen"))}
            return [f"{key}={value}" for key, value in (self.ports[node] | listener | advertised | peers).items()]

        self.brokers = start.cluster(len(NODES), *certificates.configs, FIRST_USER, f"cluster.secret={CLUSTER_SECRET}", *configs, own=own)
        self.bootstrap = ",".join(relay.address for relay in self.relays_of("listen"))
        self.client = {"bootstrap.servers": self.bootstrap} | Kafka("", Caller("admin"), self.ca).security()
        self.producer = stack.enter_context(Producer(self.client | {"enable.idempotence": True, "log_level": 0}))
        wait_for("the first user can log in", lambda: not command(*self.connection_flags(), "user", "list").returncode)

    def relays_of(self, port: str) -> list[Relay]:
        return [self.relays[node][port] for node in NODES]

    def tap(self, port: str) -> Tap:
        return Tap(*self.relays_of(port))

    def peer_recordings(self) -> list[Recording]:
        return [recording for relay in self.relays_of("peer.listen") for recording in relay.recordings]

    def connection_flags(self) -> list[str]:
        return ["-b", self.bootstrap, "--tls-ca", self.ca, "--as", ADMIN, "--mechanism", "PLAIN"]

    def klamm(self, *arguments: str, lines: str = "") -> str:
        done = command(*self.connection_flags(), *arguments, lines=lines)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def reader(self, kind: type[Reader], node: int, caller: Caller, offset: int = 0, tls: bool = True) -> Reader:
        return kind(self.relays[node][kind.port].address, caller, self.ca if tls else None, offset)

    def produce(self, topic: str, value: str) -> int:
        """Returns the record's offset."""
        reports = []
        self.producer.produce(topic, value, partition=0, on_delivery=lambda *report: reports.append(report))
        assert self.producer.flush(DEADLINE_S) == 0
        [(error, message)] = reports
        assert not error
        return int(message.offset())

    def controller(self) -> int:
        return int(next(each["broker"] for each in json.loads(self.klamm("cluster", "brokers", "-o", "json")) if each["controller"]))
