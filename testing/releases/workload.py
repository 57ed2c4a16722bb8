"""What a release writes into a fixture.

Most state is written twice. The round "snapshot" is followed by enough padding that every shard seals its journal and saves a
snapshot. The round "tail" comes after a restart, and stays in the journals. Names end with their round.
"""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import Any

import audit
import bundles
import caps
import consumer_groups
import iceberg_tables
import mirrors
import owners
import parts
import replication
import retry_backoff
import roles
import schemas
import share_groups
import sql_objects
import streams_groups
from cluster import CENTURY_MS, Cluster
from confluent_kafka import OFFSET_END, Consumer, TopicPartition
from confluent_kafka.admin import NewPartitions
from klamm_harness import DEADLINE_S, PASSWORD, wait_for

from clients import (
    BEGIN_MS,
    commit,
    create_topic,
    delete_records,
    new_producer,
    results,
    retried,
    send,
    set_topic_config,
    static_member,
    topics,
    unstable,
    values,
    views_have_read_all,
)

ROUNDS = ["snapshot", "tail"]
# Open transactions must outlast the workload. Tests of a fixture that is younger wait for them.
TRANSACTION_TIMEOUT_S = 180
# More than a journal file of 1 MiB, in pieces that fit into the protocol's strings. It compresses to almost nothing.
PADDING = [f"{number:02}" + "0" * 31_000 for number in range(36)]
# From format level 4 on, a snapshot has the producers of a partition in pages if there are more than these.
INLINE_PRODUCERS_MAX = 32


class BadTiming(Exception):
    """The store is not as a fixture needs it, because something came too early or too late. Another attempt may succeed."""


def write_records(cluster: Cluster, name: str) -> None:
    topic = f"events-{name}"
    create_topic(cluster, topic, 2, {"max.message.bytes": "2000000"})
    results(cluster.admin.create_partitions([NewPartitions(topic, 3)]))
    wait_for("the new partition is listed", lambda: topics(cluster)[topic] == 3)
    for batch, codec in enumerate(["none", "gzip", "snappy", "lz4", "zstd"]):
        producer = new_producer(cluster, compression_type=codec, linger_ms=1000)
        records: list[dict[str, Any]] = [
            {"key": f"{codec}-key", "value": codec * 100, "headers": [("source", b"web"), ("null", None), ("source", b"\xff\x00")]},
            {"key": None, "value": b"\x00\xfe\xff"},
            {"key": "null value", "value": None},
            {"key": "", "value": ""},
        ]
        for partition in (0, 1):
            send(producer, topic, [each | {"timestamp": BEGIN_MS + batch * 1000 + at} for at, each in enumerate(records)], partition)
    # In the middle of a batch.
    delete_records(cluster, topic, 1, 6)
    create_topic(cluster, f"deleted-{name}")
    send(producer, f"deleted-{name}", [{"value": "deleted"}])
    results(cluster.admin.delete_topics([f"deleted-{name}"]))


def write_groups(cluster: Cluster, name: str) -> None:
    topic = f"events-{name}"
    with closing(static_member(cluster, f"billing-{name}", topic)) as member:
        wait_for("the member has its partitions", lambda: member.poll(1))
        retried(member.commit, offsets=[TopicPartition(topic, 0, 7, "seven", 0), TopicPartition(topic, 1, 20)], asynchronous=False)
    for group in (f"audit-{name}", f"deleted-{name}"):
        commit(cluster, group, [TopicPartition(topic, 0, 3, "without members")])
    results(cluster.admin.delete_consumer_groups([f"deleted-{name}"]))


def write_idle_producers(cluster: Cluster, topic: str) -> None:
    """The partition remembers them, although their records are deleted. So the producer of its open transaction is stored in a page."""
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda _: send(new_producer(cluster), topic, [{"value": "idle"}]), range(INLINE_PRODUCERS_MAX)))
    delete_records(cluster, topic, 0, OFFSET_END)


def write_transactions(cluster: Cluster, name: str) -> None:
    """Each transaction commits an offset too. The open one has a topic of its own, with a plain record behind it."""
    closed, pending = f"transactions-{name}", f"pending-{name}"
    create_topic(cluster, closed, 2)
    create_topic(cluster, pending)
    if cluster.level >= 4 and name == "snapshot":
        write_idle_producers(cluster, pending)
    producer = new_producer(cluster, transactional_id=f"writer-{name}", transaction_timeout_ms=TRANSACTION_TIMEOUT_S * 1000)
    producer.init_transactions(DEADLINE_S)
    with closing(Consumer(cluster.client(group_id=f"pipeline-{name}"))) as consumer:
        for offset, outcome in enumerate(["committed", "aborted", "committed", "aborted", "open"], 1):
            producer.begin_transaction()
            for topic, partition in [(pending, 0)] if outcome == "open" else [(closed, 0), (closed, 1), (pending, 0)]:
                send(producer, topic, [{"value": outcome}], partition)
            producer.send_offsets_to_transaction([TopicPartition(f"events-{name}", 0, offset)], consumer.consumer_group_metadata())
            if outcome == "committed":
                producer.commit_transaction(DEADLINE_S)
            elif outcome == "aborted":
                producer.abort_transaction(DEADLINE_S)
    send(new_producer(cluster), pending, [{"value": "plain"}])
    wait_for("the markers are written", lambda: not unstable(cluster, [closed]))


def write_forgotten_offset(cluster: Cluster, name: str) -> None:
    """A topic is deleted while a transaction has an offset in it. The commit leaves the group with its other offset only."""
    create_topic(cluster, f"forgotten-{name}")
    producer = new_producer(cluster, transactional_id=f"forgotten-{name}")
    producer.init_transactions(DEADLINE_S)
    producer.begin_transaction()
    with closing(Consumer(cluster.client(group_id=f"forgotten-{name}"))) as consumer:
        positions = [TopicPartition(f"{topic}-{name}", 0, 1) for topic in ("forgotten", "events")]
        producer.send_offsets_to_transaction(positions, consumer.consumer_group_metadata())
    results(cluster.admin.delete_topics([f"forgotten-{name}"]))
    producer.commit_transaction(DEADLINE_S)


def write_fork(cluster: Cluster, name: str) -> None:
    cluster.klamm("topic", "fork", f"events-{name}@12", f"fork-{name}")
    producer = new_producer(cluster)
    for topic in (f"events-{name}", f"fork-{name}"):
        send(producer, topic, [{"value": f"only in {topic}"}])


def write_security(cluster: Cluster, name: str) -> None:
    for user in (f"alice-{name}", f"deleted-{name}"):
        cluster.klamm("user", "set", user, "--password", PASSWORD)
    cluster.klamm("user", "delete", f"deleted-{name}")
    cluster.klamm("acl", "allow", f"alice-{name}", "read,write", "topic:events-*")
    cluster.klamm("acl", "allow", f"alice-{name}", "read", f"group:billing-{name}")
    cluster.klamm("acl", "deny", f"alice-{name}", "write", f"topic:events-{name}")
    cluster.klamm("quota", "set", "--user", f"alice-{name}", "--produce", "1000000", "--fetch", "5000000")
    cluster.klamm("quota", "set", "--user", "*", "--client", f"batch-{name}", "--requests", "50.5", "--mutations", "5")
    cluster.klamm("config", "set", "num.partitions=4" if name == "snapshot" else "message.max.bytes=1500000")


def write_compacted(cluster: Cluster) -> None:
    config = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0", "delete.retention.ms": str(CENTURY_MS)}
    create_topic(cluster, "compacted", config=config)
    producer = new_producer(cluster)
    for batch in ["a=a1 b=b1", "a=a2 c=c1 d=d1", "b= a=a3"]:
        send(producer, "compacted", [{"key": pair[0], "value": pair[2:] or None} for pair in batch.split()])


def is_compacted(cluster: Cluster) -> bool:
    return values(cluster, "compacted") == [b"c1", b"d1", None, b"a3"]


def send_orders(cluster: Cluster, orders: list[tuple[int, str, int]]) -> None:
    """Each order is a second since BEGIN_MS, an item and a price."""
    rows = [{"ms": BEGIN_MS + second * 1000, "item": item, "price": price} for second, item, price in orders]
    send(new_producer(cluster), "orders", [{"value": json.dumps(row)} for row in rows])
    wait_for("the view has read all orders", lambda: views_have_read_all(cluster))


def write_sql(cluster: Cluster) -> None:
    """The view has emitted its first minute, and has two open groups in the second."""
    cluster.sql(
        "CREATE TABLE customers (id BIGINT PRIMARY KEY, name TEXT NOT NULL, score DOUBLE DEFAULT 0.5)",
        "INSERT INTO customers (id, name) VALUES (1, 'Frieda'), (2, 'Olga'), (3, 'Amalia')",
        "UPDATE customers SET score = 2.25 WHERE id = 2",
        "DELETE FROM customers WHERE id = 3",
        "CREATE VIEW best AS SELECT name FROM customers WHERE score > 1",
        "CREATE TABLE orders (ms BIGINT, item TEXT, price BIGINT) WITH (format = 'json', partitions = 1)",
        "CREATE MATERIALIZED VIEW revenue WITH (topic = 'revenue-by-minute', partitions = 1, emit = 'final') AS "
        "SELECT window_start, item, count(*) AS n, sum(price) AS total, avg(price) AS mean, count(DISTINCT price) AS prices "
        "FROM TUMBLE(orders, ms, INTERVAL '1 minute') GROUP BY window_start, item",
    )
    send_orders(cluster, [(10, "lamp", 10), (20, "lamp", 30), (70, "lamp", 5), (75, "lamp", 7), (80, "pen", 2)])
    wait_for("the view's table has the first minute", lambda: cluster.sql("SELECT * FROM revenue"))


def pad_partition(cluster: Cluster, topic: str, partition: int) -> None:
    """Fills a journal file in the partition's shard, and deletes the padding before it."""
    producer = new_producer(cluster, batch_size=200_000)
    delete_records(cluster, topic, partition, OFFSET_END)
    send(producer, topic, [{"value": value} for value in PADDING], partition)
    send(producer, topic, [{"value": "in the next file"}], partition)


def pad_homed_shards(cluster: Cluster) -> None:
    for topic in replication.create_topics(cluster, "padding"):
        for _ in range(2):
            pad_partition(cluster, topic, 0)


def pad_partitions(cluster: Cluster) -> None:
    for partition in range(topics(cluster)["padding"]):
        pad_partition(cluster, "padding", partition)


def pad_metadata(cluster: Cluster) -> None:
    key = "leader.replication.throttled.replicas"
    for value in [*(f"{number}:1" + ",0:1" * 7800 for number in range(len(PADDING))), "0:1"]:
        set_topic_config(cluster, "padding", key, value)


def padding_groups(cluster: Cluster) -> list[str]:
    """The hashes of these names choose each of the four shards of groups. A broker with a data folder has one."""
    return [f"padding-{number}" for number in ([0, 1, 10, 11] if cluster.server or cluster.backend.replicas else [0])]


def pad_groups(cluster: Cluster) -> None:
    for group in padding_groups(cluster):
        commit(cluster, group, [TopicPartition("padding", 0, 1, text) for text in [*PADDING, ""]])


def write_level_2(cluster: Cluster, name: str) -> None:
    config = {"klamm.validate.compressed": "false", "max.decompressed.message.bytes": "5000000"}
    create_topic(cluster, f"configured-{name}", config=config)
    write_forgotten_offset(cluster, name)
    schemas.write(cluster, name)
    consumer_groups.write(cluster, name)
    share_groups.write(cluster, name)
    mirrors.write(cluster, name)
    if cluster.backend.replicas == 5:
        replication.write(cluster, name)


def write_level_3(cluster: Cluster, name: str) -> None:
    roles.write(cluster, name)
    streams_groups.write(cluster, name)
    schemas.write_strict(cluster, name)
    if cluster.backend.zones:
        bundles.write_zoned(cluster, name)
    if cluster.backend.has_iceberg:
        iceberg_tables.write(cluster, name)
    if cluster.backend.has_audit_topic:
        audit.write(cluster, name)


def write_level_4(cluster: Cluster, name: str) -> None:
    if not cluster.backend.is_backup:
        caps.write(cluster, name)
    retry_backoff.write(cluster, name)
    owners.write(cluster, name)


def write_round(cluster: Cluster, name: str) -> None:
    write_records(cluster, name)
    if cluster.level >= 1:
        write_fork(cluster, name)
        write_security(cluster, name)
        write_transactions(cluster, name)
    write_groups(cluster, name)
    if cluster.level >= 2:
        write_level_2(cluster, name)
    if cluster.level >= 3:
        write_level_3(cluster, name)
    if cluster.level >= 4:
        write_level_4(cluster, name)


def partition_shards(cluster: Cluster) -> int:
    """How many shards have durable partitions. Over a shared store, a single broker has spare ones."""
    if not (cluster.server or cluster.backend.replicas):
        # The others have the metadata and the groups.
        return len(list(cluster.folder.glob("disks/*/shard-*"))) - 2 if cluster.level >= 2 else 1
    rows = json.loads(cluster.klamm("cluster", "shards", "-o", "json"))
    return len({row["shard"] for row in rows if row["holds"] not in ("metadata", "groups", "memory")})


def write_snapshots(cluster: Cluster) -> None:
    """Starts the brokers, and stops them."""
    cluster.start(compacts=True)
    wait_for("there is a shard of partitions for each broker", lambda: partition_shards(cluster) >= len(cluster.plain))
    bundles.set_interval(cluster, bundles.SHORT_INTERVAL_MS)
    # As the first topic, it gets a partition in each shard.
    create_topic(cluster, "padding", partition_shards(cluster))
    if cluster.level >= 4 and not cluster.backend.is_backup:
        parts.write(cluster)
    if cluster.level >= 1:
        write_compacted(cluster)
        # The super user of SQL and HTTP.
        cluster.klamm("user", "set", "analyst", "--password", PASSWORD)
        if cluster.backend.has_sql:
            write_sql(cluster)
        if cluster.backend.has_sql and cluster.level >= 2:
            sql_objects.write(cluster)
        if cluster.backend.has_sql and cluster.level >= 3:
            sql_objects.write_upserts(cluster)
    if cluster.backend.has_retained_entries and cluster.level >= 3:
        bundles.write_large(cluster)
    write_round(cluster, "snapshot")
    pad_partitions(cluster)
    if cluster.level >= 1:
        # Over a remote store, 0.1.1 serves the old records until it restarts.
        wait_for("the sealed segment is compacted", lambda: any("partitions compacted" in log for log in cluster.logs().values()))
    if cluster.backend.replicas == 5:
        pad_homed_shards(cluster)
    # On a remote store, a rewritten segment is durable two checkpoints later.
    for pad in [pad_partitions, pad_metadata, pad_partitions, pad_groups, pad_partitions]:
        pad(cluster)
    bundles.set_interval(cluster, bundles.DEFAULT_INTERVAL_MS)
    cluster.stop()


def write_tail(cluster: Cluster) -> None:
    """The brokers have been started again."""
    if cluster.level >= 1 and not is_compacted(cluster):
        raise BadTiming("the compacted segment was not durable before the restart")
    write_round(cluster, "tail")
