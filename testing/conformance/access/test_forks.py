"""A tombstone erases a value within `max.compaction.lag.ms`, also if a fork shares the record. The other topic keeps its own copy."""

import pytest
from confluent_kafka.admin import AdminClient
from klamm_harness import DEADLINE_S, eventually, wait_for
from secured import FREQUENT_COMPACTION, unique

COMPACTED = ["-c", "cleanup.policy=compact", "-c", "max.compaction.lag.ms=100"]
RECORDS = "ada:elm-street\nbob:oak-lane\n"


def values(broker, topic):
    """The values other than tombstones."""
    return sorted(broker.klamm("consume", topic, "-e", "-f", "%s\n").replace("NULL", "").split())


def erase(broker, topic, *flags):
    broker.klamm("produce", topic, "-K", ":", "-Z", *flags, lines="ada:\n")
    eventually(lambda: values(broker, topic), ["oak-lane"])


def forked(broker, source_flags, fork_flags=()):
    source, fork = unique("addresses"), unique("experiment")
    broker.klamm("topic", "create", source, *source_flags)
    broker.klamm("produce", source, "-K", ":", lines=RECORDS)
    broker.klamm("topic", "fork", source, fork, *fork_flags)
    return source, fork


@pytest.mark.parametrize("fork_flags", [[], ["-c", "cleanup.policy=delete"]], ids=["compacted-fork", "plain-fork"])
def test_source_erases(broker, fork_flags):
    source, fork = forked(broker, COMPACTED, fork_flags)
    erase(broker, source)
    assert values(broker, fork) == ["elm-street", "oak-lane"]
    assert "while a fork shares its records" not in broker.log()


@pytest.mark.parametrize("source_flags", [COMPACTED, []], ids=["compacted-source", "plain-source"])
def test_fork_erases(broker, source_flags):
    source, fork = forked(broker, source_flags, COMPACTED)
    erase(broker, fork)
    assert values(broker, source) == ["elm-street", "oak-lane"]


def test_source_that_is_compacted_later_erases(broker):
    source, fork = forked(broker, [])
    broker.klamm("topic", "fork", fork, grandchild := unique("experiment"))
    broker.klamm("topic", "alter", source, *COMPACTED)
    erase(broker, source)
    assert values(broker, fork) == values(broker, grandchild) == ["elm-street", "oak-lane"]


def test_leader_that_is_not_the_controller_erases(start):
    broker = start.cluster(3, FREQUENT_COMPACTION, "klamm.shards.per.broker=1")[1]
    broker.klamm("topic", "create", "addresses", "-p", "3", *COMPACTED)
    admin = AdminClient(broker.client())

    def led_elsewhere():
        controller = broker.call("GET", "/api/v1/cluster")["controller"]
        partitions = admin.list_topics("addresses", DEADLINE_S).topics["addresses"].partitions
        return [str(index) for index, each in partitions.items() if each.leader not in (controller, -1)]

    partition = wait_for("a partition has another leader than the controller", led_elsewhere)[0]
    broker.klamm("produce", "addresses", "-K", ":", "-p", partition, lines=RECORDS)
    broker.klamm("topic", "fork", "addresses", "experiment")
    erase(broker, "addresses", "-p", partition)
    assert values(broker, "experiment") == ["elm-street", "oak-lane"]
