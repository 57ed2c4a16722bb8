"""A share group with a retry backoff, and a released record that waits for its next delivery. Format level 4."""

import time
from typing import Any

import share_groups
from cluster import Cluster
from klamm_harness import wait_for
from share_groups import ACCEPT, RELEASE

from clients import create_topic, new_producer, read, send

KEY = "klamm.share.retry.backoff.ms"
# The key takes at most 24 days. In an older fixture the stored record is due.
BACKOFF_MS = 24 * 86_400_000
OUTCOMES = {0: ACCEPT, 1: RELEASE, 2: ACCEPT}


def write(cluster: Cluster, name: str) -> None:
    label = f"retried-{name}"
    create_topic(cluster, f"jobs-{label}")
    config = ["share.auto.offset.reset=earliest", f"{KEY}={BACKOFF_MS}", f"klamm.share.retry.backoff.max.ms={BACKOFF_MS}"]
    cluster.klamm("group", "config", "set", f"workers-{label}", *config)
    send(new_producer(cluster, linger_ms=1000), f"jobs-{label}", [{"value": f"job {offset}"} for offset in OUTCOMES])
    assert share_groups.work(cluster, label, OUTCOMES) == dict.fromkeys(OUTCOMES, 1)
    wait_for("only the released record is not done", lambda: share_groups.position(cluster, label) == [1, 1])


def patterns(name: str) -> dict[str, str]:
    """A span has its offsets 1..2, one delivery, and the state Waiting with the tag 4 (group/src/share/codec.rs)."""
    return {f"the waiting record of workers-retried-{name}": rf"workers-retried-{name}.{{1,300}}\0{{7}}\x01\0{{7}}\x02\0\0\0\x01\x04"}


def report(cluster: Cluster, name: str) -> dict[str, Any]:
    return share_groups.report(cluster, f"retried-{name}")


def use(cluster: Cluster, name: str) -> None:
    """A newly released record waits too. Both come once the backoff is off. A backup has no due times and no delivery counts."""
    label, topic = f"retried-{name}", f"jobs-retried-{name}"
    _, written_ms = read(cluster, [(topic, 0)])[topic, 0][1].timestamp()
    producer = new_producer(cluster)
    counts: dict[int, int] = {}
    for offset, outcome in [(3, RELEASE), (4, ACCEPT)]:
        send(producer, topic, [{"value": f"job {offset}"}])
        counts |= share_groups.work(cluster, label, {offset: outcome})
    assert counts[3] == 1
    if not cluster.backend.is_backup and time.time() * 1000 < written_ms + BACKOFF_MS:
        assert 1 not in counts
    cluster.klamm("group", "config", "set", f"workers-{label}", f"{KEY}=0")
    counts |= share_groups.work(cluster, label, dict.fromkeys([3] if 1 in counts else [1, 3], ACCEPT))
    assert counts == {1: 1 if cluster.backend.is_backup else 2, 3: 2, 4: 1}
    wait_for("all records are done", lambda: share_groups.position(cluster, label) == [5, 0])
