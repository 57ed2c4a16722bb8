"""Share groups (KIP-932) with accepted, released and rejected records, and a dead-letter topic. Format level 2."""

import json
from contextlib import closing
from typing import Any

from cluster import Cluster
from confluent_kafka import AcknowledgeType, ShareConsumer
from klamm_harness import DEADLINE_S, wait_for

from clients import create_topic, new_producer, send, values

ACCEPT, RELEASE, REJECT = AcknowledgeType.ACCEPT, AcknowledgeType.RELEASE, AcknowledgeType.REJECT
# By offset. The start offset becomes 1, and records that are done lie between the released ones.
OUTCOMES = {0: ACCEPT, 1: RELEASE, 2: ACCEPT, 3: REJECT, 4: RELEASE, 5: ACCEPT}


def work(cluster: Cluster, name: str, outcomes: dict[int, Any]) -> dict[int, int]:
    """Joins, acknowledges the records at these offsets, and leaves. Returns the delivery count of each offset that came."""
    counts: dict[int, int] = {}
    settings = {"group_id": f"workers-{name}", "share_acknowledgement_mode": "explicit", "fetch_wait_max_ms": 100}
    with closing(ShareConsumer(cluster.client(**settings))) as consumer:

        def has_all() -> bool:
            for message in consumer.poll(1):
                assert not message.error()
                counts[message.offset()] = message.delivery_count()
                consumer.acknowledge(message, outcomes.get(message.offset(), ACCEPT))
            assert not any(consumer.commit_sync(DEADLINE_S).values())
            return counts.keys() >= outcomes.keys()

        consumer.subscribe([f"jobs-{name}"])
        wait_for(f"the offsets {list(outcomes)} are delivered", has_all)
    return counts


def write(cluster: Cluster, name: str) -> None:
    create_topic(cluster, f"jobs-{name}")
    create_topic(cluster, f"dlq.jobs-{name}", config={"errors.deadletterqueue.group.enable": "true"})
    config = [f"errors.deadletterqueue.topic.name=dlq.jobs-{name}", "errors.deadletterqueue.copy.record.enable=true"]
    cluster.klamm("group", "config", "set", f"workers-{name}", "share.auto.offset.reset=earliest", *config)
    # One batch, so that one fetch acquires all records.
    producer = new_producer(cluster, linger_ms=1000)
    send(producer, f"jobs-{name}", [{"value": f"job {offset}"} for offset in OUTCOMES])
    assert work(cluster, name, OUTCOMES) == dict.fromkeys(OUTCOMES, 1)
    send(producer, f"jobs-{name}", [{"value": "job 6"}])
    wait_for("the rejected record is done", lambda: position(cluster, name) == [1, 3] and values(cluster, f"dlq.jobs-{name}"))


def position(cluster: Cluster, name: str) -> list[int]:
    """The start offset, and the number of records that are not done."""
    (row,) = json.loads(cluster.klamm("group", "lag", f"workers-{name}", "-o", "json"))
    return [row["committed"], row["lag"]]


def report(cluster: Cluster, name: str) -> dict[str, Any]:
    group = f"workers-{name}"
    return {f"share group {group}": position(cluster, name), f"group config {group}": cluster.group_config(group)}


def use(cluster: Cluster, name: str) -> None:
    """Only the released records and the unread one are delivered. A backup has no delivery counts."""
    released = 1 if cluster.backend.is_backup else 2
    assert work(cluster, name, {1: ACCEPT, 4: REJECT, 6: ACCEPT}) == {1: released, 4: released, 6: 1}
    wait_for("all records are done", lambda: position(cluster, name) == [7, 0])
    assert values(cluster, f"dlq.jobs-{name}") == [b"job 3", b"job 4"]
