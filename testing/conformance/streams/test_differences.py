"""Cases in which Klamm deliberately differs from Kafka (ADR 0076)."""

import pytest
from groups import Status, decode_tasks, internal, subtopology, tasks, topology

pytestmark = pytest.mark.klamm


def test_threads_of_a_process_share_one_endpoint(group):
    endpoint = {"host": "127.0.0.1", "port": 1}
    threads = [group.join(name, process_id="p", user_endpoint=endpoint) for name in "ab"]
    group.settle()
    (listed,) = threads[0].endpoints
    assert decode_tasks(listed["active_partitions"], "topic") == {(group.source, partition) for partition in range(4)}

    observer = group.join("c")
    for thread in threads:
        thread.leave()
    assert observer.heartbeat().endpoints == []


def test_member_with_a_stale_topology_creates_no_topics(target, bare_group):
    group = bare_group
    current = group.join("a", topology=topology(subtopology(group.source, changelogs=[internal(group.changelog)]), epoch=1))
    target.create(group.source, 4)
    assert set(group.join("b").statuses) == {Status.STALE_TOPOLOGY, Status.MISSING_INTERNAL_TOPICS}
    target.create(f"{group.id}-later")
    assert target.partitions(group.changelog) == 0
    group.settle()
    assert current.active


def test_lost_assignment_is_sent_again(group):
    first, second = group.join("a"), group.join("b")
    assert first.send()["active_tasks"] is not None
    group.settle()
    assert first.active | second.active == tasks(4) and len(first.active) == 2


def test_offsets_of_unknown_tasks_are_not_stored(group):
    offsets = [{"subtopology_id": name, "partition": partition, "offset": 7} for name, partition in [("0", 3), ("0", 4), ("9", 0)]]
    group.join("a", task_offsets=offsets)
    assert group.describe()["members"][0]["task_offsets"] == offsets[:1]
