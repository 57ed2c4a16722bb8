"""What a cluster reports of its stored state, as JSON. The same code asks the release and today's binary.

Nothing in a report changes with time, with a restart, or when an open transaction is aborted.
"""

import hashlib
import json
from typing import Any

import audit
import bundles
import caps
import consumer_groups
import iceberg_tables
import mirrors
import owners
import replication
import retry_backoff
import roles
import schemas
import share_groups
import sql_objects
import streams_groups
from cluster import AUDIT_TOPIC, Cluster
from confluent_kafka import KafkaError, KafkaException, TopicCollection
from confluent_kafka.admin import (
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    ConfigResource,
    ConfigSource,
    OffsetSpec,
    ResourcePatternType,
    ResourceType,
)
from klamm_harness import DEADLINE_S
from workload import ROUNDS, padding_groups

from clients import BEGIN_MS, Partition, group_offsets, offsets, read, results, retried, topics

Report = dict[str, Any]


def text(data: bytes | None) -> str | None:
    if data is None:
        return None
    return data.decode("latin-1") if len(data) <= 200 else f"sha256:{hashlib.sha256(data).hexdigest()}"


def record(message: Any) -> list[Any]:
    headers = [[name, text(value)] for name, value in message.headers() or []]
    return [message.offset(), message.leader_epoch(), *message.timestamp(), text(message.key()), text(message.value()), headers]


def of_topics(cluster: Cluster, names: list[str]) -> Report:
    described = results(cluster.admin.describe_topics(TopicCollection(names)))
    report: Report = {f"topic {each.name}": {"id": str(each.topic_id), "partitions": len(each.partitions)} for each in described}
    for resource, future in cluster.admin.describe_configs([ConfigResource(ResourceType.TOPIC, name) for name in names]).items():
        entries = future.result(DEADLINE_S).values()
        # The replication factor is listed only for a topic that sets it, but not as an override.
        own = {
            entry.name: entry.value
            for entry in entries
            if entry.source == ConfigSource.DYNAMIC_TOPIC_CONFIG.value or entry.name == "klamm.replication.factor"
        }
        report[f"configs {resource.name}"] = own
    return report


def of_partitions(cluster: Cluster, partitions: list[Partition]) -> Report:
    """The end of a partition with an open transaction moves with the abort, and so does what read_committed gets."""
    stable = [each for each in partitions if not each[0].startswith("pending-")]
    sections: dict[str, dict[Partition, Any]] = {
        "start": offsets(cluster, partitions, OffsetSpec.earliest()),
        "end": offsets(cluster, stable, OffsetSpec.latest()),
        "offset by time": offsets(cluster, stable, OffsetSpec.for_timestamp(BEGIN_MS + 2001)),
        "records": {each: list(map(record, found)) for each, found in read(cluster, partitions, "read_uncommitted").items()},
        "committed": {each: [message.offset() for message in found] for each, found in read(cluster, stable).items()},
    }
    return {f"{section} {topic}/{index}": value for section, found in sections.items() for (topic, index), value in found.items()}


def of_groups(cluster: Cluster) -> Report:
    listed = cluster.admin.list_consumer_groups().result(DEADLINE_S)
    names = [group.group_id for group in listed.valid]
    # A shard that is loading may be left out without an error. Each has a group of the padding.
    if listed.errors or not set(padding_groups(cluster)) <= set(names):
        raise KafkaException(KafkaError(KafkaError.COORDINATOR_LOAD_IN_PROGRESS, f"only {names} are listed: {listed.errors}"))
    partitions = [(name, index) for name, count in topics(cluster).items() for index in range(count)]
    report = {}
    for group in results(cluster.admin.describe_consumer_groups(names)):
        committed = group_offsets(cluster, group.group_id, partitions)
        positions = [[at.topic, at.partition, at.offset, at.leader_epoch, at.metadata] for at in committed]
        members = [
            [member.member_id, member.group_instance_id, sorted([at.topic, at.partition] for at in member.assignment.topic_partitions)]
            for member in group.members
        ]
        report[f"group {group.group_id}"] = {"offsets": sorted(positions), "members": members}
    return report


def listing(cluster: Cluster, command: str, columns: str) -> list[str]:
    """Later binaries may print more columns."""
    rows = json.loads(cluster.klamm(*command.split(), "-o", "json"))
    return sorted(" ".join(f"{column}={row[column]}" for column in columns.split()) for row in rows)


def of_security(cluster: Cluster) -> Report:
    users = cluster.admin.describe_user_scram_credentials().result(DEADLINE_S)
    everything = AclBindingFilter(ResourceType.ANY, None, ResourcePatternType.ANY, None, None, AclOperation.ANY, AclPermissionType.ANY)
    acls = [
        [acl.principal, acl.host, acl.permission_type.name, acl.operation.name, acl.restype.name, acl.resource_pattern_type.name, acl.name]
        for acl in cluster.admin.describe_acls(everything).result(DEADLINE_S)
    ]
    credentials = {name: user.scram_credential_infos for name, user in users.items()}
    return {
        "users": {name: sorted([each.mechanism.name, each.iterations] for each in own) for name, own in credentials.items()},
        "acls": sorted(acls),
        "quotas": listing(cluster, "quota list", "user client address produce fetch requests mutations connections"),
        "broker configs": listing(cluster, "config show", "key value"),
    }


def of_sql(cluster: Cluster) -> Report:
    names = ["customers", "best", "orders", "revenue"]
    return {f"sql {name}": sorted(json.dumps(row, default=str) for row in cluster.sql(f"SELECT * FROM {name}")) for name in names}


def of_level_2(cluster: Cluster) -> Report:
    found = schemas.report(cluster) | mirrors.report(cluster) | (sql_objects.report(cluster) if cluster.backend.has_sql else {})
    for name in ROUNDS:
        found |= consumer_groups.report(cluster, name) | share_groups.report(cluster, name)
        if cluster.backend.replicas == 5:
            found |= replication.report(cluster, name)
    return found


def of_level_3(cluster: Cluster) -> Report:
    found = roles.report(cluster)
    for name in ROUNDS:
        found |= streams_groups.report(cluster, name) | schemas.report_strict(cluster, name)
    found |= bundles.report_zones(cluster) if cluster.backend.zones else {}
    found |= audit.report(cluster) if cluster.backend.has_audit_topic else {}
    found |= iceberg_tables.report(cluster) if cluster.backend.has_iceberg else {}
    return found | (sql_objects.report_upserts(cluster) if cluster.backend.has_sql else {})


def of_level_4(cluster: Cluster) -> Report:
    found = caps.report(cluster) | (replication.report_placement(cluster) if cluster.backend.replicas == 5 else {})
    for name in ROUNDS:
        found |= retry_backoff.report(cluster, name) | owners.report(cluster, name)
    return found


def report(cluster: Cluster, level: int) -> Report:
    """Only what a release of this format level can store. The keys that need SQL begin with `sql`."""
    counts = topics(cluster)
    # A view's state is compacted at any time. Its results show whether it was read.
    partitions = [(name, index) for name, count in counts.items() if not name.startswith(("__", AUDIT_TOPIC)) for index in range(count)]
    found = {"cluster id": cluster.admin.describe_cluster().result(DEADLINE_S).cluster_id}
    found |= retried(of_topics, cluster, list(counts)) | of_partitions(cluster, partitions) | retried(of_groups, cluster)
    if level >= 1:
        found |= of_security(cluster) | (of_sql(cluster) if cluster.backend.has_sql else {})
    if level >= 2:
        found |= of_level_2(cluster)
    if level >= 3:
        found |= of_level_3(cluster)
    if level >= 4:
        found |= of_level_4(cluster)
    return found
