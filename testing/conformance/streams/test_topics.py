"""Source topics, co-partitioning, and the creation of internal topics with the member's rights."""

import pytest
from confluent_kafka.admin import AclOperation, AclPermissionType, ResourceType
from groups import Status, internal, subtopology, tasks, topology
from klamm_harness import eventually
from targets import USER
from wire import Error, call, error_of, first_error


def test_missing_sources_are_summarized(bare_group):
    member = bare_group.join("a", topology=topology(subtopology(*(f"absent-{letter}" for letter in "edcba"))))
    detail = "Source topics absent-a, absent-b, absent-c and 2 additional topics are missing."
    assert (member.statuses, member.epoch, bare_group.state()) == ({Status.MISSING_SOURCE_TOPICS: detail}, 2, "NotReady")
    assert bare_group.listed(states_filter=["not_ready"]) == [("streams", "streams", "NotReady")]


def test_tasks_follow_the_source_topic(target, bare_group):
    member, source = bare_group.join("a"), bare_group.source
    target.create(source, 2)
    eventually(lambda: (member.heartbeat().active, member.epoch, member.statuses), (tasks(2), 3, {}))
    target.grow(source, 3)
    eventually(lambda: (member.heartbeat().active, member.epoch), (tasks(3), 4))
    target.delete(source)
    member.await_status(Status.MISSING_SOURCE_TOPICS, f"Source topics {source} are missing.")
    assert member.active == set()


def test_internal_topics_are_created_and_described(target, bare_group):
    group = bare_group
    group.make_stateful()
    member = group.join("a")
    assert (group.describe()["topology"], target.partitions(group.changelog)) == (group.topology, 0)
    target.create(group.source, 3)
    group.settle()
    assert (member.active, member.statuses) == (tasks(3, 3), {})
    eventually(lambda: [target.partitions(group.repartition), target.partitions(group.changelog)], [3, 3])
    assert target.topic_configs(group.changelog, "cleanup.policy") == ["compact"]
    counting = subtopology(internal(group.repartition, 3), changelogs=[internal(group.changelog, 3, cleanup_policy="compact")])
    assert group.describe()["topology"] == topology(subtopology(group.source, sinks=[group.repartition]), counting)


def test_partition_counts(target, group):
    small, widest, fixed, chained, joined = (f"{group.id}-{name}" for name in ["small", "widest", "fixed", "chained", "joined"])
    target.create(small, 2)
    group.topology = topology(
        subtopology(internal(chained)),
        subtopology(internal(fixed, 3), sinks=[chained]),
        subtopology(internal(widest), sinks=[fixed, joined]),
        subtopology(small, group.source, sinks=[widest]),
        subtopology(small, internal(joined), changelogs=[internal(group.changelog)], joined=True),
    )
    member = group.join("a")
    group.settle()
    assert member.active == tasks(3, 3, 4, 4, 2)
    eventually(lambda: [target.partitions(each) for each in [widest, fixed, chained, joined, group.changelog]], [4, 3, 3, 2, 2])


def test_cycle_with_a_source_is_resolved(group):
    member = group.join("a", topology=topology(subtopology(group.source, internal(group.repartition), sinks=[group.repartition])))
    assert member.statuses == {Status.MISSING_INTERNAL_TOPICS: f"Internal topics are missing: {group.repartition}"}
    group.settle()
    assert member.active == tasks(4)


def test_source_can_be_its_own_changelog(group):
    assert group.join("a", topology=topology(subtopology(group.source, changelogs=[internal(group.source)]))).active == tasks(4)


def test_joined_sources_need_equal_counts(target, group):
    target.create(other := f"{group.id}-other", 2)
    member = group.join("a", topology=topology(subtopology(other, group.source, joined=True)))
    detail = f"Following topics do not have the same number of partitions: [{{{group.source}=4, {other}=2}}]"
    member.await_status(Status.INCORRECTLY_PARTITIONED_TOPICS, detail)
    target.grow(other, 4)
    eventually(lambda: member.heartbeat().active, tasks(4))


def test_fixed_count_must_match_the_joined_source(group):
    member = group.join("a", topology=topology(subtopology(group.source, internal(name := group.repartition, 3), joined=True)))
    detail = f"Number of partitions [3] of repartition topic [{name}] doesn't match number of partitions [4] of the source topic."
    member.await_status(Status.INCORRECTLY_PARTITIONED_TOPICS, detail)


def test_changelog_does_not_grow_with_the_source(target, group):
    member = group.join("a", topology=topology(subtopology(group.source, changelogs=[internal(group.changelog)])))
    group.settle()
    target.grow(group.source, 5)
    detail = f"Existing topic {group.changelog} has different number of partitions: expected 5, found 4"
    member.await_status(Status.INCORRECTLY_PARTITIONED_TOPICS, detail)
    assert (member.active, target.partitions(group.changelog)) == (set(), 4)


@pytest.mark.parametrize("flaw", [{"cleanup_policy": "sometimes"}, {"replication_factor": -7}], ids=["config", "replicas"])
def test_failed_creation_is_reported(target, group, flaw):
    member = group.join("a", topology=topology(subtopology(group.source, changelogs=[internal(group.changelog, **flaw)])))
    start = f"Internal topics are missing: {group.changelog}; Creation failed: {group.changelog} ("
    eventually(lambda: member.heartbeat().statuses[Status.MISSING_INTERNAL_TOPICS][: len(start)], start)
    assert target.partitions(group.changelog) == 0


def allow(target, operation, kind, name):
    acl = {"resource_type": kind.value, "resource_name": name, "principal": f"User:{USER}", "host": "*"}
    acl |= {"operation": operation.value, "permission_type": AclPermissionType.ALLOW.value}
    assert not first_error(call(target.addresses[0], "CreateAcls", 2, creations=[acl]))


@pytest.mark.own
def test_member_needs_each_right(target, group):
    group.make_stateful()
    group.user = USER
    assert group.try_join()[0] == first_error(group.describe()) == Error.GROUP_AUTHORIZATION_FAILED
    assert first_error(group.call("StreamsGroupTopologyDescriptionUpdate", 0, group_id=group.id)) == Error.GROUP_AUTHORIZATION_FAILED

    allow(target, AclOperation.CREATE, ResourceType.TOPIC, group.repartition)
    allow(target, AclOperation.DESCRIBE, ResourceType.TOPIC, group.repartition)
    allow(target, AclOperation.DESCRIBE, ResourceType.TOPIC, group.source)
    allow(target, AclOperation.READ, ResourceType.GROUP, group.id)
    eventually(lambda: group.try_join()[0], Error.TOPIC_AUTHORIZATION_FAILED)

    allow(target, AclOperation.DESCRIBE, ResourceType.TOPIC, group.changelog)
    eventually(group.try_join, (0, None))
    member = group.join("new")
    assert member.statuses[Status.MISSING_INTERNAL_TOPICS].endswith(f"; Unauthorized to CREATE on topics {group.changelog}.")
    assert target.partitions(group.repartition) == target.partitions(group.changelog) == 0

    allow(target, AclOperation.CREATE, ResourceType.TOPIC, group.changelog)
    group.settle()
    assert member.active == tasks(4, 4)


@pytest.mark.own
def test_describe_hides_a_group_with_forbidden_topics(target, group):
    group.join("a")
    group.user = USER
    allow(target, AclOperation.DESCRIBE, ResourceType.GROUP, group.id)
    message = "The described group uses topics that the client is not authorized to describe."
    eventually(lambda: error_of(group.describe()), (Error.TOPIC_AUTHORIZATION_FAILED, message))
    assert (group.describe()["topology"], group.describe()["members"]) == (None, [])
    allow(target, AclOperation.DESCRIBE, ResourceType.TOPIC, group.source)
    eventually(lambda: group.describe(include_authorized_operations=True)["authorized_operations"], 1 << AclOperation.DESCRIBE.value)
    assert group.try_join()[0] == Error.GROUP_AUTHORIZATION_FAILED


@pytest.mark.klamm
def test_creation_follows_the_members_mutation_quota(target, group):
    def set_quota(**operation):
        entry = {"entity": [{"entity_type": "user", "entity_name": USER}], "ops": [{"key": "controller_mutation_rate"} | operation]}
        assert not first_error(call(target.addresses[0], "AlterClientQuotas", 1, entries=[entry]))
        target.await_coordinators()

    group.make_stateful()
    group.user = USER
    allow(target, AclOperation.READ, ResourceType.GROUP, group.id)
    for topic in [group.source, group.repartition, group.changelog]:
        allow(target, AclOperation.ALL, ResourceType.TOPIC, topic)
    set_quota(value=0.01)
    member = group.join("a")
    eventually(lambda: "quota" in member.heartbeat().statuses[Status.MISSING_INTERNAL_TOPICS])
    set_quota(value=0.0, remove=True)
    group.settle()
    assert member.active == tasks(4, 4)
