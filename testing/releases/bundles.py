"""Bundles and retained entries in an object store, and the batches that a zone's proxy stages there. Format level 3."""

import re
import struct
from typing import Any

from cluster import Cluster
from confluent_kafka.admin import AdminClient
from klamm_harness import DEADLINE_S, wait_for

from clients import create_topic, delete_records, new_producer, send, values

DEFAULT_INTERVAL_MS, SHORT_INTERVAL_MS = 250, 10
RETAINED_BYTES_MIN = 4 << 20
# It compresses to almost nothing, and a read at a wrong position still shows.
LARGE_VALUE = b"".join(b"%02d" % number + b"0" * 65_536 for number in range(65))
# In a manifest: a segment's list of parts, of which one has the serial number of a journal entry (ADR 0080).
RETAINED_PART = re.compile(rb"KLP1.{4}(?:.{40}){0,8}?.{20}\xff{4}", re.DOTALL)


def set_interval(cluster: Cluster, interval_ms: int) -> None:
    """A short interval saves waiting, but journals are then sealed within seconds."""
    if cluster.level >= 3 and cluster.backend.has_bundles:
        cluster.klamm("config", "set", f"klamm.put.interval.ms={interval_ms}")


def write_large(cluster: Cluster) -> None:
    """An entry that links a bundle log is not retained, so there are two large ones."""
    create_topic(cluster, "large", config={"max.message.bytes": "5000000"})
    producer = new_producer(cluster, message_max_bytes=5_000_000)
    for value in (b"first", LARGE_VALUE, LARGE_VALUE):
        send(producer, "large", [{"value": value}])


def delete_large(cluster: Cluster) -> None:
    """Deletes the first large record, which must not affect the entry of the second."""
    delete_records(cluster, "large", 0, 2)
    assert values(cluster, "large") == [LARGE_VALUE]


def send_from_zone(cluster: Cluster, zone: str, topic: str, value: bytes) -> None:
    client_id, broker_id = f"klamm_zone={zone}", cluster.backend.zones.index(zone) + 1
    admin = AdminClient(cluster.client(client_id=client_id))

    def leaders() -> list[int]:
        return [each.leader for each in admin.list_topics(topic, DEADLINE_S).topics[topic].partitions.values()]

    wait_for(f"the broker of zone {zone} serves {topic}", lambda: leaders() == [broker_id])
    send(new_producer(cluster, client_id=client_id), topic, [{"value": value}])


def send_from_each_zone(cluster: Cluster, name: str) -> None:
    """One zone has the partition's owner, so the record of the other passes through a proxy."""
    topic, records = f"zoned-{name}", {zone: f"{name} from zone {zone}".encode() for zone in cluster.backend.zones}
    before = values(cluster, topic)
    for zone, value in records.items():
        send_from_zone(cluster, zone, topic, value)
    assert values(cluster, topic) == [*before, *records.values()]


def write_zoned(cluster: Cluster, name: str) -> None:
    create_topic(cluster, f"zoned-{name}")
    send_from_each_zone(cluster, name)


def report_zones(cluster: Cluster) -> dict[str, Any]:
    return {"zones": sorted([node.id, node.rack] for node in cluster.admin.describe_cluster().result(DEADLINE_S).nodes)}


def staged_bytes(bundle: bytes) -> bytes:
    """The bytes behind a bundle's directory and entries (store-bundles/src/format.rs)."""
    directory_end = 9 + 20 * int.from_bytes(bundle[5:9])
    return bundle[directory_end + 4 + sum(size for (size,) in struct.iter_unpack(">16xI", bundle[9:directory_end])) :]


def missing(cluster: Cluster, files: dict[str, bytes]) -> list[str]:
    """Names the kinds of stored state that the fixture should have, and lacks."""
    objects = {name: data for name, data in files.items() if name.startswith("server/")}
    bundles = [data for data in objects.values() if data.startswith(b"KLBB")]
    # Records of the tail that are not compressed.
    markers = [b"only in events-tail", b"only in fork-tail"]
    found = {
        "a record that is only in a bundle": any({data[:4] for data in objects.values() if each in data} == {b"KLBB"} for each in markers),
        "a link to a bundle log": any(data.startswith(b"KLBL") for data in objects.values()),
    }
    if cluster.backend.has_retained_entries:
        found["a large entry"] = any("/entry/" in name and len(data) >= RETAINED_BYTES_MIN for name, data in objects.items())
        found["a manifest with a retained entry"] = any(RETAINED_PART.search(data) for data in objects.values())
    if cluster.backend.zones:
        found["a staged batch"] = any(b"tail from zone" in staged_bytes(bundle) for bundle in bundles)
    return [what for what, is_found in found.items() if not is_found]
