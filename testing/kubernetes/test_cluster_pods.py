"""The images and files of brokers' pods: pull policies, cert-manager's Secrets, and keytabs."""

import signal
import ssl

import pytest
from clusters import DISKS, Cluster, start_operator
from harness import ApiError
from resources import Resource
from test_helm import rolled_out, upgrade


def pull_policies(ns):
    return [pod["spec"]["containers"][0]["imagePullPolicy"] for pod in ns.pods()]


def test_runs_an_image_that_only_the_nodes_have(ns):
    start_operator(ns)
    cluster = Cluster(ns, replicas=1, image="klamm:latest", pod={"imagePullPolicy": "Always", "imagePullSecrets": ["registry"]}, **DISKS)
    cluster.stalled("BrokerFailing", "can't be pulled")
    with pytest.raises(ApiError, match="IfNotPresent"):
        cluster.change(pod={"imagePullPolicy": "Sometimes"})
    cluster.change(pod={"imagePullPolicy": None})
    cluster.ready()
    assert pull_policies(ns) == ["IfNotPresent"]
    assert ns.pods()[0]["spec"]["imagePullSecrets"] == [{"name": "registry"}]


@pytest.mark.parametrize("source", [pytest.param("ca.crt", marks=pytest.mark.long), "chain", "caSecretName"])
def test_renews_a_certificate_without_a_restart(ns, source):
    hosts = [f"demo.{ns.name}.svc", f"*.demo-brokers.{ns.name}.svc"]

    def issue(source):
        """Writes the Secret as cert-manager does, and returns the leaf certificate."""
        files = ns.certificates(*hosts, intermediate=source == "chain")
        data = {key: text for key, text in files.items() if key != "ca.crt" or source == "ca.crt"}
        ns.apply({"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls", "metadata": {"name": "tls"}, "stringData": data})
        return "".join(files["tls.crt"].partition("-----END CERTIFICATE-----\n")[:2])

    start_operator(ns)
    cluster = Cluster(ns, replicas=1, tls={"secretName": "tls"}, **DISKS)
    cluster.stalled("SecretMissing", "create the Secret tls")
    issue(source)
    if source == "caSecretName":
        cluster.stalled("SecretMissing", "or set spec.tls.caSecretName")
        cluster.change(tls={"caSecretName": "trust"})
        cluster.stalled("SecretMissing", "create the Secret trust")
        ns.secret("trust", {"ca.crt": (ns.folder / "ca.crt").read_text(), "tls.key": "the key of the CA"})
    cluster.ready()
    pods, renewed = cluster.pods(), issue(source)
    if source == "caSecretName":
        assert ns.kubelet.exec("demo-1-0", "sh", "-c", 'ls "${KLAMM_SSL_CA_LOCATION%/*}"').stdout == "ca.crt\n"

    def serves_renewed():
        # The signal spares the test the 30 seconds until the broker's own check.
        ns.kubelet.signal("demo-1-0", signal.SIGHUP)
        host = hosts[1].replace("*", "demo-1-0")
        return all(ssl.get_server_certificate((host, port), timeout=60) == renewed for port in (8080, 9092, 9093))

    ns.wait("the renewed certificate", serves_renewed)
    cluster.change(replicas=2)
    cluster.ready()
    Resource(ns, "KlammTopic", "orders", partitions=1).ready()
    assert pods.items() <= cluster.pods().items()
    assert not [entry for entry in ns.kubelet.journal if entry.what == "exited"]


def assert_follows_kerberos_secret(ns, pod):
    script = 'test -w "$KRB5RCACHEDIR" && cat "${KRB5_CONFIG%/*}/krb5.keytab" "$KRB5_CONFIG"'
    ns.secret("kerberos", {"krb5.keytab": "rotated ", "krb5.conf": "[libdefaults]"})
    ns.wait("the new files", lambda: ns.kubelet.exec(pod, "sh", "-c", script, check=False).stdout == "rotated [libdefaults]")


def test_the_operator_mounts_a_keytab(ns):
    start_operator(ns)
    ns.secret("kerberos", {"misnamed.keytab": "first"})
    cluster = Cluster(ns, replicas=1, kerberos={"secretName": "kerberos"}, **DISKS)
    cluster.stalled("SecretMissing", "needs the key krb5.keytab")
    ns.secret("kerberos", {"krb5.keytab": "first"})
    cluster.ready()
    pods = cluster.pods()
    assert_follows_kerberos_secret(ns, "demo-1-0")
    cluster.change(minReadySeconds=0)
    cluster.ready()
    assert cluster.pods() == pods


def test_the_chart_waits_for_a_keytab_and_a_certificate_without_a_ca(ns):
    values = {"kerberos": {"secret": "kerberos"}, "tls": {"secret": "tls", "caKey": "tls.crt"}, "config": {"peer.ssl": True}}
    upgrade(ns, {"replicas": 2, **values})
    ns.wait("the pods", lambda: len(ns.pods()) == 2)
    files = ns.certificates(f"*.demo-brokers.{ns.name}.svc", "demo-0.demo-brokers", "demo-1.demo-brokers", intermediate=True)
    ns.secret("tls", {key: files[key] for key in ("tls.crt", "tls.key")})
    ns.secret("kerberos", {"krb5.keytab": "first"})
    rolled_out(ns, 2)
    assert_follows_kerberos_secret(ns, "demo-0")
