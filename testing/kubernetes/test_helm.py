"""The chart and the plain manifests in a cluster, under load, with the checker's verdict."""

import json
import ssl

import pytest
import yaml
from harness import condition
from harness.processes import ROOT, SYSTEM_PATH, run

CHART = "deploy/helm/klamm"
# The release that has version 0.1.0 of the chart.
FIRST_CHART_COMMIT = "d0f5763"


def upgrade(ns, values, *flags, chart=CHART, check=True):
    return ns.helm("upgrade", "--install", "demo", chart, "--values", "-", *flags, stdin=json.dumps(values), check=check)


def uninstall(ns):
    ns.helm("uninstall", "demo")
    ns.wait("the pods to go", lambda: not ns.pods())


def rolled_out(ns, replicas, name="demo"):
    def is_done():
        found = ns.get("StatefulSet", name)
        status = found["status"]
        counts = [status.get(count) for count in ("replicas", "updatedReplicas", "readyReplicas")]
        return status.get("observedGeneration") == found["metadata"]["generation"] and counts == [replicas] * 3

    ns.wait(f"{replicas} ready brokers of the current revision", is_done, 300)


def uids(ns):
    return {pod["metadata"]["name"]: pod["metadata"]["uid"] for pod in ns.pods()}


def container_status(ns, pod):
    return (ns.find("Pod", pod) or {}).get("status", {}).get("containerStatuses", [{}])[0]


def brokers(ns):
    """The ids of the live brokers, by pod."""
    done = ns.klamm("cluster", "brokers", "-b", "demo:9092", "-o", "json", check=False)
    return {each["address"].split(".")[0]: each["broker"] for each in json.loads(done.stdout)} if done.returncode == 0 else {}


def has_brokers(ns, count):
    ns.wait(f"{count} brokers in Metadata", lambda: sorted(brokers(ns)) == [f"demo-{n}" for n in range(count)])


def test_scales_from_3_to_5_to_3(ns):
    upgrade(ns, {"antiAffinity": "required"})
    rolled_out(ns, 3)
    load = ns.load(ns.address("demo", 9092))
    load.progress()
    first = uids(ns)

    upgrade(ns, {"replicas": 5}, "--reuse-values")
    rolled_out(ns, 5)
    has_brokers(ns, 5)
    assert len({pod["spec"]["nodeName"] for pod in ns.pods()}) == 5
    load.progress()

    # Both pods would stop at once, and with them the majority of some shards.
    assert "demo-3, demo-4 must leave the cluster first" in upgrade(ns, {"replicas": 3}, "--reuse-values", check=False).stderr
    ids = brokers(ns)
    for pod in ("demo-4", "demo-3"):
        ns.kubelet.exec("demo-0", "klamm", "cluster", "remove", str(ids[pod]))
        load.progress()
    ns.wait("the chart to see both leave", lambda: upgrade(ns, {"replicas": 3}, "--reuse-values", check=False).returncode == 0)
    rolled_out(ns, 3)
    has_brokers(ns, 3)
    assert uids(ns) == first, "scaling restarts no broker"

    # The three that are left have all copies: any one may fail.
    ns.kubelet.hold("demo-0")
    load.progress()
    load.check()


def test_upgrades_and_stops_at_a_bad_image(ns):
    upgrade(ns, {"image": {"tag": "1"}})
    rolled_out(ns, 3)
    load = ns.load(ns.address("demo", 9092))
    load.progress()
    start = len(ns.kubelet.journal)

    upgrade(ns, {"image": {"tag": "2"}})
    rolled_out(ns, 3)
    assert {pod["spec"]["containers"][0]["image"] for pod in ns.pods()} == {"klamm:2"}
    good = uids(ns)

    for tag, reason in [("missing", "ImagePullBackOff"), ("crash", "CrashLoopBackOff")]:
        upgrade(ns, {"image": {"tag": tag}})
        ns.wait(reason, lambda reason=reason: container_status(ns, "demo-2").get("state", {}).get("waiting", {}).get("reason") == reason)
        load.progress()
        ns.helm("rollback", "demo")
        rolled_out(ns, 3)
        assert [uids(ns)[pod] for pod in ("demo-0", "demo-1")] == [good["demo-0"], good["demo-1"]]
    assert ns.kubelet.most_down(start) == 1
    load.check()


@pytest.mark.long
def test_scales_and_upgrades_over_an_object_store(ns):
    store, login = ns.s3()
    ns.secret("s3", login)
    values = {"store": store, "secret": "s3"}
    upgrade(ns, values)
    rolled_out(ns, 3)
    load = ns.load(ns.address("demo", 9092))
    for replicas, tag in [(5, "latest"), (3, "latest"), (3, "2")]:
        load.progress()
        upgrade(ns, {**values, "replicas": replicas, "image": {"tag": tag}})
        rolled_out(ns, replicas)
        has_brokers(ns, replicas)
    assert ns.list("PersistentVolumeClaim") == []
    load.check()


@pytest.mark.long
def test_applying_rendered_manifests_again_keeps_the_cluster_secret(ns):
    """As Argo CD does it: Helm can't look anything up."""

    def apply(*flags):
        ns.kubectl("apply", "-f", "-", stdin=ns.helm("template", "demo", CHART, *flags).stdout)
        rolled_out(ns, 3)
        return ns.kubelet.exec("demo-0", "printenv", "KLAMM_CLUSTER_SECRET").stdout.strip()

    secret = apply()
    assert len(secret) >= 20
    load = ns.load(ns.address("demo", 9092))
    assert apply("--set", "image.tag=2") == secret
    load.check()


def test_serves_tls_and_logins_in_a_restricted_namespace(ns):
    ns.patch("Namespace", ns.name, {"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "restricted"}}})
    ns.secret("tls", ns.certificates(f"demo.{ns.name}.svc", f"*.demo-brokers.{ns.name}.svc"))
    config = {
        "listen": "SASL_SSL://0.0.0.0:9092",
        "sasl.first.user": "admin:hunter2",
        "log.cleaner.min.cleanable.ratio": 0.25,
    }
    upgrade(ns, {"tls": {"secret": "tls"}, "config": config})
    rolled_out(ns, 3)
    assert ssl.get_server_certificate((f"demo-0.demo-brokers.{ns.name}.svc", 9093), timeout=60)
    ca = ns.folder / "ca.crt"
    url = f"https://{ns.address('demo', 8080)}/api/v1/cluster"
    assert [ns.http(url, user=user, ca=ca)[0] for user in (None, "admin:hunter2")] == [401, 200]
    assert "0.25" in ns.kubelet.exec("demo-0", "klamm", "config", "print").stdout
    assert "hunter2" not in json.dumps([ns.get("StatefulSet", "demo"), ns.pods(), ns.list("ConfigMap")])
    login = {"sasl.mechanism": "SCRAM-SHA-256", "sasl.username": "admin", "sasl.password": "hunter2"}
    ns.load(ns.address("demo", 9092), {"security.protocol": "SASL_SSL", "ssl.ca.location": str(ca), **login}).check()


def test_turns_tls_on_under_load(ns):
    ns.secret("tls", ns.certificates(f"demo.{ns.name}.svc", f"*.demo-brokers.{ns.name}.svc"))
    upgrade(ns, {})
    rolled_out(ns, 3)
    plain = ns.load(ns.address("demo", 9092))
    start, tls, domain = len(ns.kubelet.journal), {"tls": {"secret": "tls"}}, f"demo-brokers.{ns.name}.svc"
    assert "peer.ssl: optional" in upgrade(ns, tls, check=False).stderr

    def listeners(first):
        return {
            "listen": f"{first}://0.0.0.0:9092,TLS://0.0.0.0:9094",
            "listener.security.protocol.map": "TLS:SSL",
            "advertised.address": f"{first}://$(POD_NAME).{domain}:9092,TLS://$(POD_NAME).{domain}:9094",
        }

    upgrade(ns, {**tls, "config": {"peer.ssl": "optional", "http.ssl": "optional", **listeners("PLAINTEXT")}})
    rolled_out(ns, 3)
    plain.progress()
    plain.check()
    client = {"security.protocol": "SSL", "ssl.ca.location": str(ns.folder / "ca.crt")}
    encrypted = ns.load(",".join(f"demo-{n}.{domain}:9094" for n in range(3)), client, topic="encrypted")
    upgrade(ns, {**tls, "config": {"peer.ssl": "auto", "http.ssl": "auto", **listeners("SSL")}})
    rolled_out(ns, 3)
    encrypted.progress()
    assert ns.kubelet.most_down(start) == 1
    encrypted.check()


def test_probes_pass_where_clients_need_certificates(ns):
    ns.secret("tls", ns.certificates(f"demo.{ns.name}.svc", f"*.demo-brokers.{ns.name}.svc"))
    config = {"listener.name.ssl.ssl.client.auth": "required", "super.users": "User:CN=klamm"}
    upgrade(ns, {"replicas": 1, "tls": {"secret": "tls", "caKey": "ca.crt"}, "config": config})
    rolled_out(ns, 1)
    command = ["cluster", "brokers", "-b", ns.address("demo", 9092), "--tls-ca", "ca.crt"]
    assert ns.klamm(*command, "--tls-cert", "tls.crt", "--tls-key", "tls.key").stdout
    assert "certificate" in ns.klamm(*command, check=False).stderr.lower()


@pytest.mark.parametrize("flag", ["--reuse-values", pytest.param("--reset-values", marks=pytest.mark.long)])
def test_upgrades_a_release_of_the_first_chart(ns, flag):
    archive = ns.folder / "first.tgz"
    run(["git", "archive", "--prefix=klamm/", "-o", archive, f"{FIRST_CHART_COMMIT}:{CHART}"], {"PATH": SYSTEM_PATH}, ROOT)
    upgrade(ns, {}, chart=archive)
    rolled_out(ns, 3)
    load = ns.load(ns.address("demo", 9092))
    secret, start = ns.read_secret("demo-cluster"), len(ns.kubelet.journal)

    # The second upgrade finds a StatefulSet of this chart.
    for _ in range(2):
        notes = upgrade(ns, {}, flag).stdout
        rolled_out(ns, 3)
        assert ns.read_secret("demo-cluster") == secret
    assert "antiAffinity=required" in notes
    for pod in ns.pods():
        assert pod["spec"]["serviceAccountName"] == "default", "it may have a cloud role or pull secrets"
        assert "requiredDuringSchedulingIgnoredDuringExecution" not in pod["spec"]["affinity"]["podAntiAffinity"]
    assert ns.kubelet.most_down(start) == 1
    load.check()


@pytest.mark.long
def test_brokers_share_a_node_unless_forbidden(ns):
    values = {"nodeSelector": {"kubernetes.io/hostname": "node-0"}}
    upgrade(ns, {**values, "antiAffinity": "required"})

    def refused():
        return [pod for pod in ns.pods() if "anti-affinity" in condition(pod, "PodScheduled").get("message", "")]

    ns.wait("two pods without a node", lambda: len(refused()) == 2)
    assert ns.ready_pods() == []
    uninstall(ns)
    upgrade(ns, values)
    rolled_out(ns, 3)


@pytest.mark.long
def test_records_outlive_larger_disks_and_an_uninstall(ns):
    upgrade(ns, {})
    rolled_out(ns, 3)
    load = ns.load(ns.address("demo", 9092))
    load.progress()
    first, larger = uids(ns), {"disk": {"size": "50Gi"}}

    for number in range(3):
        ns.patch("PersistentVolumeClaim", f"data-demo-{number}", {"spec": {"resources": {"requests": {"storage": "50Gi"}}}})
    ns.kubectl("delete", "statefulset", "demo", "--cascade=orphan")
    upgrade(ns, larger)
    rolled_out(ns, 3)
    assert uids(ns) == first

    uninstall(ns)
    upgrade(ns, larger)
    rolled_out(ns, 3)
    load.check()


@pytest.mark.long
def test_adopts_a_journal_under_load(ns):
    (store, login), (journal, password) = ns.s3(), ns.redis()
    ns.secret("store", login | password)
    upgrade(ns, {"store": store, "secret": "store"})
    rolled_out(ns, 3)
    load = ns.load(ns.address("demo", 9092))
    load.progress()
    first, start = uids(ns), len(ns.kubelet.journal)

    upgrade(ns, {"journal": journal}, "--reuse-values")
    rolled_out(ns, 3)
    assert not first.items() & uids(ns).items()
    assert ns.kubelet.most_down(start) == 1
    load.progress()
    load.check()


@pytest.mark.long
def test_the_plain_manifests_run(ns):
    store, login = ns.s3()
    for each in yaml.safe_load_all(ns.kubectl("kustomize", "deploy/kubernetes").stdout):
        ns.apply({**each, "stringData": {"KLAMM_STORE": store, **login}} if each["kind"] == "Secret" else each)
    rolled_out(ns, 3, "klamm")
    load = ns.load(ns.address("klamm", 9092))
    load.progress()
    ns.kubectl("rollout", "restart", "statefulset", "klamm")
    rolled_out(ns, 3, "klamm")
    load.check()
