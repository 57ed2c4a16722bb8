"""Running and stopped mirrors, and promoted topics. Their source is a second broker, whose store is in the fixture. Format level 2."""

import json
from typing import Any

from cluster import Cluster
from confluent_kafka import KafkaError, Producer, TopicPartition
from klamm_harness import DEADLINE_S, PASSWORD, wait_for

from clients import commit, create_topic, group_offsets, new_producer, read, send, values, write_error

SETTINGS = ["state", "source", "source_cluster_id", "security_protocol", "include_topics", "exclude_topics", "skip", "throttle"]
WAIT = f"--wait={DEADLINE_S}s"


def acl(name: str) -> list[str]:
    return [f"remote-{name}", "read", f"topic:mirrored-{name}"]


def write_source(source: Cluster, name: str) -> None:
    """The mirrored topic has a committed transaction at offset 0, an aborted one at 2, and a plain record at 4."""
    source.klamm("user", "set", "analyst", "--password", PASSWORD)
    source.klamm("acl", "allow", *acl(name))
    for kind in ("mirrored", "promoted", "stopped"):
        create_topic(source, f"{kind}-{name}")
    producer = new_producer(source, transactional_id=f"remote-{name}")
    producer.init_transactions(DEADLINE_S)
    for outcome, end in [("committed", producer.commit_transaction), ("aborted", producer.abort_transaction)]:
        producer.begin_transaction()
        send(producer, f"mirrored-{name}", [{"value": outcome}])
        end(DEADLINE_S)
    producer = new_producer(source)
    for kind in ("mirrored", "promoted", "stopped"):
        send(producer, f"{kind}-{name}", [{"value": "plain"}])
    commit(source, f"remote-{name}", [TopicPartition(f"mirrored-{name}", 0, 1)])


def write(cluster: Cluster, name: str) -> None:
    source = cluster.source
    write_source(source, name)
    (source.folder / "password").write_text(PASSWORD)
    login = ["--from-user=analyst", "--from-mechanism=SCRAM-SHA-256", f"--from-password-file={source.folder / 'password'}"]
    start = ["mirror", "start", f"--from={source.sasl[0]}", *login, "--sync-interval=1s", "--skip=quotas,schemas"]
    cluster.klamm(*start, f"--name=running-{name}", f"--topics=*ed-{name}", "--exclude-topics=stopped-*", "--throttle=50MiB")
    cluster.klamm(*start, f"--name=stopped-{name}", f"--topics=stopped-{name}")
    for mirror in (f"running-{name}", f"stopped-{name}"):
        cluster.klamm("mirror", "status", f"--name={mirror}", WAIT)
    cluster.klamm("mirror", "stop", f"--name=stopped-{name}")
    cluster.klamm("mirror", "promote", f"--name=running-{name}", f"--topics=promoted-{name}", WAIT)
    send(new_producer(cluster), f"promoted-{name}", [{"value": "after the promotion"}])
    wait_for("the group's offset and the ACL are copied", lambda: committed(cluster, name) == [1] and has_acl(cluster, name))


def committed(cluster: Cluster, name: str) -> list[int]:
    return [at.offset for at in group_offsets(cluster, f"remote-{name}", [(f"mirrored-{name}", 0)])]


def has_acl(cluster: Cluster, name: str) -> bool:
    return f"remote-{name}" in cluster.klamm("acl", "list", "-o", "json")


def report(cluster: Cluster) -> dict[str, Any]:
    """A mirror's positions are the ends of its partitions, which are in the report of all partitions."""
    return {
        f"mirror {mirror['name']}": {key: mirror[key] for key in SETTINGS}
        | {"topics": sorted([topic["name"], topic["state"], topic["partitions"]] for topic in mirror["topics"])}
        for mirror in json.loads(cluster.klamm("mirror", "status", "-o", "json"))
    }


def source_address(expected: dict[str, Any]) -> str:
    """Where the stored mirrors call their source."""
    return str(expected["mirror running-tail"]["source"][0])


def use(cluster: Cluster, name: str) -> None:
    """The mirror goes on by itself with its stored address and password, and takes back the ACL that it added."""
    source, topic, producer = cluster.source, f"mirrored-{name}", Producer(cluster.client())
    send(new_producer(source), topic, [{"value": "new"}])
    commit(source, f"remote-{name}", [TopicPartition(topic, 0, 5)])
    source.klamm("acl", "remove", *acl(name))
    wait_for("the offset is copied, and the ACL is removed", lambda: committed(cluster, name) == [5] and not has_acl(cluster, name))
    wait_for("the record is copied", lambda: b"new" in values(cluster, topic))
    copied = [(message.offset(), message.value()) for message in read(cluster, [(topic, 0)])[topic, 0]]
    assert copied == [(0, b"committed"), (4, b"plain"), (5, b"new")]
    cluster.klamm("mirror", "verify", f"--name=running-{name}", f"--topics={topic}")
    for kind, error in [("mirrored", KafkaError.POLICY_VIOLATION), ("stopped", KafkaError.POLICY_VIOLATION), ("promoted", None)]:
        assert write_error(producer, f"{kind}-{name}", b"local") == error
