"""The part of the scenario with a consumer group (KIP-848), a share group and a streams group, each with settled members."""

import json

from klamm_harness import wait_for
from printed import Printed
from processes import Klamm
from streams_member import StreamsMember

TOPIC, CONSUMER_GROUP, SHARE_GROUP, STREAMS_GROUP = "jobs", "reports", "workers", "counts"


def describe_when_settled(klamm: Klamm, printed: Printed, group: str, kind: str) -> None:
    """Waits until the description has no empty list, and no unknown lag."""

    def is_settled() -> bool:
        output = klamm.run("group", "describe", group, "-o", "json")
        members, offsets = json.loads(output)["members"], json.loads(output)["offsets"]
        if not (members and offsets and all(each["partitions"] for each in members) and all(each["lag"] == 0 for each in offsets)):
            return False
        printed.add(f"group describe ({kind} group)", output)
        return True

    wait_for(f"a member of the group {group} catches up", is_settled)


def describe_consumer_and_share_groups(klamm: Klamm, printed: Printed) -> None:
    klamm.run("topic", "create", TOPIC, "--partitions=1")
    klamm.run("produce", TOPIC, "--json", records=b'{"key": "a.png", "value": "resize", "headers": [["width", "64"]]}\n')
    klamm.run("group", "config", "set", SHARE_GROUP, "share.auto.offset.reset=earliest")
    printed.run(klamm, "group config show", SHARE_GROUP)
    consumer = ["consume", TOPIC, "--group", CONSUMER_GROUP, "--group-protocol=consumer"]
    worker = ["consume", TOPIC, "--share-group", SHARE_GROUP]
    klamm.run(*consumer, "--from-beginning", "--count=1")
    printed.add("consume --share-group --json", klamm.run(*worker, "--json", "--count=1"))
    printed.add("group reset (share group)", klamm.run("group", "reset", SHARE_GROUP, "--topic", TOPIC, "--to", "earliest", "-o", "json"))
    with klamm.background("consumer", *consumer, "--instance-id=first"), klamm.background("worker", *worker):
        describe_when_settled(klamm, printed, CONSUMER_GROUP, "consumer")
        describe_when_settled(klamm, printed, SHARE_GROUP, "share")
        printed.run(klamm, "group list", "--type=share")


def describe_streams_group(klamm: Klamm, printed: Printed) -> None:
    """The group has two members, so that one has a standby task."""
    config = ["streams.num.standby.replicas=1", "streams.initial.rebalance.delay.ms=0", "streams.assignment.interval.ms=0"]
    klamm.run("group", "config", "set", STREAMS_GROUP, *config)
    klamm.run("consume", TOPIC, "--group", STREAMS_GROUP, "--from-beginning", "--count=1")
    streams_members = [StreamsMember([klamm.address], STREAMS_GROUP, TOPIC, name) for name in ("first", "second")]

    def is_settled() -> bool:
        for member in streams_members:
            member.heartbeat()
        output = klamm.run("group", "describe", STREAMS_GROUP, "-o", "json")
        if json.loads(output)["state"] != "Stable" or not any(each["standby"] for each in json.loads(output)["members"]):
            return False
        printed.add("group describe (streams group)", output)
        return True

    wait_for("the streams group has its tasks", is_settled)
