"""Backups in the directory of a cluster: creating, verifying and restoring them."""

import json

from cluster import Cluster
from processes import wait_for

from clients import topics, views_have_read_all


def location(cluster: Cluster) -> str:
    return str(cluster.folder / "backups")


def create(cluster: Cluster) -> None:
    cluster.klamm("backup", "create", location(cluster))


def verify(cluster: Cluster) -> list[str]:
    """Verifies each backup, and returns their ids."""
    ids = sorted(backup["id"] for backup in json.loads(cluster.klamm("backup", "list", location(cluster), "-o", "json")))
    for backup in ids:
        cluster.klamm("backup", "verify", location(cluster), "--backup", backup)
    return ids


def restore(cluster: Cluster) -> None:
    """Restores the newest backup into the cluster, which is new and running."""
    cluster.klamm("restore", location(cluster))
    wait_for("the restored topics are listed", lambda: "events-tail" in topics(cluster))
    if cluster.backend.has_sql:
        wait_for("the restored views run", lambda: views_have_read_all(cluster))
