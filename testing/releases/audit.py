"""The audit topic. It grows with each login, so a report covers only the events up to a marker event."""

import hashlib
from typing import Any

from cluster import AUDIT_TOPIC, Cluster
from confluent_kafka import KafkaError, Producer
from klamm_harness import wait_for

from clients import set_topic_config, topics, values, write_error


def events_until(cluster: Cluster, marker: str) -> list[bytes]:
    """Returns no events if the topic lacks the marker."""
    events = [value or b"" for value in values(cluster, AUDIT_TOPIC)]
    return next((events[: index + 1] for index, event in enumerate(events) if f"audited-{marker}".encode() in event), [])


def write_marker(cluster: Cluster, marker: str) -> None:
    cluster.klamm("acl", "allow", f"audited-{marker}", "read", f"topic:{AUDIT_TOPIC}")
    wait_for("the new ACL is in the audit topic", lambda: events_until(cluster, marker))


def write(cluster: Cluster, name: str) -> None:
    wait_for("the controller creates the audit topic", lambda: AUDIT_TOPIC in topics(cluster))
    set_topic_config(cluster, AUDIT_TOPIC, "retention.ms", "-1")
    write_marker(cluster, name)


def report(cluster: Cluster) -> dict[str, Any]:
    events = events_until(cluster, "tail")
    return {"audit events": {"count": len(events), "sha256": hashlib.sha256(b"\n".join(events)).hexdigest()}}


def use(cluster: Cluster) -> None:
    """The brokers append to the stored topic, and a super user can't."""
    write_marker(cluster, "new")
    assert write_error(Producer(cluster.client()), AUDIT_TOPIC, b"from a client") == KafkaError.TOPIC_AUTHORIZATION_FAILED
