"""Mirrors and dead letters do not write the audit topic, and the password of a stopped mirror leaves the disks of a cluster."""

import contextlib

from clusters import klamm
from klamm_harness import Broker, eventually
from mirrors import Mirror

PASSWORD = "password-of-the-source"
ADMIN = "admin:admin-secret"
SECURED = ["listen=SASL_PLAINTEXT://{address}", f"sasl.first.user={ADMIN}"]


def test_a_standby_keeps_its_own_audit_topic(start, name):
    source, target = (start("audit.topic=_audit") for _ in range(2))
    source.create(name)
    eventually(lambda: source.partitions("_audit"), 1)
    mirror = Mirror(name, source, target)
    assert any("topic _audit is left out" in warning for warning in mirror.start("--topics", "*")["warnings"])
    mirror.catch_up()
    assert mirror.json("verify")["discrepancies"] == []


def test_a_mirror_does_not_write_the_audit_topic(start, name):
    source, target = start(), start(f"audit.topic={name}")
    for topic in [name, f"{name}.other"]:
        source.create(topic)
        source.produce(topic, [b"forged"])
    eventually(lambda: target.partitions(name), 1)
    mirror = Mirror(name, source, target)
    warnings = mirror.start()["warnings"]
    assert any(f"topic {name} is not mirrored" in warning for warning in warnings), warnings
    mirror.sync()
    assert mirror.status()["missing_topics"] == [name]
    mirror.start("--exclude-topics", name)
    mirror.catch_up()
    assert [topic["name"] for topic in mirror.status()["topics"]] == [f"{name}.other"]
    assert target.values(f"{name}.other") == [b"forged"]
    assert b"forged" not in target.values(name)


def test_dead_letters_do_not_reach_the_audit_topic(start):
    """The topic has opted in, and the group has named it, before it becomes the audit topic."""
    broker = start(*SECURED, login=ADMIN)
    broker.klamm("topic", "create", "dlq.audit", "-c", "errors.deadletterqueue.group.enable=true")
    broker.klamm("topic", "create", "jobs")
    broker.klamm("group", "config", "set", "early", "share.auto.offset.reset=earliest", "errors.deadletterqueue.topic.name=dlq.audit")
    broker.configs["audit.topic"] = "dlq.audit"
    broker.restart()
    refused = klamm(broker, "group", "config", "set", "late", "errors.deadletterqueue.topic.name=dlq.audit")
    assert refused.returncode != 0 and "need the right Write" in refused.stderr, refused.stderr
    broker.klamm("produce", "jobs", lines="forged\n")
    # The consumer rejects a record that it can't decode.
    klamm(broker, "consume", "jobs", "--share-group", "early", "-c", "1", "--decode")
    eventually(lambda: "is the audit topic" in broker.log())
    assert not any(record.headers for record in broker.read("dlq.audit"))


def holders(broker):
    """The files of a broker that have the password."""
    found = []
    for path in (broker.folder / "klamm-data").rglob("*"):
        with contextlib.suppress(FileNotFoundError, IsADirectoryError):
            found += [path.name] * (PASSWORD.encode() in path.read_bytes())
    return found


def test_the_password_leaves_the_raft_log_with_the_next_erasure(start, name, tmp_path):
    source = start("listen=SASL_PLAINTEXT://{address}", f"sasl.first.user=admin:{PASSWORD}", login=f"admin:{PASSWORD}")
    shared = ["cluster.secret=the-secret-of-three-brokers", "klamm.erase.interval.ms=2000"]
    brokers = list(start.cluster(3, *shared, kind=Broker).values())
    mirror = Mirror(name, source, brokers[0])
    (tmp_path / "password").write_text(PASSWORD)
    mirror.start("--from-user", "admin", "--from-password-file", tmp_path / "password")
    eventually(lambda: all(holders(broker) for broker in brokers))
    mirror.stop()
    eventually(lambda: [holders(broker) for broker in brokers], [[], [], []])
