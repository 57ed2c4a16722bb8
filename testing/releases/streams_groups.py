"""Streams groups (KIP-1071) with their topologies, members, tasks and configurations. Format level 3."""

import json
from typing import Any

from cluster import SESSION_TIMEOUT_MS, Cluster
from confluent_kafka import TopicPartition
from klamm_harness import wait_for
from streams_member import LEAVE_EPOCH, StreamsMember

from clients import commit

# The source has two partitions, and the topology has two subtopologies, of which one is stateful.
TASKS, STATEFUL_TASKS = 4, 2
MEMBER_FIELDS = ["member", "instance", "process", "endpoint", "partitions", "active", "standby"]
SUBTOPOLOGY_FIELDS = ["subtopology", "sources", "repartition_sources", "repartition_sinks", "changelogs"]


def member(cluster: Cluster, name: str, member_id: str, epoch: int = 0) -> StreamsMember:
    return StreamsMember(cluster.plain, f"counts-{name}", f"transactions-{name}", member_id, epoch)


def describe(cluster: Cluster, name: str) -> Any:
    return json.loads(cluster.klamm("group", "describe", f"counts-{name}", "-o", "json"))


def settle(cluster: Cluster, name: str, members: list[StreamsMember]) -> None:
    """Sends heartbeats until the members have all tasks. Two members have standby tasks too."""

    def is_settled() -> bool:
        if not all(each.heartbeat() for each in members * 3):
            return False
        group = describe(cluster, name)
        counts = [sum(len(each[role]) for each in group["members"]) for role in ("active", "standby")]
        return bool(group["state"] == "Stable") and counts == [TASKS, STATEFUL_TASKS * (len(members) - 1)]

    wait_for(f"all tasks of counts-{name} are assigned", is_settled)


def write(cluster: Cluster, name: str) -> None:
    config = {"session.timeout.ms": SESSION_TIMEOUT_MS, "num.standby.replicas": 1}
    config |= {"initial.rebalance.delay.ms": 0, "assignment.interval.ms": 0}
    cluster.klamm("group", "config", "set", f"counts-{name}", *(f"streams.{key}={value}" for key, value in config.items()))
    commit(cluster, f"counts-{name}", [TopicPartition(f"transactions-{name}", 0, 1)])
    settle(cluster, name, [member(cluster, name, "first"), member(cluster, name, "second")])


def report(cluster: Cluster, name: str) -> dict[str, Any]:
    group = describe(cluster, name)
    found = {"offsets": [[row["topic"], row["partition"], row["committed"]] for row in group["offsets"] if row["committed"] >= 0]}
    # A backup has neither members nor a topology.
    if group["members"]:
        found |= {key: group[key] for key in ("kind", "state", "epoch")}
        found["members"] = sorted([each[key] for key in MEMBER_FIELDS] for each in group["members"])
        found["topology"] = [[each[key] for key in SUBTOPOLOGY_FIELDS] for each in group["topology"]["subtopologies"]]
    return {f"streams group counts-{name}": found, f"group config counts-{name}": cluster.group_config(f"counts-{name}")}


def use(cluster: Cluster, name: str) -> None:
    """One stored member leaves, and the other takes over its tasks without joining again. After a restore, a member joins."""
    if cluster.backend.is_backup:
        settle(cluster, name, [member(cluster, name, "first")])
        return
    first = member(cluster, name, "first", describe(cluster, name)["epoch"])
    wait_for("the second member leaves", member(cluster, name, "second", LEAVE_EPOCH).heartbeat)
    settle(cluster, name, [first])
