"""Roles with users and groups as members, and a team. Format level 3."""

import json
from typing import Any

from cluster import Cluster
from confluent_kafka import KafkaError
from klamm_harness import PASSWORD, wait_for

from clients import write_as


def write(cluster: Cluster, name: str) -> None:
    cluster.klamm("user", "set", f"bob-{name}", "--password", PASSWORD)
    cluster.klamm("role", "add", f"writers-{name}", f"bob-{name}", "Group:finance", "removed")
    cluster.klamm("role", "remove", f"writers-{name}", "removed")
    cluster.klamm("acl", "allow", f"Role:writers-{name}", "write", f"topic:events-{name}")
    cluster.klamm("role", "add", f"deleted-{name}", f"bob-{name}")
    cluster.klamm("role", "delete", f"deleted-{name}")
    cluster.klamm("team", "create", f"team-{name}", "--member", f"bob-{name}", "--produce", "2000000")


def report(cluster: Cluster) -> dict[str, Any]:
    """Their ACLs and quotas are in the reports of all ACLs and quotas."""
    return {"roles": {row["role"]: sorted(row["members"]) for row in json.loads(cluster.klamm("role", "list", "-o", "json"))}}


def use(cluster: Cluster, name: str) -> None:
    """A user may write only while it is a member of the role."""

    def write_error() -> int | None:
        return write_as(cluster, f"bob-{name}", "SCRAM-SHA-256", f"events-{name}")

    assert write_error() is None
    cluster.klamm("role", "remove", f"writers-{name}", f"bob-{name}")
    wait_for("the former member is denied", lambda: write_error() == KafkaError.TOPIC_AUTHORIZATION_FAILED)
