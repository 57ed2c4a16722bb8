"""The offsets and the configuration of a streams group follow the source, and its members count as those of other groups do."""

import json

import pytest
from clusters import klamm, numbered
from klamm_harness import eventually
from klamm_harness.streams_member import StreamsMember

STANDBYS = "streams.num.standby.replicas"


def group_command(cluster, *arguments):
    done = klamm(cluster, "group", *arguments)
    assert done.returncode == 0, done.stderr
    return done.stdout


def join(cluster, name):
    member = StreamsMember(cluster.address, name, name)
    eventually(member.heartbeat, 0)
    return member


def start_application(cluster, name):
    """Returns the member of a group that is at offset 2 of 5, and that has one standby replica."""
    cluster.create(name)
    cluster.produce(name, numbered(5))
    cluster.commit(name, name, 2)
    group_command(cluster, "config", "set", name, f"{STANDBYS}=1", "streams.initial.rebalance.delay.ms=0")
    return join(cluster, name)


def standbys(target, name):
    return target.call("GET", f"/api/v1/groups/{name}/configs")[STANDBYS]


@pytest.mark.parametrize("origin", ["kafka", "source"])
def test_a_streams_group_is_copied_and_its_members_are_an_obstacle(origin, request, target, mirror_of, name):
    source = request.getfixturevalue(origin)
    member = start_application(source, name)

    def lag_and_owner():
        assert member.heartbeat() == 0
        return [(row["lag"], row["member"]) for row in json.loads(group_command(source, "describe", name, "-o", "json"))["offsets"]]

    eventually(lag_and_owner, [(3, "only")])
    mirror = mirror_of(source)
    mirror.start()
    eventually(lambda: (target.committed(name), standbys(target, name)), ({(name, 0): (2, "")}, "1"))
    assert "members" in mirror.obstacles()
    group_command(source, "config", "unset", name, STANDBYS)
    eventually(lambda: standbys(target, name), "0")

    member.leave()
    assert sorted(mirror.promote()["promoted"]) == [name, f"{name}-changelog"]
    moved = join(target, name)
    group = target.call("GET", f"/api/v1/groups/{name}")
    assert (group["kind"], group["offsets"][0]["committed"]) == ("streams", 2)
    moved.leave()


def test_a_streams_group_that_moved_keeps_its_own_offsets_and_configuration(source, target, mirror_of, name):
    source.create(f"{name}-changelog")
    start_application(source, name).leave()
    mirror = mirror_of(source)
    mirror.start()
    eventually(lambda: (target.committed(name), standbys(target, name)), ({(name, 0): (2, "")}, "1"))
    moved = join(target, name)
    group_command(target, "config", "set", name, f"{STANDBYS}=2")
    source.commit(name, name, 4)
    mirror.catch_up()
    assert mirror.discrepancies() == [f"group:{name}", f"group:{name}:config"]
    assert (target.committed(name), standbys(target, name)) == ({(name, 0): (2, "")}, "2")
    moved.leave()
