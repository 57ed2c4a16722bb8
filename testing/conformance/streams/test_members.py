"""Epochs, fencing, timeouts, static members and shutdown requests."""

import pytest
from groups import ROLES, Member, Status, encode_tasks, tasks
from klamm_harness import eventually
from targets import MEMBERS_MAX
from wire import CLIENT_ID, Error, error_of, first_error

UNCHANGED = dict.fromkeys(ROLES)


def progress(group):
    described = group.describe()
    return described["group_state"], described["group_epoch"], described["assignment_epoch"]


@pytest.mark.parametrize("version", [0, 1])
def test_first_member(group, version):
    metadata = {"rack_id": "r", "user_endpoint": {"host": "127.0.0.1", "port": 50_000}, "client_tags": [{"key": "zone", "value": "z"}]}
    member = Member(group, "a", **metadata).heartbeat(version=version)
    assert (member.epoch, member.active, member.statuses) == (2, tasks(4), {})
    expected = {"member_id": "a", "heartbeat_interval_ms": 300, "task_offset_interval_ms": 60_000}
    expected |= {"acceptable_recovery_lag": 10_000} if version else {"acceptable_recovery_lag_legacy": 0}
    assert {key: member.response[key] for key in expected} == expected
    assert member.send(version, **UNCHANGED)["active_tasks"] is None

    assignment = {"active_tasks": encode_tasks(tasks(4)), "standby_tasks": [], "warmup_tasks": []}
    expected = metadata | {"member_id": "a", "member_epoch": 2, "instance_id": None, "process_id": "a", "topology_epoch": 0}
    expected |= {"client_id": CLIENT_ID, "client_host": "/127.0.0.1", "task_offsets": [], "task_end_offsets": [], "is_classic": False}
    assert group.describe(version)["members"] == [expected | {"assignment": assignment, "target_assignment": assignment}]
    assert group.describe()["assignor_name"] == "sticky"


def test_task_moves_only_after_its_revocation(group):
    first, second = group.join("a"), group.join("b")
    assert (second.epoch, second.active, progress(group)) == (3, set(), ("Reconciling", 3, 3))
    assert (first.heartbeat().epoch, len(first.active)) == (2, 2)
    for still_owned in [UNCHANGED, {"active_tasks": encode_tasks(tasks(4))}]:
        assert (first.heartbeat(**still_owned).epoch, second.heartbeat().active) == (2, set())
    assert (first.heartbeat().epoch, second.heartbeat().active) == (3, tasks(4) - first.active)
    assert progress(group) == ("Stable", 3, 3)

    second.leave()
    assert progress(group) == ("Assigning", 4, 3)
    assert (first.heartbeat().epoch, first.active, group.commit("a", 4)) == (4, tasks(4), 0)
    first.leave()
    assert progress(group) == ("Empty", 5, 5)


def test_fencing_and_rejoining(group):
    member = group.join("a")
    group.join("b")
    group.settle()
    assert error_of(member.send(member_id="x")) == (Error.UNKNOWN_MEMBER_ID, f"Member x is not a member of group {group.id}.")
    for epoch, owned in [(4, {}), (1, {}), (2, UNCHANGED), (2, {"active_tasks": encode_tasks(tasks(4))})]:
        assert first_error(member.send(member_epoch=epoch, **owned)) == Error.FENCED_MEMBER_EPOCH
    # The previous epoch is accepted, because the response with the new one may be lost.
    assert member.heartbeat(member_epoch=2).epoch == 3
    rejoined = Member(group, "a").heartbeat()
    assert (rejoined.epoch, rejoined.active) == (3, member.active)


def test_metadata_bumps_the_epoch_and_task_offsets_do_not(group):
    member = group.join("a")
    assert [member.heartbeat(rack_id=rack).epoch for rack in ["r", "r", None]] == [3, 3, 3]
    offsets = [{"subtopology_id": "0", "partition": 1, "offset": 7}]
    assert member.heartbeat(task_offsets=offsets).heartbeat(task_end_offsets=offsets).epoch == 3
    (described,) = group.describe()["members"]
    assert described["task_offsets"] == described["task_end_offsets"] == offsets
    assert first_error(member.send(task_offsets=offsets * 2)) == Error.INVALID_REQUEST


def test_initial_delay(group):
    group.configure(initial_rebalance_delay_ms=3000)
    member = group.join("a")
    assert member.statuses == {Status.ASSIGNMENT_DELAYED: "Assignment delayed due to the configured initial rebalance delay."}
    assert (member.epoch, member.active) == (1, set())
    eventually(lambda: (member.heartbeat().epoch, member.active, member.statuses), (2, tasks(4), {}))


def test_assignment_interval(group):
    group.configure(assignment_interval_ms=15_000)
    first, second = group.join("a"), group.join("b")
    assert second.statuses == {Status.ASSIGNMENT_DELAYED: "Assignment delayed due to the configured assignment interval."}
    assert (first.heartbeat().active, second.epoch, progress(group)) == (tasks(4), 2, ("Assigning", 3, 2))
    group.configure(assignment_interval_ms=100)
    group.settle()
    assert len(second.active) == 2


def test_silent_member_is_removed(group):
    assert group.commit() == 0
    group.configure(session_timeout_ms=2000)
    member = group.join("a")
    eventually(group.state, "Empty", seconds=30)
    assert first_error(member.send()) == Error.UNKNOWN_MEMBER_ID


def test_member_that_does_not_revoke_is_removed(group):
    stuck, other = Member(group, "a", rebalance_timeout_ms=300).heartbeat(), group.join("b")
    eventually(lambda: first_error(stuck.send()), Error.UNKNOWN_MEMBER_ID)
    assert other.heartbeat().active == tasks(4)


def test_static_member_returns_without_a_rebalance(group):
    static, other = group.join("a", instance_id="i"), group.join("b")
    group.settle()
    assert error_of(static.send(instance_id="j")) == (Error.UNKNOWN_MEMBER_ID, "Instance id j is unknown.")
    static.leave(-2)
    assert (other.heartbeat().epoch, len(other.active)) == (3, 2)
    assert {each["member_id"]: each["member_epoch"] for each in group.describe()["members"]} == {"a": -2, "b": 3}

    successor = group.join("c", instance_id="i", process_id="a")
    assert (successor.epoch, successor.active, progress(group)) == (3, static.active, ("Stable", 3, 3))
    # The refusals come last, because they make Kafka 4.4 lose the instance's cached assignment until the next epoch.
    assert group.try_join(instance_id="i")[0] == Error.UNRELEASED_INSTANCE_ID
    assert first_error(static.send(member_epoch=3)) == Error.FENCED_INSTANCE_ID
    successor.leave()
    assert other.heartbeat().active == tasks(4)


@pytest.mark.parametrize("request_in", [Member.heartbeat, Member.leave])
def test_shutdown_request_lasts_until_the_group_is_empty(group, request_in):
    first, second = group.join("a"), group.join("b")
    request_in(first, shutdown_application=True)
    detail = "Streams group member a encountered a fatal error and requested a shutdown for the entire application."
    assert second.heartbeat(shutdown_application=True).statuses == group.join("c").statuses == {Status.SHUTDOWN_APPLICATION: detail}
    for member in list(group.members):
        member.leave()
    assert group.join("d").statuses == {}


def test_missing_tags_are_reported_from_version_1(group):
    group.configure(rack_aware_assignment_tags="zone,row,cell")
    member = group.join("a", client_tags=[{"key": "row", "value": "1"}])
    detail = "Missing required client tags for rack-aware standby assignment: [zone, cell]."
    member.await_status(Status.MISSING_CLIENT_TAGS, f"{detail} Configure them via 'client.tag.<tagKey>' in your Streams config.")
    assert (member.heartbeat(version=0).statuses, member.active) == ({}, tasks(4))


@pytest.mark.own
def test_full_group_admits_only_its_members(group):
    for index in range(MEMBERS_MAX):
        group.join(str(index))
    assert (group.try_join()[0], group.try_join(member_id="0")[0]) == (Error.GROUP_MAX_SIZE_REACHED, 0)


@pytest.mark.own
@pytest.mark.kills
def test_pending_revocation_survives_a_kill_of_the_coordinator(target, group):
    group.make_stateful()
    group.configure(num_standby_replicas=1)
    first = group.join("a", instance_id="i", user_endpoint={"host": "127.0.0.1", "port": 1})
    group.settle()
    second = group.join("b")
    first.heartbeat()

    def described():
        found = group.describe()
        return found | {"members": {each["member_id"]: each for each in found["members"]}}

    before = described()
    with target.killed(target.coordinator(group.id)):
        assert second.heartbeat().active == set()
        assert described() == before
        group.settle()
        assert (len(first.active), second.active) == (4, tasks(4, 4) - first.active)
