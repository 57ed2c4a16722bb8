"""The assignor's goals, and endpoints. No test says which task a member gets. Each heartbeat checks `Group.assert_exclusive`."""

import random
from collections import Counter

import pytest
from groups import decode_tasks, internal, subtopology, tasks, topology


def assert_complete(group, standbys):
    """Every task is active, in balance, and each stateful task has as many standbys as the processes allow."""
    assert set().union(*(each.active for each in group.members)) == tasks(4, 4)
    assert max(len(each.active) for each in group.members) == -(-8 // len(group.members))
    replicas = min(standbys, len({each.metadata["process_id"] for each in group.members}) - 1)
    assert Counter(task for each in group.members for task in each.standby) == Counter(dict.fromkeys(tasks(0, 4), replicas))


def test_only_necessary_tasks_move(group):
    group.make_stateful()
    for name in "abcd":
        before = {member: member.active for member in group.members}
        group.join(name)
        group.settle()
        assert all(member.active <= active for member, active in before.items())
        assert_complete(group, standbys=0)
    group.members[0].leave()
    before = {member: member.active for member in group.members}
    group.settle()
    assert all(member.active >= active for member, active in before.items())


def test_subtopologies_are_spread(group):
    group.make_stateful()
    first = group.join("a")
    group.settle()
    group.join("b")
    group.settle()
    assert Counter(name for name, _ in first.active) == {"0": 2, "1": 2}


@pytest.mark.parametrize("processes", ["pp", "ppq", "pqr"])
def test_standbys_follow_the_config(group, processes):
    group.make_stateful()
    for index, process in enumerate(processes):
        group.join(str(index), process_id=process)
    for standbys in [1, 2, 0]:
        group.configure(num_standby_replicas=standbys)
        group.settle()
        assert_complete(group, standbys)


@pytest.mark.parametrize("state_from", ["standby", "task offsets"])
def test_member_with_the_state_takes_over(target, bare_group, state_from):
    group = bare_group
    target.create(group.source, 1)
    group.topology = topology(subtopology(group.source, changelogs=[internal(group.changelog)]))
    group.configure(num_standby_replicas=int(state_from == "standby"))
    owner = group.join("a")
    group.settle()
    others = [group.join(name) for name in "bcdef"]
    group.settle()
    if state_from == "standby":
        (heir,) = (each for each in others if each.standby)
    else:
        heir = others[2].heartbeat(task_offsets=[{"subtopology_id": "0", "partition": 0, "offset": 9}])
    owner.leave()
    assert (heir.heartbeat().active, heir.standby) == (tasks(1), set())


def test_demoted_task_becomes_a_standby_in_one_step(group):
    group.topology = topology(subtopology(group.source, changelogs=[internal(group.source)]))
    group.configure(num_standby_replicas=1)
    first, second = group.join("a"), group.join("b")
    assert (len(first.heartbeat().active), first.standby) == (2, tasks(4) - first.active)
    assert (second.heartbeat().active, second.standby) == (set(), first.active)


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 10))])
def test_random_joins_and_leaves_converge(group, seed):
    rng = random.Random(seed)
    group.make_stateful()
    group.configure(num_standby_replicas=1)
    group.join("first")
    group.settle()
    for step in range(1, 121):
        choice = rng.random()
        if choice < 0.2 and len(group.members) < 6:
            group.join(str(step), process_id=rng.choice("pqr"))
        elif choice > 0.85 and len(group.members) > 1:
            rng.choice(group.members).leave()
        else:
            rng.choice(group.members).heartbeat()
        if step % 40 == 0:
            group.settle()
            assert_complete(group, standbys=1)


def test_every_member_learns_all_endpoints(target, group):
    group.make_stateful()
    target.create(small := f"{group.id}-small", 1)
    group.topology["subtopologies"][0]["source_topics"].append(small)
    group.configure(num_standby_replicas=1)
    by_port = {port: group.join(str(port), user_endpoint={"host": "127.0.0.1", "port": port}) for port in [1, 2]}
    group.join("without-endpoint")
    inputs = {"0": {group.source: 4, small: 1}, "1": {group.repartition: 4}}

    def partitions(owned):
        return {(topic, partition) for name, partition in owned for topic, count in inputs[name].items() if partition < count}

    def check():
        group.settle()
        expected = {port: [partitions(each.active), partitions(each.standby)] for port, each in by_port.items()}
        roles = ["active_partitions", "standby_partitions"]
        for member in group.members:
            known = {each["user_endpoint"]["port"]: [decode_tasks(each[role], "topic") for role in roles] for each in member.endpoints}
            assert known == expected
            assert member.send()["partitions_by_user_endpoint"] is None

    check()
    by_port[3] = by_port.pop(2).heartbeat(user_endpoint={"host": "127.0.0.1", "port": 3})
    check()
    by_port.pop(1).leave()
    check()
