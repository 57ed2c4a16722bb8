"""Backups in the directory of a cluster: creating, verifying and restoring them."""

import json

from cluster import Cluster
from klamm_harness import wait_for

from clients import topics, views_have_read_all

ENCRYPTION_KEY = bytes(range(32)).hex()


def location(cluster: Cluster) -> list[str]:
    """The arguments that name the backups, and their key if they have one."""
    folder, key_file = str(cluster.folder / "backups"), cluster.folder / "backup.key"
    if not cluster.backend.is_encrypted:
        return [folder]
    key_file.write_text(ENCRYPTION_KEY)
    return [folder, f"--encryption-key-file={key_file}"]


def check_encrypted(files: dict[str, bytes]) -> None:
    if [data[:12] for name, data in files.items() if "/manifests/" in name and data] != [b"KLAMMBAK" + (4).to_bytes(4)] * 2:
        raise RuntimeError("the backups do not have two manifests of version 4")
    if names := [name for name, data in files.items() if b"events-tail" in data]:
        raise RuntimeError(f"{names} are not encrypted")


def create(cluster: Cluster) -> None:
    cluster.klamm("backup", "create", *location(cluster))


def verify(cluster: Cluster) -> list[str]:
    """Verifies each backup, and returns their ids."""
    ids = sorted(backup["id"] for backup in json.loads(cluster.klamm("backup", "list", *location(cluster), "-o", "json")))
    for backup in ids:
        cluster.klamm("backup", "verify", *location(cluster), "--backup", backup)
    return ids


def restore(cluster: Cluster) -> None:
    """Restores the newest backup into the cluster, which is new and running."""
    cluster.klamm("restore", *location(cluster))
    wait_for("the restored topics are listed", lambda: "events-tail" in topics(cluster))
    if cluster.backend.has_sql:
        wait_for("the restored views run", lambda: views_have_read_all(cluster))
