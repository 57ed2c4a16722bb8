"""`verify` and `promote` fail on each difference that is not accepted by name."""

from collections.abc import Callable

from clusters import Klamm, assert_equal, numbered, result
from klamm_harness import eventually
from mirrors import Mirror

Start = Callable[..., Klamm]


def accepting(*names: str) -> list[str]:
    return [f"--accept={name}" for name in names]


def refused(mirror: Mirror, *arguments: object) -> list[str]:
    return sorted(each["name"] for each in mirror.json("promote", *arguments, exits_with=1)["discrepancies"])


def test_a_topic_that_an_early_client_created_is_not_left_behind(start: Start, source: Klamm, name: str) -> None:
    target, taken = start(), f"{name}-taken"
    for topic in [name, taken]:
        source.create(topic)
        source.produce(topic, numbered(3))
    target.create(taken)
    mirror = Mirror(name, source, target)
    mirror.start()
    assert_equal(source, target, name)
    mirror.sync()
    assert mirror.json("status", "--wait", "100ms", exits_with=1)[0]["missing_topics"] == [taken]
    assert mirror.discrepancies() == [f"topic:{taken}"]
    assert mirror.promote("--topics", name)["promoted"] == [name]
    assert refused(mirror, "--topics", f"{name}*") == [f"topic:{taken}"]
    result(target.admin.delete_topics([taken]))
    mirror.catch_up()
    assert target.values(taken) == numbered(3)

    source.produce(name, [b"from a forgotten producer"])
    eventually(lambda: refused(mirror), [f"records:{name}"])
    assert [each["topic"] for each in mirror.json("verify", exits_with=1)["differences"]] == [name]


def test_a_full_disk_fails_each_gate(start: Start, source: Klamm, name: str) -> None:
    target = start(f"klamm.disk.min.free.bytes={1 << 50}")
    source.create(name)
    source.produce(name, numbered(3))
    mirror = Mirror(name, source, target)
    mirror.start()
    eventually(lambda: "the store is full" in (mirror.topic(name).get("error") or ""))
    assert "the store is full" in mirror.run("status", "--wait", "100ms").stderr
    assert mirror.discrepancies() == ["sync"]
    assert "the store is full" in mirror.obstacles()


def test_a_rewind_is_followed_after_a_restart(start: Start, source: Klamm, name: str) -> None:
    """One group is reset, one is deleted and starts again, and one was used here just before the restart."""
    target, groups = start(), [f"{name}-{each}" for each in ["reset", "deleted", "moved"]]
    source.create(name)
    source.produce(name, numbered(10))
    for group in groups:
        source.commit(group, name, 8)
    mirror = Mirror(name, source, target)
    mirror.start()

    def offsets() -> list[int | None]:
        return [target.committed(group).get((name, 0), (None,))[0] for group in groups]

    eventually(offsets, [8, 8, 8])
    source.klamm("group", "delete", groups[1])
    mirror.sync()
    target.commit(groups[2], name, 9)
    target.kill()
    for group in groups:
        source.commit(group, name, 1)
    target.start()
    eventually(offsets, [1, 1, 9])
    assert mirror.discrepancies() == [f"group:{groups[2]}"]


def test_deletions_and_local_additions_need_acceptance(start: Start, name: str) -> None:
    source, target = (start("authorization=acls", "super.users=User:ANONYMOUS") for _ in range(2))
    deleted, failed = f"{name}-deleted", f"{name}-failed"
    source.create(name, klamm_sql_format="json")
    for topic in [deleted, failed]:
        source.create(topic)
    source.produce(name, numbered(3))
    source.commit("retired", name, 2)
    source.klamm("quota", "set", "--user", "alice", "--fetch", "1000000")
    target.klamm("quota", "set", "--user", "alice", "--fetch", "2000000")
    source.call("POST", "/subjects/erased/versions", {"schema": '"string"'})
    mirror = Mirror(name, source, target)
    mirror.start()
    assert mirror.discrepancies() == ["quota:user=alice"]
    eventually(lambda: (target.committed("retired"), target.call("GET", "/subjects")), ({(name, 0): (2, "")}, ["erased"]))

    mirror.stop()
    for topic in [deleted, failed]:
        source.delete(topic)
    source.create(failed)
    source.configure(name, klamm_sql_format=None)
    source.klamm("group", "delete", "retired")
    for permanent in ["false", "true"]:
        source.call("DELETE", f"/subjects/erased?permanent={permanent}")
    target.commit("early", name, 3)
    target.klamm("acl", "allow", "bob", "read", f"topic:{name}")
    target.klamm("acl", "allow", "carol", "read", "topic:not-mirrored")
    target.klamm("quota", "set", "--client", "batch", "--fetch", "1000000")
    mirror.start()
    mirror.failure(failed)

    names = ["acl:User:bob", f"config:{name}:klamm.sql.format", "group:early", "group:retired", "quota:client=batch", "quota:user=alice"]
    names += ["schema:erased", f"topic:{deleted}", f"topic:{failed}"]
    eventually(mirror.discrepancies, names)
    assert mirror.discrepancies("--topics", failed) == ["quota:user=alice", f"topic:{failed}"]
    assert refused(mirror, *accepting(*names[1:])) == names[:1]
    assert "names no difference" in mirror.run("promote", *accepting("*")).stderr
    verification = mirror.json("verify", *accepting(*names, "group:typo"))
    assert verification["warnings"] == ["group:typo is accepted, but no difference has that name"]
    promotion = mirror.promote(*accepting(*names[:-2], "topic:*"))
    assert (promotion["promoted"], sorted(each["name"] for each in promotion["accepted"])) == ([name, deleted, failed], names)
