"""Invalid requests, and invalid and oversized topologies. The socket's timeout bounds the time of every response."""

import pytest
from groups import Member, Status, encode_tasks, internal, subtopology, tasks, topology
from klamm_harness import eventually
from wire import Error, error_of, first_error

ONE_TASK = encode_tasks(tasks(1))
NO_COUNT = "Failed to compute number of partitions for all repartition topics"
LOOPS = f"{NO_COUNT}. There may be loops in the topology that cannot be resolved."


def ring(length):
    return [subtopology(internal(f"r{index}"), sinks=[f"r{(index + 1) % length}"]) for index in range(length)]


INVALID_REQUESTS = [
    ({"member_id": " "}, "MemberId can't be empty."),
    ({"group_id": ""}, "GroupId can't be empty."),
    ({"instance_id": ""}, "InstanceId can't be empty."),
    ({"rack_id": ""}, "RackId can't be empty."),
    ({"rebalance_timeout_ms": -1}, "RebalanceTimeoutMs must be provided in first request."),
    ({"active_tasks": None}, "ActiveTasks must be empty when (re-)joining."),
    ({"standby_tasks": ONE_TASK}, "StandbyTasks must be empty when (re-)joining."),
    ({"warmup_tasks": ONE_TASK}, "WarmupTasks must be empty when (re-)joining."),
    ({"topology": None}, "Topology must be non-null when (re-)joining."),
    ({"member_epoch": -2}, "InstanceId can't be null."),
    ({"member_epoch": -3}, "MemberEpoch is -3, but must be greater than or equal to -2."),
    ({"member_epoch": 1, "standby_tasks": None}, "If one task-type is non-null, all must be non-null."),
    ({"member_epoch": 1}, "Topology can only be provided when (re-)joining."),
    ({"topology": topology({"source_topic_regex": ["a.*"]})}, "Regular expressions for source topics are not supported yet."),
]
INVALID_TOPOLOGIES = {
    "internal topic": (
        [subtopology("__consumer_offsets")],
        "Use of Kafka internal topics __consumer_offsets in a Kafka Streams topology is prohibited.",
    ),
    "names": ([subtopology("a b", changelogs=[internal("c/d")])], "Topic names a b,c/d are not valid topic names."),
    "long name": ([subtopology("a" * 250)], f"Topic names {'a' * 250} are not valid topic names."),
    "changelog count": (
        [subtopology("a", changelogs=[internal("c", 3)])],
        "Changelog topic c must have an undefined partition count, but it is set to 3.",
    ),
    "no source": ([subtopology()], "No source topics found for subtopology 0"),
    "no writer": ([subtopology(internal("r"))], f"{NO_COUNT}, because a repartition source topic is never used as a sink topic."),
    "cycle": (ring(2), LOOPS),
    "wide cycle": (ring(500), LOOPS),
}
MALFORMED_TOPOLOGIES = {
    "negative epoch": topology(subtopology("a"), epoch=-1),
    "duplicate id": topology(subtopology("a"), subtopology("b") | {"subtopology_id": "0"}),
    "index too high": topology(subtopology("a") | {"copartition_groups": [{"source_topics": [1]}]}),
    "negative index": topology(subtopology("a") | {"copartition_groups": [{"repartition_source_topics": [-1]}]}),
    "negative count": topology(subtopology(internal("r", -5))),
}


@pytest.mark.parametrize(("changes", "message"), INVALID_REQUESTS)
def test_invalid_request(bare_group, changes, message):
    assert bare_group.try_join(**changes) == (Error.INVALID_REQUEST, message)


@pytest.mark.parametrize("case", INVALID_TOPOLOGIES)
def test_invalid_topology_creates_no_group(bare_group, case):
    subtopologies, message = INVALID_TOPOLOGIES[case]
    assert bare_group.try_join(topology=topology(*subtopologies)) == (Error.STREAMS_INVALID_TOPOLOGY, message)
    assert bare_group.listed() == []


@pytest.mark.parametrize("case", MALFORMED_TOPOLOGIES)
def test_malformed_topology_creates_no_group(bare_group, case):
    """Kafka has no checks for these, and reports an unexpected exception. A specific error is accepted too."""
    code, _ = bare_group.try_join(topology=MALFORMED_TOPOLOGIES[case])
    assert code in {Error.UNKNOWN_SERVER_ERROR, Error.INVALID_REQUEST, Error.STREAMS_INVALID_TOPOLOGY}
    assert bare_group.listed() == []


def test_huge_cycle_is_refused(bare_group):
    assert bare_group.try_join(topology=topology(*ring(20_000)))[0] == Error.STREAMS_INVALID_TOPOLOGY


def test_topology_of_megabytes_is_refused(bare_group):
    """Kafka's limit is the size of a record in its offsets topic."""
    code, _ = bare_group.try_join(topology=topology(subtopology(*(f"{index:0240}" for index in range(20_000)))))
    assert code in {Error.UNKNOWN_SERVER_ERROR, Error.STREAMS_INVALID_TOPOLOGY}
    assert bare_group.listed() == []


def test_huge_partition_count_creates_nothing(target, group):
    reader = subtopology(internal(group.repartition, 2**31 - 1))
    member = Member(group, "a", topology=topology(subtopology(group.source, sinks=[group.repartition]), reader))
    eventually(lambda: f"; Creation failed: {group.repartition} (" in member.heartbeat().statuses[Status.MISSING_INTERNAL_TOPICS])
    assert (group.state(), member.active, target.partitions(group.repartition)) == ("NotReady", set(), 0)


def test_owned_tasks_must_exist(group):
    member = group.join("a")
    for task, message in [
        (("9", 0), "Subtopology 9 does not exist in the topology."),
        (("0", 4), "Task 4 for subtopology 0 is invalid. Number of tasks for this subtopology: 4"),
        (("0", -1), "Task -1 for subtopology 0 is invalid. Number of tasks for this subtopology: 4"),
    ]:
        assert error_of(member.send(standby_tasks=encode_tasks({task}))) == (Error.INVALID_REQUEST, message)


def test_topology_is_fixed_until_the_group_is_deleted(group):
    refusal = (Error.INVALID_REQUEST, "Topology updates are not supported yet.")
    member = group.join("a")
    group.commit("a", member.epoch)
    assert group.try_join(topology=topology(subtopology("other"))) == refusal
    member.leave()
    group.topology["epoch"] = 1
    assert group.try_join() == refusal
    assert group.delete() == 0
    assert group.join("b").active == tasks(4)


def test_older_topology_gets_a_status(group):
    group.join("a", topology=group.topology | {"epoch": 3})
    stale = group.join("b", topology=topology(subtopology("other"), epoch=2))
    assert stale.statuses == {Status.STALE_TOPOLOGY: "The member's topology epoch 2 is behind the group's topology epoch 3."}


def test_unknown_group(bare_group):
    group, member = bare_group, Member(bare_group, "a", topology=None)
    assert error_of(member.send(member_epoch=1)) == (Error.GROUP_ID_NOT_FOUND, f"Streams group {group.id} not found.")
    assert first_error(member.send(member_epoch=-1)) == Error.GROUP_ID_NOT_FOUND
    assert error_of(group.describe()) == (Error.GROUP_ID_NOT_FOUND, f"Group {group.id} not found.")
    assert first_error(group.call("StreamsGroupDescribe", 0, group_ids=[""])) == Error.INVALID_GROUP_ID


def test_topology_descriptions_are_not_stored(bare_group):
    assert not bare_group.join("a").response["topology_description_required"]
    response = bare_group.call("StreamsGroupTopologyDescriptionUpdate", 0, group_id=bare_group.id, member_id="a")
    assert error_of(response) == (Error.UNSUPPORTED_VERSION, "The broker has no streams group topology description plugin configured.")
    described = bare_group.describe(include_topology_description=True)
    assert (described["topology_description"], described["topology_description_status"]) == (None, 1)


@pytest.mark.parametrize(
    "setting",
    ["num.standby.replicas=3", "session.timeout.ms=60001", "heartbeat.interval.ms=1", "assignment.interval.ms=15001", "assignor.name=x"],
)
def test_invalid_group_config(target, bare_group, setting):
    key, value = setting.split("=")
    assert target.configure_group(bare_group.id, {f"streams.{key}": value}) == Error.INVALID_CONFIG
