"""Segments with a part for each lifetime of their topics (ADR 0092). Format level 4."""

import re
import struct
from collections.abc import Iterator

from cluster import CENTURY_MS, Cluster
from klamm_harness import wait_for

from clients import create_topic, new_producer, read, send, set_topic_config, topics

# No other topic has these lifetimes, except that of a team, which has no records.
CONFIGS = {
    "parts-expiring": {"retention.ms": str(CENTURY_MS)},
    "parts-compacted": {"cleanup.policy": "compact", "max.compaction.lag.ms": str(CENTURY_MS)},
}
# A part below 1/64 of a journal file could be joined with others. The sizes tell the parts apart.
VALUES = {"parts-expiring": b"expiring".ljust(20_000, b"0"), "parts-compacted": b"compacted".ljust(24_000, b"0")}
# The bytes of a part beside its value: the headers of the batch and the record, and on a disk the index block.
OVERHEAD_BYTES_MAX = 500


def write(cluster: Cluster) -> None:
    """Like the padding before them, the topics get a partition in each shard."""
    count, producer = topics(cluster)["padding"], new_producer(cluster)
    for topic, config in CONFIGS.items():
        create_topic(cluster, topic, count, config)
        for partition in range(count):
            send(producer, topic, [{"key": "key", "value": VALUES[topic]}], partition)


def part_sizes(files: dict[str, bytes]) -> Iterator[list[int]]:
    """The sizes in each table of parts (store-file/src/format/parts.rs, store-blobs/src/parts.rs)."""
    for name, data in files.items():
        if name.endswith(".seg") and data.startswith(b"KLPT"):
            # The names and sizes of the files stand for the table, whose length is in the segment's trailer.
            first_slot = name.rpartition("-")[0]
            yield [len(part) for other, part in files.items() if other.startswith(first_slot) and other.endswith(".part")]
        for found in re.finditer(rb"KLP1\0\0\0(.)", data, re.DOTALL):
            entries = data[found.end() : found.end() + 40 * ord(found[1])]
            yield [size for (size,) in struct.iter_unpack(">24xQ8x", entries)]


def is_stored(files: dict[str, bytes]) -> bool:
    """True if a segment has a part for each of the two topics."""
    return any(
        all(any(0 < size - len(value) < OVERHEAD_BYTES_MAX for size in sizes) for value in VALUES.values()) for sizes in part_sizes(files)
    )


def use(cluster: Cluster) -> None:
    """A compaction drops one part of each segment, and takes the other over. The brokers must run their cleaners."""
    count, producer = topics(cluster)["parts-compacted"], new_producer(cluster)

    def values_by_partition(topic: str) -> list[list[bytes]]:
        found = read(cluster, [(topic, partition) for partition in range(count)])
        return [[message.value() for message in messages] for messages in found.values()]

    set_topic_config(cluster, "parts-compacted", "max.compaction.lag.ms", "100")
    for partition in range(count):
        send(producer, "parts-compacted", [{"key": "key", "value": "new"}], partition)
    wait_for("the stored records are compacted", lambda: values_by_partition("parts-compacted") == [[b"new"]] * count)
    assert values_by_partition("parts-expiring") == [[VALUES["parts-expiring"]]] * count
