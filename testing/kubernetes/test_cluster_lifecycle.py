"""What a KlammCluster refuses, what its deletion keeps, and the operator's lease and rights."""

import pytest
import yaml
from clusters import DISKS, Cluster, delete_namespace, manifest, start_operator
from harness import ApiError
from harness.processes import ROOT

OUTSIDE = {"name": "outside", "type": "LoadBalancer", "port": 9094, "insecure": True}
INVALID = [
    ({}, "set storage"),
    ({**DISKS, "replicas": 0}, "spec.replicas"),
    ({"storage": {"size": "large"}}, "spec.storage.size"),
    ({"store": "file:/data"}, "all brokers reach"),
    ({**DISKS, "store": "s3://bucket"}, "must begin with tiered"),
    ({"store": "postgres://klamm:hunter2@db/klamm"}, "put it into envSecret"),
    ({"store": "s3://bucket", "journal": "s3://other"}, "journal must begin with"),
    ({"store": "s3://bucket", "journal": "redis://:hunter2@cache"}, "journal has a password"),
    ({"store": "s3://bucket", "journal": "postgres://db/klamm?password=hunter2"}, "journal has a password"),
    ({"store": "postgres://db/klamm", "journal": "redis://cache"}, "journal needs an object store"),
    ({**DISKS, "journal": "redis://cache"}, "journal needs an object store"),
    ({**DISKS, "store": "tiered+s3://bucket", "journal": "redis://cache"}, "journal needs an object store"),
    ({**DISKS, "listeners": [{**OUTSIDE, "insecure": False}]}, "set authentication"),
    ({**DISKS, "listeners": [OUTSIDE, {**OUTSIDE, "name": "other"}]}, "a port of its own"),
    ({**DISKS, "listeners": [{**OUTSIDE, "port": 9093}]}, "are taken"),
    ({**DISKS, "listeners": [{**OUTSIDE, "type": "ClusterIP"}]}, "needs a host"),
    ({**DISKS, "listeners": [{**OUTSIDE, "host": "kafka.example"}]}, "needs {id}"),
    ({**DISKS, "name": "a.b"}, "small letters"),
]
IMMUTABLE = [
    ({"storage": {"size": "1023Mi"}}, "can't shrink"),
    ({"storage": {"className": "fast"}}, "className can't change"),
    ({"storage": None, "store": "s3://bucket"}, "can't be added or removed"),
    ({"store": "tiered+s3://bucket"}, "store can't change"),
    ({"authentication": True}, "authentication can't change"),
    ({"tls": {"secretName": "tls"}}, "tls can't be added"),
    ({"zones": ["zone-a"]}, "zones can't change"),
]


def test_the_api_server_refuses_bad_specs(ns):
    ns.operator(start=False)
    for spec, expected in INVALID:
        with pytest.raises(ApiError) as refused:
            ns.create(manifest(**spec))
        assert expected in refused.value.message
        assert "hunter2" not in refused.value.message
    cluster = Cluster(ns, **DISKS)
    for change, expected in IMMUTABLE:
        with pytest.raises(ApiError) as refused:
            cluster.change(**change)
        assert expected in refused.value.message
    cluster.change(storage={"size": "1024Mi"})
    ns.create(manifest("shared", store="postgres://klamm:$(PASSWORD)@db:5432/klamm"))
    ns.create(yaml.safe_load((ROOT / "deploy/operator/example.yml").read_text()))
    for number, block in enumerate((ROOT / "docs/operate/kubernetes.md").read_text().split("```yaml\n")[1:]):
        example = yaml.safe_load(block.split("```")[0])
        if example.get("kind") != "Certificate":
            ns.create(manifest(f"docs-{number}", **example["spec"]))


def test_a_journal_can_be_added_and_changed_but_not_removed(ns):
    ns.operator(start=False)
    cluster = Cluster(ns, store="s3://bucket")
    for url in ("postgres://klamm:$(PASSWORD)@db/klamm", "postgresql://klamm@db/klamm?password=$(NEW)", "$(JOURNAL)"):
        cluster.change(journal=url)
    with pytest.raises(ApiError) as refused:
        cluster.change(journal=None)
    assert "journal can't be removed" in refused.value.message


def test_conditions_say_what_to_do(ns):
    start_operator(ns)
    ns.create({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "demo"}, "spec": {"ports": [{"port": 80}]}})
    fixed = {"size": "1Gi", "className": "fixed"}
    cluster = Cluster(ns, replicas=2, image="klamm:crash", storage=fixed, config={"registry.url": "http://app:hunter2@registry"})
    cluster.stalled("InvalidSpec", "registry.url: put the secret into")
    cluster.change(config=None, paused=True)
    cluster.stalled("Paused")
    cluster.change(paused=None)
    cluster.stalled("NameTaken", "the Service demo belongs to something else")
    assert ns.get("Service", "demo")["spec"]["ports"][0]["port"] == 80
    ns.delete("Service", "demo")

    # A cluster whose brokers never started recovers, too.
    cluster.stalled("BrokerFailing", "it exits with status")
    cluster.change(image="klamm:1")
    cluster.ready()
    cluster.change(storage={"size": "2Gi"})
    cluster.stalled("VolumeNotExpandable", "allowVolumeExpansion")

    cluster.lose_disk(2)
    cluster.stalled("DisksLost", "data-demo-2")
    assert list(cluster.claims()) == ["data-demo-1"]


def test_data_outlives_the_cluster_unless_asked(ns):
    start_operator(ns)
    spec = {"replicas": 1, "authentication": True, "config": {"log.retention.bytes": 10 << 30}}
    cluster = Cluster(ns, **spec, **DISKS)
    cluster.ready()
    cluster_id = cluster.status()["clusterId"]
    admin = {"KLAMM_USER": "{username}:{password}".format(**ns.read_secret("demo-admin")), "KLAMM_BOOTSTRAP": "demo:9092"}
    ns.klamm("topic", "create", "kept", env=admin)
    ns.klamm("produce", "kept", env=admin, stdin="before\n")

    ns.delete("KlammCluster", "demo")
    ns.wait("its objects to go", lambda: not any(ns.list(kind) for kind in ("Pod", "StatefulSet", "Service", "PodDisruptionBudget")))
    cluster = Cluster(ns, **spec, storage={"size": "1Gi", "deleteClaims": True})
    cluster.ready()
    assert cluster.status()["clusterId"] == cluster_id
    assert ns.klamm("consume", "kept", "--count", "1", env=admin).stdout == "before\n"

    ns.delete("KlammCluster", "demo")
    ns.wait("the claim to go", lambda: not cluster.claims())


def test_leaves_the_claims_of_others_alone(ns):
    """A Helm release of the same name has such a claim."""
    start_operator(ns)
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    ns.create({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data-demo-1"}, "spec": spec})
    cluster = Cluster(ns, replicas=1, storage={"size": "2Gi", "deleteClaims": True})
    cluster.stalled("NameTaken", "data-demo-1")
    claim = cluster.claims()["data-demo-1"]
    assert "ownerReferences" not in claim["metadata"] and claim["spec"]["resources"] == spec["resources"]


def test_a_namespace_is_deleted_without_the_operator(ns):
    """Strimzi's 11901: finalizers held a namespace up once their operator was gone."""
    operator = start_operator(ns)
    Cluster(ns, replicas=1, **DISKS).ready()
    operator.kill()
    delete_namespace(ns)


def test_one_operator_leads_and_another_takes_over(ns):
    def holder():
        return (ns.find("Lease", "klamm-operator") or {}).get("spec", {}).get("holderIdentity")

    first = ns.operator("--lease-seconds", "3600", env={"POD_NAME": "first"})
    ns.wait("the first to lead", lambda: holder() == "first")
    second = ns.operator("--lease-seconds", "30", env={"POD_NAME": "second"})
    cluster = Cluster(ns, replicas=1, **DISKS)
    cluster.ready()
    assert "waits for the lease" in second.log()
    assert "leads" not in second.log()
    assert "KlammCluster" not in second.log()

    pods = cluster.pods()
    assert first.stop() == 0
    ns.wait("the second to lead, long before the lease would end", lambda: holder() == "second")

    second.kill()
    ns.operator("--lease-seconds", "60", env={"POD_NAME": "third"})
    cluster.change(minReadySeconds=0)
    cluster.ready()
    assert holder() == "third"
    assert cluster.pods() == pods


def test_the_operator_has_no_other_rights(ns):
    ns.operator(start=False)

    def may(*action):
        account = f"system:serviceaccount:{ns.name}:klamm-operator"
        return ns.kubectl("auth", "can-i", *action, "--as", account, check=False).stdout.strip() == "yes"

    assert may("create", "pods", "--subresource", "eviction")
    for action in ("create pods --subresource exec", "create pods", "delete secrets", "patch klammclusters", "get nodes", "create roles"):
        assert not may(*action.split()), action
