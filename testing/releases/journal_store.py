"""PostgreSQL or Redis as the journal store in front of an object store (ADR 0095). Format level 4."""

from cluster import Cluster
from fixtures import below
from klamm_harness import wait_for

from clients import new_producer, send


def has(files: dict[str, bytes], content: bytes) -> bool:
    return any(content in data for data in files.values())


def missing(files: dict[str, bytes]) -> list[str]:
    """Names the kinds of stored state that the fixture should have, and lacks."""
    bucket, database = below("server/", files), below("journal/", files)
    found = {
        "a record that is only in the database": has(database, b"only in events-tail") and not has(bucket, b"only in events-tail"),
        "a record that is only in the bucket": has(bucket, b"only in events-snapshot") and not has(database, b"only in events-snapshot"),
        "the blob journal-store": any(name.endswith("/journal-store") for name in bucket),
        "a mark of the journals' ends": any("/ends/" in name for name in bucket),
    }
    return [what for what, is_found in found.items() if not is_found]


def use(cluster: Cluster) -> None:
    """New records go to the database too. A checkpoint may remove one before it is seen there."""
    database, producer = cluster.journal, new_producer(cluster)
    assert database

    def is_in_database() -> bool:
        send(producer, "new", [{"value": "for the journal store"}])
        return has(database.dump(), b"for the journal store")

    wait_for("a new record is in the database", is_in_database)
