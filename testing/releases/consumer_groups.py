"""Consumer groups (KIP-848) with their members and configurations. Format level 2."""

from contextlib import ExitStack, closing
from typing import Any

from cluster import SESSION_TIMEOUT_MS, Cluster
from confluent_kafka import Consumer, ConsumerGroupType, TopicPartition
from klamm_harness import DEADLINE_S, wait_for

from clients import results, retried


def static_member(cluster: Cluster, name: str, instance: str, subscription: str) -> Any:
    """A static member keeps its assignment when it is closed."""
    settings = {"group_protocol": "consumer", "group_remote_assignor": "range", "group_instance_id": instance}
    consumer = Consumer(cluster.client(group_id=f"ledger-{name}", enable_auto_commit=False, auto_offset_reset="earliest", **settings))
    consumer.subscribe([subscription])
    return consumer


def write(cluster: Cluster, name: str) -> None:
    """One member subscribes by name, and the other by a pattern."""
    config = [f"consumer.session.timeout.ms={SESSION_TIMEOUT_MS}", "consumer.heartbeat.interval.ms=200"]
    cluster.klamm("group", "config", "set", f"ledger-{name}", *config)
    with ExitStack() as stack:
        by_name = stack.enter_context(closing(static_member(cluster, name, "by-name", f"events-{name}")))
        by_pattern = stack.enter_context(closing(static_member(cluster, name, "by-pattern", f"^fork-{name}.*")))
        wait_for("the first member has its partitions", lambda: by_name.poll(1))
        wait_for("the second member has its partitions", lambda: by_pattern.poll(1))
        wait_for("the group is stable", lambda: retried(describe, cluster, [f"ledger-{name}"])[0].state.name == "STABLE")
        retried(by_name.commit, offsets=[TopicPartition(f"events-{name}", 0, 9, "nine", 0)], asynchronous=False)


def describe(cluster: Cluster, names: list[str]) -> list[Any]:
    return results(cluster.admin.describe_consumer_groups(names))


def report(cluster: Cluster, name: str) -> dict[str, Any]:
    """The offsets, members and assignments are in the report of all groups."""
    (group,) = retried(describe, cluster, [f"ledger-{name}"])
    found = {f"group config ledger-{name}": cluster.group_config(f"ledger-{name}")}
    # A backup has no members, and a group without them has no type of its own.
    if group.members:
        targets = {
            member.group_instance_id: sorted([at.topic, at.partition] for at in member.target_assignment.topic_partitions)
            for member in group.members
        }
        found[f"consumer group ledger-{name}"] = {"type": group.type.name, "assignor": group.partition_assignor, "targets": targets}
    return found


def use(cluster: Cluster, name: str) -> None:
    """The stored member comes back, reads on from its committed offset, and commits."""
    with closing(static_member(cluster, name, "by-name", f"events-{name}")) as member:
        while (message := member.poll(DEADLINE_S)).partition() != 0:
            assert not message.error()
        assert message.offset() == 9
        retried(member.commit, message, asynchronous=False)
        assert retried(member.committed, [TopicPartition(f"events-{name}", 0)], DEADLINE_S)[0].offset == 10
        assert retried(describe, cluster, [f"ledger-{name}"])[0].type == ConsumerGroupType.CONSUMER
