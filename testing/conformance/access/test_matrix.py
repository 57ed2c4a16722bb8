"""Every interface against every state of a caller, on a cluster that has only SASL_SSL listeners, a certificate and logins.

Each cell checks the refusal, the event in the audit topic, and the bytes on the wire. ACLs let all users but two read the topic, so
only the login stands between the other callers and SECRET.
"""

import json
import ssl
import time
from contextlib import ExitStack, suppress

import pytest
from klamm_harness import Launcher, wait_for
from readers import Caller, Catalog, Console, Denied, Disconnected, Grpc, Kafka, Postgres, Registry, Rest, Sql, Unauthenticated
from relay import Relay, Tap, assert_encrypted, shows
from secured import AUDIT, FOREIGN_ISSUER, SECRET, TOPIC, AuditTrail, Certificates, avro_record, avro_schema, command, password_of, unique
from tls_cluster import CLUSTER_SECRET, NODES, TlsCluster, on_loopback

INTERFACES = [
    *(pytest.param(kind, id=kind.__name__.lower()) for kind in [Kafka, Rest, Console, Registry, Grpc, Catalog]),
    *(pytest.param(kind, id=kind.__name__.lower(), marks=pytest.mark.optional) for kind in [Postgres, Sql]),
]
PERMITTED, MAY_NOT_READ, MAY_NOT_DESCRIBE = Caller("alice"), Caller("mallory"), Caller("oscar")
PEER_HELLO = "KLPR"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory, certificates, provider):
    """A cluster with neither `http.ssl` nor `peer.ssl`. TOPIC has a record, a schema and an Iceberg table."""
    folder = tmp_path_factory.mktemp("cluster")
    with Launcher(folder) as start:
        cluster = TlsCluster(start, certificates, *provider.configs, AUDIT, f"iceberg.store={folder}/iceberg")
        cluster.klamm("topic", "create", TOPIC, "-c", "klamm.iceberg.mode=append", "-c", "klamm.iceberg.commit.interval.ms=1000")
        cluster.klamm("schema", "register", f"{TOPIC}-value", "-", "--type", "avro", lines=avro_schema("Pay", SECRET))
        cluster.produce(TOPIC, avro_record(1, SECRET))
        wait_for("the table has a row", lambda: '"rows": 1' in cluster.klamm("iceberg", "status", TOPIC, "-o", "json"), pause_s_max=0.5)
        yield cluster


@pytest.fixture(scope="module")
def trail(cluster):
    for user in [PERMITTED.user, MAY_NOT_READ.user, MAY_NOT_DESCRIBE.user]:
        cluster.klamm("user", "set", user, "--password", password_of(user))
    cluster.klamm("acl", "allow", "*", "read", f"topic:{TOPIC}")
    cluster.klamm("acl", "allow", "*", "read", "group:readers")
    cluster.klamm("acl", "deny", MAY_NOT_READ.user, "read", f"topic:{TOPIC}")
    cluster.klamm("acl", "deny", MAY_NOT_DESCRIBE.user, "all", f"topic:{TOPIC}")
    with (trail := AuditTrail(cluster.client)):
        yield trail


class Cell(ExitStack):
    """Callers reach a broker that is not the controller, so each change of their rights has to travel."""

    def __init__(self, cluster, trail, provider, kind, node):
        super().__init__()
        self.cluster, self.trail, self.provider, self.kind, self.node = cluster, trail, provider, kind, node
        self.tap, self.secrets = cluster.tap(kind.port), [SECRET]

    def publish(self):
        return self.cluster.produce(TOPIC, avro_record(1, SECRET))

    def connect(self, caller, tls=True):
        """A stream of this reader has exactly one record, until the next `publish`."""
        self.secrets += caller.secrets()
        return self.enter_context(self.cluster.reader(self.kind, self.node, caller, self.publish(), tls))

    def assert_login_fails(self, reader):
        """The first read meets the end of an open stream or connection, and the second starts another."""
        for _ in range(2):
            # Kafka's protocol ends a login by closing the connection.
            with pytest.raises((Unauthenticated, Disconnected) if self.kind is Kafka else Unauthenticated):
                reader.read()
        self.trail.wait_for_failed_login(self.tap.source)

    def assert_encrypted(self):
        assert_encrypted(self.tap.recordings, *self.secrets)


@pytest.fixture(scope="module")
def follower(cluster):
    controller = cluster.controller()
    return next(node for node in NODES if node != controller)


def failures_in_logs(cluster, source):
    lines = (line for broker in cluster.brokers.values() for line in broker.log().splitlines())
    return [line for line in lines if f"address={source}:" in line and ("login failed" in line or "access denied" in line)]


def permitted(cell):
    for caller in [PERMITTED, Caller(token=cell.provider.token(sub="ada"))]:
        assert SECRET in cell.connect(caller).read()
    assert not failures_in_logs(cell.cluster, cell.tap.source)
    cell.assert_encrypted()


def plain_text(cell):
    with pytest.raises(Disconnected):
        cell.connect(PERMITTED, tls=False).read()
    assert any(each.is_plain() for each in cell.tap.recordings)
    assert not shows(cell.tap.recordings, SECRET)


def anonymous(cell):
    # Kafka's protocol has no response for a request before the login.
    with pytest.raises(Disconnected if cell.kind is Kafka else Unauthenticated):
        cell.connect(Caller()).read()
    cell.trail.wait_for_failed_login(cell.tap.source)
    cell.assert_encrypted()


def denied(cell):
    # A schema needs only Describe, and librdkafka waits in silence for an assigned topic that it may not describe.
    for caller in {Registry: [MAY_NOT_DESCRIBE], Kafka: [MAY_NOT_READ]}.get(cell.kind, [MAY_NOT_READ, MAY_NOT_DESCRIBE]):
        with pytest.raises(Denied):
            cell.connect(caller).read()
        cell.trail.wait_for_denial(caller.user, f"topic:{TOPIC}", cell.tap.source)
    cell.assert_encrypted()


def deleted(cell):
    user = unique("eve")
    cell.cluster.klamm("user", "set", user, "--password", password_of(user))
    reader = cell.connect(Caller(user))
    assert SECRET in reader.read()
    cell.cluster.klamm("user", "delete", user)
    cell.publish()
    cell.assert_login_fails(reader)
    cell.assert_encrypted()


def expired(cell, lifetime_s=2):
    """The token expires while its connection, session or stream is open."""
    # confluent-kafka waits a second for its token.
    expiry = int(time.time()) + lifetime_s + (cell.kind is Kafka)
    reader = cell.connect(Caller(token=cell.provider.token(sub="ada", exp=expiry)))
    try:
        assert SECRET in reader.read()
    except (Unauthenticated, Disconnected):
        # On a busy machine, the token can expire before its first use.
        assert time.time() > expiry - 0.5
        reader.close()
        return expired(cell, lifetime_s * 4)
    wait_for("the token has expired", lambda: time.time() > expiry + 0.1, pause_s_max=0.02)
    cell.publish()
    if cell.kind is Kafka:
        wait_for("the consumer's login fails", lambda: is_audited_without_record(cell, reader))
    else:
        cell.assert_login_fails(reader)
    with pytest.raises(Unauthenticated):
        cell.connect(Caller(token=cell.provider.token(sub="ada", iat=expiry - 7200, exp=expiry - 3600))).read()
    cell.assert_encrypted()


def is_audited_without_record(cell, consumer):
    """Within the allowed clock skew, SASL accepts the token and the next request closes the connection. librdkafka only reconnects."""
    is_audited = any(event["message"] == "login failed" for event in cell.trail.failures(cell.tap.source))
    with suppress(Disconnected):
        assert consumer.poll() is None
    return is_audited


def foreign_token(cell):
    with pytest.raises(Unauthenticated):
        cell.connect(Caller(token=cell.provider.token(sub="ada", iss=FOREIGN_ISSUER))).read()
    cell.trail.wait_for_failed_login(cell.tap.source)
    cell.assert_encrypted()


@pytest.mark.parametrize("state", [permitted, plain_text, anonymous, denied, deleted, expired, foreign_token])
@pytest.mark.parametrize("kind", INTERFACES)
def test_client(cluster, trail, provider, follower, kind, state):
    with Cell(cluster, trail, provider, kind, follower) as cell:
        state(cell)


def test_iceberg_status_names_https(cluster):
    assert json.loads(cluster.klamm("iceberg", "status", TOPIC, "-o", "json"))["catalog_url"].startswith("https://")


def call_as_peer(relay, **variables):
    """A harmless command that uses the port for brokers, with their handshake."""
    return command("cluster", "remove", "99", "--if-exists", "--seeds", relay.address, **variables)


def peer_relay(start, cluster, certificate=None):
    relay = Relay(start.stack, on_loopback(cluster.ports[1]["peer.listen"]), certificate)
    return relay, Tap(relay)


def test_peer_with_the_secret(start, cluster):
    relay, tap = peer_relay(start, cluster)
    done = call_as_peer(relay, KLAMM_CLUSTER_SECRET=CLUSTER_SECRET)
    assert "has no broker 99" in done.stdout, done.stderr
    assert not failures_in_logs(cluster, tap.source)
    assert_encrypted(tap.recordings, CLUSTER_SECRET, PEER_HELLO)


def test_peers_replicate_with_tls(cluster):
    cluster.produce(TOPIC, avro_record(1, SECRET))
    assert_encrypted(cluster.peer_recordings(), SECRET, CLUSTER_SECRET, password_of("admin"))


def test_peer_in_plain_text(start, cluster, trail):
    relay, tap = peer_relay(start, cluster)
    assert call_as_peer(relay, KLAMM_CLUSTER_SECRET=CLUSTER_SECRET, KLAMM_PEER_SSL="false").returncode == 1
    assert shows(tap.recordings, PEER_HELLO)
    trail.wait_for_failed_login(tap.source)


@pytest.mark.parametrize("variables", [{}, {"KLAMM_CLUSTER_SECRET": "the secret of another cluster"}], ids=["none", "wrong"])
def test_peer_without_the_secret(start, cluster, trail, variables):
    relay, tap = peer_relay(start, cluster)
    assert call_as_peer(relay, **variables).returncode == 1
    trail.wait_for_failed_login(tap.source)
    # The command may try plain text next, which must get no further than its hello.
    assert_encrypted(tap.recordings[:1], PEER_HELLO)


def test_peer_through_a_relay_that_terminates_tls(start, cluster, trail, tmp_path):
    own = Certificates(tmp_path / "relay").folder
    certificate = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    certificate.load_cert_chain(own / "broker.pem", own / "broker.key")
    relay, tap = peer_relay(start, cluster, certificate)
    assert call_as_peer(relay, KLAMM_CLUSTER_SECRET=CLUSTER_SECRET).returncode == 1
    # Both TLS handshakes succeeded, so it is the proof of the secret that failed.
    assert shows(tap.recordings, PEER_HELLO) and any(each.received for each in tap.recordings)
    assert not shows(tap.recordings, CLUSTER_SECRET)
    trail.wait_for_failed_login(tap.source)
