"""KlammTopic, observed by Kafka's admin client."""

import re
import time
from functools import partial

import pytest
import yaml
from clusters import DISKS, Cluster, delete_namespace
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ConfigSource, NewTopic
from harness import ApiError, condition
from harness.processes import ROOT
from resources import Resource, await_event, client_config, consume, manifest, notes, produce, start_operator


def topic(ns, name, **spec):
    return Resource(ns, "KlammTopic", name, **spec)


class Admin:
    def __init__(self, ns):
        self.client = AdminClient(client_config(ns))

    def topics(self):
        """Each topic's numbers of replicas, by partition."""
        found = self.client.list_topics(timeout=60).topics.values()
        return {one.topic: [len(part.replicas) for part in one.partitions.values()] for one in found if not one.topic.startswith("__")}

    def config(self, name):
        (future,) = self.client.describe_configs([ConfigResource("topic", name)]).values()
        own = ConfigSource.DYNAMIC_TOPIC_CONFIG
        return {key: entry.value for key, entry in future.result().items() if ConfigSource(entry.source) == own}

    def configure(self, name, config):
        entries = [ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET) for key, value in config.items()]
        (future,) = self.client.incremental_alter_configs([ConfigResource("topic", name, incremental_configs=entries)]).values()
        future.result()

    def create(self, name, partitions, config=None):
        self.client.create_topics([NewTopic(name, partitions, config=config or {})])[name].result()


def one_broker(ns):
    Cluster(ns, replicas=1, **DISKS).ready()
    return Admin(ns)


def test_a_topic_follows_its_resource(ns):
    start_operator(ns)
    config = {"retention.ms": 31_536_000_000, "cleanup.policy": "delete, delete", "min.cleanable.dirty.ratio": "0.50"}
    orders = topic(ns, "orders", topicName="Orders_v1", partitions=2, replicas=1, config=config)
    orders.reaches("ClusterNotFound", "no KlammCluster demo")
    Cluster(ns, replicas=3, config={"delete.topic.enable": "false"}, **DISKS).ready()
    orders.ready()
    admin = Admin(ns)
    ns.wait("the topic", lambda: admin.topics() == {"Orders_v1": [1, 1]})
    canonical = {"retention.ms": "31536000000", "cleanup.policy": "delete", "min.cleanable.dirty.ratio": "0.5"}
    ns.wait("its configuration", lambda: admin.config("Orders_v1") == canonical)
    assert produce(client_config(ns), "Orders_v1", "first") == "ok"

    orders.change(partitions=3, replicas=3, config={"retention.ms": -1, "min.cleanable.dirty.ratio": None}).ready()
    ns.wait("three partitions with three replicas", lambda: admin.topics() == {"Orders_v1": [3, 3, 3]})
    changed = {"retention.ms": "-1", "cleanup.policy": "delete"}
    ns.wait("the new configuration", lambda: admin.config("Orders_v1") == changed)
    assert consume(ns, client_config(ns), "Orders_v1") == "first"

    def shows_the_copy():
        ns.patch("KlammTopic", "orders", {"metadata": {"annotations": {"compare": str(time.time())}}})
        return orders.status()["replicas"] == 3

    ns.wait("the status to show the replicas", shows_the_copy)
    assert ns.kubectl("get", "klammtopic", "orders", "--no-headers").stdout.split()[:5] == ["orders", "demo", "3", "3", "True"]
    with pytest.raises(ApiError, match="partitions can't be removed"):
        orders.change(partitions=2)

    orders.change(config={"retention.msec": 1}).reaches("Refused", "Unknown topic config name: retention.msec")
    await_event(ns, "orders", "Refused", "retention.msec")
    orders.change(config={"retention.msec": None}).ready()
    assert notes(ns, "orders", "DriftRepaired") == []
    orders.change(deletionPolicy="Delete").delete()
    await_event(ns, "demo", "TopicKept", "Orders_v1")


def test_adopts_a_topic_and_repairs_drift(ns):
    operator = start_operator(ns, resync_seconds=2)
    admin = one_broker(ns)
    admin.create("legacy", 2, {"retention.ms": "-1"})
    admin.create("unmanaged", 1)
    legacy = topic(ns, "legacy", partitions=1, config={"segment.ms": 3_600_000})
    legacy.reaches("TooManyPartitions", "set spec.partitions to 2")
    legacy.change(partitions=2).reaches("Reconciled", "left alone: retention.ms")
    assert admin.config("legacy") == {"retention.ms": "-1", "segment.ms": "3600000"}

    admin.configure("legacy", {"segment.ms": "7200000"})
    await_event(ns, "legacy", "DriftRepaired", "set segment.ms=3600000")
    assert admin.config("legacy") == {"retention.ms": "-1", "segment.ms": "3600000"}
    version = ns.get("KlammTopic", "legacy")["metadata"]["resourceVersion"]

    # Each of these repairs takes a resync, which must neither write nor log anything about `legacy`.
    topic(ns, "short-lived").ready()
    for count in (1, 2):
        admin.client.delete_topics(["short-lived"])["short-lived"].result()
        ns.wait("the topic to return", partial(lambda count: len(notes(ns, "short-lived", "DriftRepaired")) == count, count))
    assert "without its earlier records" in notes(ns, "short-lived", "DriftRepaired")[0]
    assert admin.topics().keys() == {"legacy", "short-lived", "unmanaged"}
    assert ns.get("KlammTopic", "legacy")["metadata"]["resourceVersion"] == version
    assert operator.log().count("/legacy: DriftRepaired") == 1


def test_the_second_resource_for_a_name_waits(ns):
    start_operator(ns)
    admin = one_broker(ns)
    first = topic(ns, "z-first", topicName="shared", config={"retention.ms": 1_000_000}, deletionPolicy="Delete").ready()
    assert produce(client_config(ns), "shared", "kept") == "ok"
    second = topic(ns, "second", topicName="shared", config={"retention.ms": 2_000_000}).reaches("Conflict", "z-first already manages")
    topic(ns, "third", topicName="shared", deletionPolicy="Delete").reaches("Conflict").delete()
    assert admin.config("shared") == {"retention.ms": "1000000"}
    first.delete()
    second.ready()
    assert admin.config("shared") == {"retention.ms": "2000000"}
    assert consume(ns, client_config(ns), "shared") == "kept"


def test_deletes_a_topic_only_when_it_was_asked_to(ns):
    operator = start_operator(ns)
    admin = one_broker(ns)
    admin.create("never-ready", 2)
    default = topic(ns, "default")
    doomed, regretted, late, unseen = (topic(ns, name, deletionPolicy="Delete") for name in ("doomed", "regretted", "late", "unseen"))
    for each in (default, doomed, regretted, late, unseen):
        each.ready()
    default.delete()
    regretted.change(deletionPolicy="Retain").delete()
    topic(ns, "never-ready", partitions=1, deletionPolicy="Delete").reaches("TooManyPartitions").delete()
    doomed.delete()
    await_event(ns, "demo", "TopicDeleted", "doomed")
    await_event(ns, "demo", "TopicKept", "never-ready: its KlammTopic was never ready")

    ns.kubelet.hold("demo-1-0")
    late.delete()
    waiting = topic(ns, "waiting").reaches("ClusterUnavailable")
    ns.kubelet.release("demo-1-0")
    await_event(ns, "demo", "TopicDeleted", "late")
    waiting.ready()

    operator.kill()
    unseen.delete()
    operator.start()
    await_event(ns, "demo", "TopicKept", "klamm topic delete unseen")
    assert Admin(ns).topics().keys() == {"default", "regretted", "never-ready", "unseen", "waiting"}


def test_topics_and_users_do_not_block_their_namespace(ns):
    """Not even without the operator, which a finalizer would wait for."""
    operator = start_operator(ns)
    Cluster(ns, replicas=1, authentication=True, **DISKS).ready()
    for each in (topic(ns, "kept"), topic(ns, "doomed", deletionPolicy="Delete"), Resource(ns, "KlammUser", "alice")):
        each.ready()
    operator.kill()
    delete_namespace(ns)


def test_a_terminating_namespace_keeps_its_topics(ns):
    """The order in which a namespace's objects go is not defined, and a shared store outlives them. Here the topics go first."""
    operator = start_operator(ns)
    admin = one_broker(ns)
    doomed = topic(ns, "doomed", deletionPolicy="Delete").ready()
    # Without this finalizer the namespace controller leaves the objects alone, and with the other one the namespace stays.
    ns.api.patch("Namespace", ns.name, {"metadata": {"finalizers": ["klamm.io/test"]}})
    ns.api.request("PUT", f"/api/v1/namespaces/{ns.name}/finalize", {**ns.api.get("Namespace", ns.name), "spec": {"finalizers": []}})
    ns.api.delete("Namespace", ns.name)

    def refuses_objects():
        try:
            ns.create({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "probe-"}})
        except ApiError as error:
            return "being terminated" in error.message
        return False

    ns.wait("the namespace to refuse objects", refuses_objects)
    doomed.delete()
    ns.wait("the operator to let go of the topic", lambda: "data" not in ns.get("ConfigMap", "demo.managed"))
    assert admin.topics().keys() == {"doomed"}
    assert "TopicDeleted" not in operator.log()


def test_the_api_server_refuses_bad_topics(ns):
    ns.operator(start=False)
    for spec, expected in [
        ({"partitions": 0}, "greater than or equal to 1"),
        ({"replicas": 10}, "less than or equal to 9"),
        ({"topicName": "a b"}, "should match"),
        ({"topicName": "__consumer_offsets"}, "belong to the cluster"),
        ({"topicName": ".."}, "can't be . or .."),
        ({"config": {"klamm.replication.factor": 1}}, "set replicas"),
        ({"config": {"preallocate": True}}, "integer,string"),
        ({"deletionPolicy": "delete"}, "Unsupported value"),
        ({"partition": 1}, "unknown field"),
    ]:
        with pytest.raises(ApiError, match=expected):
            ns.create(manifest("KlammTopic", "bad", **spec))
    named, unnamed = topic(ns, "named", topicName="a"), topic(ns, "unnamed")
    for resource, name in [(named, "b"), (named, None), (unnamed, "b")]:
        with pytest.raises(ApiError, match="can't be renamed"):
            resource.change(topicName=name)
    with pytest.raises(ApiError, match="cluster can't change"):
        named.change(cluster="other")


def test_the_manuals_examples_become_ready(ns):
    start_operator(ns)
    ns.kubectl("apply", "-f", "deploy/operator/example.yml")
    ns.patch("KlammCluster", "events", {"spec": {"minReadySeconds": 1}})
    ns.secret("billing-login", {"password": "of the user's own"})
    blocks = re.findall(r"```yaml\n(.*?)```", (ROOT / "docs/operate/kubernetes-resources.md").read_text(), re.DOTALL)
    examples = [ns.apply(yaml.safe_load(block)) for block in blocks]
    assert len(examples) == 4

    def are_ready():
        return all(condition(ns.get(each["kind"], each["metadata"]["name"]), "Ready").get("status") == "True" for each in examples)

    ns.wait("the examples to be ready", are_ready, 400)
