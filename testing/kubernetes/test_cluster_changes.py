"""Changes of a KlammCluster: under load, with the operator killed on the way, and with the checker's verdict."""

import pytest
from clusters import DISKS, Cluster, crash, start_operator


def running(ns, **spec):
    operator, cluster = start_operator(ns), Cluster(ns, **{**DISKS, **spec})
    cluster.ready()
    load = ns.load(ns.address("demo", 9092))
    load.progress()
    return operator, cluster, load


def test_creates_and_scales_from_3_to_5_to_3(ns):
    operator, cluster = start_operator(ns), Cluster(ns, zones=["zone-a", "zone-b", "zone-c"], **DISKS)
    ns.wait("the first StatefulSet", lambda: ns.list("StatefulSet"))
    crash(operator)
    cluster.ready()
    load = ns.load(ns.address("demo", 9092))
    load.progress()
    first, cluster_id = cluster.pods(), cluster.status()["clusterId"]

    cluster.change(replicas=5)
    ns.wait("a fourth claim", lambda: len(cluster.claims()) > 3)
    crash(operator)
    cluster.ready()
    racks = {broker["broker"]: broker["rack"] for broker in cluster.ask("cluster", "brokers")}
    assert racks == {1: "zone-a", 2: "zone-b", 3: "zone-c", 4: "zone-a", 5: "zone-b"}
    nodes = [ns.api.get("Node", pod["spec"]["nodeName"])["metadata"] for pod in sorted(ns.pods(), key=lambda pod: pod["metadata"]["name"])]
    assert [node["labels"]["topology.kubernetes.io/zone"] for node in nodes] == [racks[broker] for broker in range(1, 6)]
    assert len({node["name"] for node in nodes}) == 5
    # Records with a single replica survive only if their broker is drained.
    single = ns.load(ns.address("demo", 9092), topic="single", partitions=5, replicas=1)
    single.progress()
    assert {4, 5} <= {broker["broker"] for broker in cluster.ask("cluster", "brokers") if broker["leads"]}

    cluster.change(replicas=3)
    ns.wait("the drain of broker 5", lambda: cluster.memberships()[4] != "member")
    crash(operator)
    cluster.ready()
    ns.wait("three registered brokers", lambda: cluster.registered() == [1, 2, 3])
    assert cluster.pods() == first
    assert cluster.memberships() == ["member"] * 3 + ["removed"] * 2
    single.check()

    # The claim that was kept must not keep the id from being used again.
    cluster.change(replicas=4)
    cluster.ready()
    assert cluster.registered() == [1, 2, 3, 4]
    assert cluster.status()["clusterId"] == cluster_id
    load.check()


def test_upgrades_one_broker_at_a_time_and_raises_the_format_level(ns):
    operator, cluster, load = running(ns, config={"klamm.format.level.initial": 4})
    assert cluster.status()["formatLevel"] == 4
    since = len(ns.kubelet.journal)

    cluster.change(image="klamm:2")
    ns.wait("the first restart", lambda: any(entry.what == "stopping" for entry in ns.kubelet.journal[since:]))
    crash(operator)
    cluster.ready()
    assert cluster.images() == ["klamm:2"] * 3
    assert ns.kubelet.most_down(since) == 1
    assert sorted(entry.pod for entry in ns.kubelet.journal[since:] if entry.what == "started") == sorted(cluster.pods())
    assert cluster.ask("cluster", "upgrade", "--dry-run")["level"] == 4

    pods = cluster.pods()
    cluster.change(formatLevel=99)
    cluster.stalled("FormatLevelUnsupported", "the cluster is at 4")
    newest = cluster.ask("cluster", "upgrade", "--dry-run")["target_level"]
    cluster.change(formatLevel=newest)
    cluster.ready()
    assert cluster.status()["formatLevel"] == cluster.ask("cluster", "upgrade", "--dry-run")["level"] == newest > 4
    assert cluster.pods() == pods
    load.check()


def test_a_bad_image_or_configuration_stops_at_the_first_broker(ns):
    """Strimzi's 8116: a bad image reached all pods. Its 3710: pods that were not ready were never rolled."""
    operator, cluster, load = running(ns)
    first, since = cluster.pods(), len(ns.kubelet.journal)

    cluster.change(image="klamm:typo")
    cluster.stalled("BrokerFailing", "the image klamm:typo can't be pulled")
    assert any("revert the spec" in note for note in cluster.notes("BrokerFailing"))
    crash(operator)
    # The new operator has made a pass once it has seen this change, which restarts nothing.
    cluster.change(minReadySeconds=0)
    cluster.stalled("BrokerFailing", "klamm:typo")
    assert cluster.images() == cluster.images("StatefulSet") == ["klamm:1", "klamm:1", "klamm:typo"]
    load.progress()

    cluster.change(image="klamm:1", config={"num.partitons": 6})
    cluster.stalled("BrokerFailing", "KLAMM_NUM_PARTITONS")
    cluster.change(config=None)
    cluster.ready()
    assert len(first.items() & cluster.pods().items()) == 2
    assert ns.kubelet.most_down(since) == 1
    load.check()


@pytest.mark.long
def test_adopts_a_journal_one_broker_at_a_time(ns):
    (store, login), (journal, password) = ns.s3(), ns.redis()
    ns.secret("store", login | password)
    start_operator(ns)
    cluster = Cluster(ns, store=store, envSecret="store")
    cluster.ready()
    load = ns.load(ns.address("demo", 9092))
    load.progress()
    first, since = cluster.pods(), len(ns.kubelet.journal)

    cluster.change(journal=journal)
    cluster.ready()
    assert not first.items() & cluster.pods().items()
    assert ns.kubelet.most_down(since) == 1
    load.progress()
    load.check()


def test_replaces_a_lost_disk_and_then_another(ns):
    operator, cluster, load = running(ns)

    def replace(broker, meanwhile):
        old = cluster.claims()[f"data-demo-{broker}"]["metadata"]["uid"]
        cluster.lose_disk(broker)
        meanwhile()
        ns.wait("a new claim", lambda: cluster.claims().get(f"data-demo-{broker}", {}).get("metadata", {}).get("uid") not in (None, old))
        ns.wait("three ready pods", lambda: len(ns.ready_pods()) == 3)
        cluster.ready()
        load.progress()

    replace(1, lambda: crash(operator))
    replace(2, load.progress)
    assert cluster.notes("DiskReplaced")
    # The new disks alone must have everything.
    ns.kubelet.hold("demo-3-0")
    load.check()


def test_grows_volumes_while_a_broker_is_down(ns):
    """Strimzi's 7484: brokers that a full disk had stopped kept the operator from growing it."""
    _, cluster, load = running(ns)
    pods = cluster.pods()
    ns.kubelet.hold("demo-2-0")
    ns.wait("two ready brokers", lambda: cluster.status()["readyReplicas"] == 2)
    cluster.change(storage={"size": "2Gi"})
    ns.wait("larger volumes", lambda: [claim["status"]["capacity"]["storage"] for claim in cluster.claims().values()] == ["2Gi"] * 3)
    ns.kubelet.release("demo-2-0")
    cluster.ready()
    assert cluster.pods() == pods
    load.check()
