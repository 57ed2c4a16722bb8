"""The offsets of groups follow the source, until a group has moved to the target."""

import json

import pytest
from clusters import klamm, numbered, receive, send
from klamm_harness import eventually


def test_offsets_follow_with_their_metadata_and_also_back(kafka, target, mirror, name):
    """Partition 1 is empty, because its records were deleted. The group's other topic is not copied."""
    kafka.create(name, 2)
    kafka.create(f"other-{name}")
    for partition in [0, 1]:
        kafka.produce(name, numbered(10), partition)
    kafka.delete_records(name, 10, 1)
    kafka.commit(name, name, 4, "fünf")
    kafka.commit(name, name, 10, partition=1)
    kafka.commit(name, f"other-{name}", 0)
    mirror.start()
    eventually(lambda: target.committed(name), {(name, 0): (4, "fünf"), (name, 1): (10, "")})
    assert target.bounds(name)[1] == (10, 10)
    for offset, metadata in [(9, "on"), (9, "only the metadata"), (2, "reset")]:
        kafka.commit(name, name, offset, metadata)
        eventually(lambda: target.committed(name)[name, 0], (offset, metadata))


def test_an_offset_is_never_beyond_the_copied_end(kafka, target, mirror, name):
    kafka.create(name)
    kafka.produce(name, numbered(3))
    producer = kafka.transactional(name)
    producer.begin_transaction()
    send(producer, name, numbered(3))
    kafka.commit(name, name, 6)  # as a consumer under read_uncommitted does
    mirror.start()
    eventually(lambda: target.bounds(name), [(0, 3)])
    mirror.sync()
    assert all(offset <= 3 for offset, _ in target.committed(name).values())
    producer.commit_transaction()
    eventually(lambda: target.committed(name), {(name, 0): (6, "")})


def test_a_group_that_moved_to_the_target_keeps_its_own_offsets(kafka, start, mirror_of, name):
    """While it has members, after they have left, after a restart, and in the promotion."""
    target = start()
    kafka.create(name)
    kafka.produce(name, numbered(10))
    kafka.commit(name, name, 2)
    mirror = mirror_of(kafka, target)
    mirror.start()
    eventually(lambda: target.committed(name), {(name, 0): (2, "")})
    with target.consumer(name) as member:
        member.subscribe([name])
        member.commit(receive(member, 5)[-1], asynchronous=False)
        kafka.commit(name, name, 9)
        mirror.sync()
        assert target.committed(name) == {(name, 0): (7, "")}
        kafka.commit(name, name, 3)
        mirror.sync()
    for then in [mirror.sync, target.restart, mirror.sync, lambda: mirror.promote("--accept", f"group:{name}")]:
        then()
        assert target.committed(name) == {(name, 0): (7, "")}, then


@pytest.mark.parametrize("origin", ["kafka", "source"])
def test_a_share_group_goes_on_at_its_start_offset(origin, request, target, mirror_of, name):
    source = request.getfixturevalue(origin)
    source.create(name)
    source.produce(name, numbered(5))
    reset = ["group", "reset", name, "--share", "--topic", name, "--to", "offset", 2, "--execute"]
    eventually(lambda: klamm(source, *reset).returncode, 0)  # Kafka first has to create the topic for their state.
    mirror = mirror_of(source)
    mirror.start()
    mirror.catch_up()
    mirror.sync()
    assert [each["committed"] for each in json.loads(target.klamm("group", "lag", name, "-o", "json"))] == [2]
    assert target.klamm("consume", name, "--share-group", name, "-e") == "record-2\nrecord-3\nrecord-4\n"


def test_groups_can_be_skipped(source, target, mirror_of, name):
    source.create(name)
    source.produce(name, numbered(3))
    source.commit(name, name, 2)
    mirror = mirror_of(source)
    assert mirror.start("--skip", "groups")["groups"] == 0
    mirror.catch_up()
    mirror.sync()
    assert target.committed(name) == {}


def test_an_offset_beyond_the_copy_follows_without_waiting_for_the_interval(source, target, mirror_of, name):
    source.create(name)
    source.produce(name, numbered(100))
    source.commit(name, name, 100)
    mirror_of(source).start("--throttle", "1KiB", interval="1h")
    eventually(lambda: target.committed(name), {(name, 0): (100, "")})
