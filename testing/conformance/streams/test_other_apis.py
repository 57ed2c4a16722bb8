"""Offsets of streams groups, migration, and the responses of the other group types' APIs."""

import pytest
from groups import tasks
from klamm_harness import eventually
from wire import Error, error_of, first_error


def transactional_commit(group):
    """Opens a transaction, and returns a function like `Group.commit`."""

    def call(api, **fields):
        response = group.target.call_coordinator(group.id, api, 3, {"transactional_id": group.id} | fields, key_type=1)
        assert not first_error(response)
        return response

    initialized = call("InitProducerId", transaction_timeout_ms=60_000)
    producer = {key: initialized[key] for key in ["producer_id", "producer_epoch"]}
    call("AddOffsetsToTxn", group_id=group.id, **producer)

    def commit(member_id="", epoch=-1, **position):
        fields = group.commit_fields(member_id, epoch, **position)
        return first_error(group.call("TxnOffsetCommit", 3, transactional_id=group.id, **producer, **fields))

    return commit


@pytest.mark.parametrize("in_transaction", [False, True])
def test_older_epoch_commits_only_tasks_held_since_then(group, in_transaction):
    commit, stale = (transactional_commit(group), Error.ILLEGAL_GENERATION) if in_transaction else (group.commit, Error.STALE_MEMBER_EPOCH)
    first, second = group.join("a"), group.join("b")
    group.settle()
    (_, kept), (_, moved) = min(first.active), min(second.active)
    assert [commit("a", epoch, partition=kept) for epoch in [1, 2, 3, 4]] == [stale, 0, 0, stale]
    assert [commit("a", epoch, partition=moved) for epoch in [2, 3]] == [stale, 0]
    second.leave()
    group.settle()
    assert [commit("a", epoch, partition=moved) for epoch in [2, 3, 4]] == [stale, stale, 0]
    assert commit("b", 3) == Error.UNKNOWN_MEMBER_ID
    assert commit() == (0 if in_transaction else Error.UNKNOWN_MEMBER_ID)


def test_commit_and_fetch(group):
    group.join("a")
    assert group.commit("a", 2, version=8) == Error.UNSUPPORTED_VERSION
    assert (group.commit("a", 2, offset=7), group.offsets()) == (0, {(group.source, 0): 7})
    for member_id, epoch, error in [("a", 2, 0), ("a", 1, Error.STALE_MEMBER_EPOCH), ("x", 2, Error.UNKNOWN_MEMBER_ID)]:
        request = {"group_id": group.id, "member_id": member_id, "member_epoch": epoch, "topics": None}
        assert first_error(group.call("OffsetFetch", 9, groups=[request])) == error


def test_members_protect_the_group_and_its_offsets(target, group):
    def delete_offset(topic):
        topics = [{"name": topic, "partitions": [{"partition_index": 0}]}]
        return first_error(group.call("OffsetDelete", 0, group_id=group.id, topics=topics))

    group.make_stateful()
    member = group.join("a")
    group.settle()
    topics = [group.source, group.repartition, group.changelog]
    assert [group.commit("a", member.epoch, topic=topic) for topic in topics] == [0, 0, 0]
    assert [delete_offset(topic) for topic in topics] == [Error.GROUP_SUBSCRIBED_TO_TOPIC, Error.GROUP_SUBSCRIBED_TO_TOPIC, 0]
    assert group.delete() == Error.NON_EMPTY_GROUP
    member.leave()
    assert (delete_offset(group.source), group.offsets()) == (0, {(group.repartition, 0): 1})
    assert (group.delete(), group.offsets(), group.listed()) == (0, {}, [])
    eventually(lambda: target.partitions(group.changelog), 4)


def join_classic(group):
    timeouts = {"session_timeout_ms": 60_000, "rebalance_timeout_ms": 60_000}
    protocols = [{"name": "stream", "metadata": bytes(10)}]
    return group.call("JoinGroup", 3, group_id=group.id, protocol_type="consumer", protocols=protocols, **timeouts)


def heartbeat_as(kind, group, epoch):
    fields = {"group_id": group.id, "member_id": "m", "member_epoch": epoch, "subscribed_topic_names": [group.source]}
    fields |= {"rebalance_timeout_ms": 60_000, "topic_partitions": []} if kind == "Consumer" else {}
    return first_error(group.call(f"{kind}GroupHeartbeat", 1, **fields))


def test_empty_group_migrates_both_ways_with_its_offsets(group):
    assert group.commit(offset=7) == 0
    for _ in range(2):
        member = group.join("a")
        assert (member.active, group.offsets()) == (tasks(4), {(group.source, 0): 7})
        assert first_error(join_classic(group)) == Error.INCONSISTENT_GROUP_PROTOCOL
        member.leave()

        classic = join_classic(group)
        assert first_error(classic) == 0
        identity = {"group_id": group.id, "member_id": classic["member_id"]}
        assert first_error(group.call("SyncGroup", 2, generation_id=classic["generation_id"], **identity)) == 0
        assert (group.listed(), group.offsets()) == ([("classic", "consumer", "Stable")], {(group.source, 0): 7})
        assert group.try_join() == error_of(group.describe()) == (Error.GROUP_ID_NOT_FOUND, f"Group {group.id} is not a streams group.")
        assert first_error(group.call("LeaveGroup", 2, **identity)) == 0
        # The conversion dropped the topology, so another one is accepted.
        group.topology["epoch"] += 1


@pytest.mark.parametrize("kind", ["Consumer", "Share"])
def test_other_types_do_not_become_streams_groups(group, kind):
    for epoch in [0, -1]:
        assert heartbeat_as(kind, group, epoch) == 0
        assert group.try_join() == (Error.GROUP_ID_NOT_FOUND, f"Group {group.id} is not a streams group.")


@pytest.mark.parametrize("state", ["Stable", "Empty"])
def test_other_apis_do_not_find_a_streams_group(group, state):
    member = group.join("a")
    assert group.commit("a", member.epoch) == 0
    if state == "Empty":
        member.leave()
    for kind in ["Consumer", "Share"]:
        assert heartbeat_as(kind, group, 0) == Error.GROUP_ID_NOT_FOUND
        assert first_error(group.call(f"{kind}GroupDescribe", 1, group_ids=[group.id])) == Error.GROUP_ID_NOT_FOUND
    for version, error in [(5, 0), (6, Error.GROUP_ID_NOT_FOUND)]:
        (described,) = group.call("DescribeGroups", version, groups=[group.id])["groups"]
        assert (described["error_code"], described["group_state"]) == (error, "Dead")
    for api in ["Heartbeat", "SyncGroup", "LeaveGroup"]:
        assert first_error(group.call(api, 2, group_id=group.id, member_id="a")) == Error.UNKNOWN_MEMBER_ID
    assert group.listed(types_filter=["Streams"], states_filter=[state]) == [("streams", "streams", state)]
    assert group.listed(types_filter=["classic", "consumer", "share"]) == []
