"""Brokers whose replicas are in two directories each (ADR 0094). Format level 4."""

import shutil
import struct

from cluster import Cluster, second_directory

from clients import new_producer, send, topics

TABLE = "replicas/directories"


def group_directories(table: bytes) -> set[int]:
    """The ids of the directories that hold a group (store-raft/src/directories/table.rs)."""
    position = 17
    # The log ends and the members come first.
    for entry_bytes in (16, 8):
        position += 4 + entry_bytes * int.from_bytes(table[position : position + 4])
    return {directory for _, directory in struct.iter_unpack(">IQ", table[position + 4 : -4])}


def is_stored(cluster: Cluster, files: dict[str, bytes]) -> bool:
    """True if each directory has a table, in which both directories of its broker hold groups."""
    directories = [each for index in range(cluster.backend.replicas) for each in (f"disks/{index + 1}", second_directory(index))]
    return all(len(group_directories(files.get(f"{each}/{TABLE}", b""))) == 2 for each in directories)


def check_opened(cluster: Cluster) -> None:
    """A broker that rejected a stored directory would copy its replicas from its peers, and report the same."""
    assert not [name for name, log in cluster.logs().items() if "a data directory" in log]


def lose_directory(cluster: Cluster) -> None:
    """The first broker starts without its second directory, and gets those replicas back. Each majority then needs them."""
    cluster.kill()
    shutil.rmtree(cluster.folder / second_directory(0))
    cluster.start()
    cluster.klamm("cluster", "may-stop", "3", "--wait", "100")
    cluster.brokers[2].kill()
    for partition in range(topics(cluster)["padding"]):
        send(new_producer(cluster), "padding", [{"value": "with the rebuilt replica"}], partition)
