"""Which ports use TLS with each value of `http.ssl` and `peer.ssl`, and how a running cluster switches to it."""

import json
import threading
from contextlib import contextmanager
from itertools import count

import pytest
from confluent_kafka import Producer
from klamm_harness import DEADLINE_S, ENVIRONMENT, S3, S3_CREDENTIALS, BrokerProcess, claim_address, wait_for
from readers import Caller, Console, Disconnected, Grpc, Postgres, Registry, Rest
from relay import Relay, shows
from secured import ADMIN, FIRST_USER, SECRET, TOPIC, avro_schema, command, refusal_of_start, stop
from tls_cluster import CLUSTER_SECRET, TlsCluster, on_loopback, service_ports

TLS, PLAIN = "tls", "plain"
# The value of http.ssl, the host of the ports, and the transports that they then serve.
MODES = [
    (None, "127.0.0.1", {PLAIN}),
    ("auto", "0.0.0.0", {TLS}),
    ("true", "127.0.0.1", {TLS}),
    ("false", "0.0.0.0", {PLAIN}),
    ("optional", "0.0.0.0", {TLS, PLAIN}),
]
PORTS = [pytest.param([Rest, Registry, Grpc], id="default"), pytest.param([Postgres], id="postgres", marks=pytest.mark.optional)]


def start_with_secret(start, certificates, host, *configs, protocol="SASL_SSL"):
    ports = [f"{key}={address}" for key, address in service_ports(start.stack, host).items()]
    broker = start(f"listen={protocol}://{{address}}", FIRST_USER, *ports, *configs, login=ADMIN)
    tls = ["--tls-ca", certificates.ca] * (protocol == "SASL_SSL")
    broker.klamm(*tls, "schema", "register", f"{TOPIC}-value", "-", "--type", "avro", lines=avro_schema("Pay", SECRET))
    broker.klamm(*tls, "produce", TOPIC, "--encode", lines=json.dumps({SECRET: SECRET}))
    return broker


def transports(broker, kind, certificates):
    served = set()
    for transport, ca in [(TLS, certificates.ca), (PLAIN, None)]:
        with kind(on_loopback(broker.configs[kind.port]), Caller("admin"), ca) as reader:
            try:
                assert SECRET in reader.read()
            except Disconnected:
                continue
        served.add(transport)
    return served


@pytest.mark.parametrize("kinds", PORTS)
@pytest.mark.parametrize(("value", "host", "expected"), MODES, ids=[f"{value}-{host}" for value, host, _ in MODES])
def test_http_ssl_decides_the_transport(start, certificates, kinds, value, host, expected):
    broker = start_with_secret(start, certificates, host, *certificates.configs, *([f"http.ssl={value}"] if value else []))
    assert {kind: transports(broker, kind, certificates) for kind in kinds} == dict.fromkeys(kinds, expected)


def test_cookie_is_secure_on_the_connections_that_are(start, certificates):
    broker = start_with_secret(start, certificates, "0.0.0.0", *certificates.configs, "http.ssl=optional")
    for ca in [certificates.ca, None]:
        with Console(on_loopback(broker.configs["http"]), Caller("admin"), ca) as console:
            assert SECRET in console.read()
            assert {cookie.secure for cookie in console.session.cookies} == {bool(ca)}


def test_each_port_follows_its_own_address_and_takes_a_listeners_certificate(start, certificates):
    own = [f"listener.name.sasl_ssl.{config}" for config in certificates.configs]
    broker = start_with_secret(start, certificates, "0.0.0.0", *own, f"registry={claim_address(start.stack)}")
    assert [transports(broker, kind, certificates) for kind in [Rest, Grpc, Registry]] == [{TLS}, {TLS}, {PLAIN}]


def test_certificate_without_a_tls_listener_turns_nothing_on(start, certificates):
    broker = start_with_secret(start, certificates, "0.0.0.0", *certificates.configs, protocol="SASL_PLAINTEXT")
    assert transports(broker, Rest, certificates) == {PLAIN}


@pytest.mark.parametrize("peer_ssl", [None, "false"])
def test_seed_with_a_certificate_accepts_tls_and_plain_text(start, certificates, tmp_path, peer_ssl):
    relay, secret = Relay(start.stack, claim_address(start.stack)), f"cluster.secret={CLUSTER_SECRET}"
    configs = ["cluster.seed.only=true", f"peer.listen={relay.target}", secret, *certificates.configs]
    seed = BrokerProcess(start.stack, tmp_path / "seed.log", dict(config.split("=", 1) for config in configs))
    seed.start()
    joining = [f"cluster.seeds={relay.address}", f"peer.listen={claim_address(start.stack)}", secret]
    start("listen=SASL_SSL://{address}", FIRST_USER, *certificates.configs, *joining, *([f"peer.ssl={peer_ssl}"] if peer_ssl else []))
    assert {each.is_plain() for each in relay.recordings if each.sent} == {peer_ssl == "false"}


@pytest.mark.parametrize(("running", "starting"), [("false", "auto"), ("auto", "false")])
def test_broker_that_differs_in_tls_does_not_take_a_shared_store_over(start, certificates, monkeypatch, running, starting):
    store = S3(start.stack)
    for name, value in S3_CREDENTIALS.items():
        monkeypatch.setitem(ENVIRONMENT, name, value)

    def start_with(mode, wait):
        configs = [f"store={store.url}", f"peer.listen={claim_address(start.stack)}", f"peer.ssl={mode}"]
        return start("listen=SASL_SSL://{address}", FIRST_USER, *certificates.configs, *configs, login=ADMIN, wait=wait)

    first = start_with(running, wait=True)
    assert "peer.ssl=optional" in refusal_of_start(start_with(starting, wait=False))
    first.klamm("--tls-ca", certificates.ca, "produce", TOPIC, lines=f"{SECRET}\n")


class SteadyProducer:
    """Writes numbered records that contain SECRET to all partitions."""

    def __init__(self, cluster):
        self.producer = Producer(cluster.client | {"enable.idempotence": True, "log_level": 0, "reconnect.backoff.max.ms": 500})
        self.acknowledged, self.failed = [], []

    def report(self, error, message):
        (self.failed if error else self.acknowledged).append(error or message.value().decode())

    def produce_until(self, stopped):
        for number in count():
            self.producer.produce(TOPIC, f"{SECRET}-{number}", partition=number % 3, on_delivery=self.report)
            self.producer.poll(0)
            if stopped.wait(0.05):
                return

    @contextmanager
    def running(self):
        thread = threading.Thread(target=self.produce_until, args=[stopped := threading.Event()])
        thread.start()
        try:
            yield self
        finally:
            stopped.set()
            thread.join()
        assert self.producer.flush(DEADLINE_S) == 0

    def wait_for_progress(self):
        goal = len(self.acknowledged) + 3
        wait_for("more records are acknowledged", lambda: len(self.acknowledged) >= goal or self.failed)


def test_cluster_switches_to_tls_under_a_producer(start, certificates):
    cluster = TlsCluster(start, certificates, "peer.ssl=false", "klamm.shards.per.broker=1")
    cluster.klamm("topic", "create", TOPIC, "-p", "3")
    with SteadyProducer(cluster).running() as producer:
        producer.wait_for_progress()
        assert shows(cluster.peer_recordings(), SECRET)
        # Without a TLS setting, a command falls back to plain text.
        seeds = cluster.relays[1]["peer.listen"].address
        assert command("cluster", "remove", "99", "--if-exists", "--seeds", seeds, KLAMM_CLUSTER_SECRET=CLUSTER_SECRET).returncode == 0
        for setting in [{"peer.ssl": "optional"}, {}]:
            # The tap of the second round sees every connection that is open at the end.
            tap = cluster.tap("peer.listen")
            for node, broker in cluster.brokers.items():
                may_stop = [*cluster.connection_flags(), "cluster", "may-stop", str(node)]
                wait_for(f"broker {node} may stop", lambda line=may_stop: command(*line).returncode == 0)
                stop(broker)
                del broker.configs["peer.ssl"]
                broker.configs |= setting
                broker.start()
                producer.wait_for_progress()
    assert not producer.failed
    assert sorted(cluster.klamm("consume", TOPIC, "-e").split()) == sorted(producer.acknowledged)
    # A broker with `optional` may try plain text while its peer starts, which the peer refuses.
    assert not shows(tap.recordings, SECRET)
    assert any(each.received and not each.is_plain() for each in tap.recordings)
