"""Topics with one replica and with five, in homed shards of five brokers. Format level 2."""

from typing import Any

from cluster import Cluster
from confluent_kafka.admin import NewTopic
from klamm_harness import DEADLINE_S, wait_for

from clients import new_producer, results, send, set_topic_config, values

FACTORS = [1, 5]
# The replicas for each factor. The first is the home of the shard.
ASSIGNMENTS = {1: [2], 5: [4, 2, 5, 1, 3]}


def topic_name(factor: int, name: str) -> str:
    return f"factor-{factor}-{name}"


def partition(cluster: Cluster, topic: str) -> Any:
    listed = cluster.admin.list_topics(timeout=DEADLINE_S).topics
    return listed[topic].partitions.get(0) if topic in listed else None


def wait_for_replicas(cluster: Cluster, topic: str, count: int) -> None:
    def is_in_sync() -> bool:
        found = partition(cluster, topic)
        return bool(found) and found.leader > 0 and len(found.replicas) == len(found.isrs) == count

    wait_for(f"{topic} has {count} replicas, all in sync", is_in_sync)


def create_topics(cluster: Cluster, name: str) -> list[str]:
    """Creates a topic for each factor. The assignments put those of all calls into the same two shards."""
    results(cluster.admin.create_topics([NewTopic(topic_name(n, name), 1, replica_assignment=[ASSIGNMENTS[n]]) for n in FACTORS]))
    for factor in FACTORS:
        wait_for_replicas(cluster, topic_name(factor, name), factor)
    return [topic_name(factor, name) for factor in FACTORS]


def write(cluster: Cluster, name: str) -> None:
    for topic in create_topics(cluster, name):
        send(new_producer(cluster), topic, [{"value": "first"}, {"value": "second"}])


def report(cluster: Cluster, name: str) -> dict[str, Any]:
    return {f"replicas {topic_name(n, name)}": sorted(partition(cluster, topic_name(n, name)).replicas) for n in FACTORS}


def report_placement(cluster: Cluster) -> dict[str, Any]:
    """From format level 4 on, a stored table names the replicas of each shard. The padding has a partition in each."""
    partitions = cluster.admin.list_topics("padding", DEADLINE_S).topics["padding"].partitions
    return {"placement": [sorted(partitions[index].replicas) for index in sorted(partitions)]}


def use(cluster: Cluster, name: str) -> None:
    """All replicas come back and take records. One topic with a single replica is then copied to a shard with five."""
    for factor in FACTORS:
        topic = topic_name(factor, name)
        wait_for_replicas(cluster, topic, factor)
        before = values(cluster, topic)
        send(new_producer(cluster), topic, [{"value": "new"}])
        if factor == 1 and name == "tail":
            set_topic_config(cluster, topic, "klamm.replication.factor", "5")
            wait_for_replicas(cluster, topic, 5)
        assert values(cluster, topic) == [*before, b"new"]
