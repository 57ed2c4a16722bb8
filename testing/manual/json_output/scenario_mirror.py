"""The part of the scenario with a mirror, whose source is a `klamm dev`."""

import json
from dataclasses import replace

from kafka_clients import open_transaction
from klamm_harness import DEADLINE_S, wait_for
from printed import Printed
from processes import Klamm, dev, request

TOPIC, PROMOTED_TOPIC = "imports", "impressions"


def add_discrepancies(klamm: Klamm, printed: Printed, source: Klamm) -> None:
    """Two selected topics are not copied, because the target has their names. One of these discrepancies is accepted."""
    for cluster in (klamm, source):
        for topic in ("impacts", "imprints"):
            cluster.run("topic", "create", topic, "--partitions=1")
    for command in ("verify", "promote"):
        printed.add(f"mirror {command}", klamm.run("mirror", command, "--accept=topic:impacts", "-o", "json", status=1))
    printed.run(klamm, "mirror status")


def run(klamm: Klamm, printed: Printed) -> None:
    """The mirror catches up, and then gets a gap, a difference and an obstacle, so that no list is empty."""
    with dev(klamm, f"--topic={TOPIC}:1", f"--topic={PROMOTED_TOPIC}:1") as source:
        replace(klamm, address=source["bootstrap"]).run("produce", TOPIC, records=b"copied\n")
        settings = ["--topics=imp*", "--exclude-topics=important", "--skip=schemas,acls,quotas", "--throttle=1MiB"]
        printed.add("mirror start", klamm.run("mirror", "start", "--from", source["bootstrap"], *settings, "-o", "json"))
        printed.add("mirror status", klamm.run("mirror", "status", f"--wait={DEADLINE_S}s", "-o", "json"))
        add_discrepancies(klamm, printed, replace(klamm, address=source["bootstrap"]))
        # The record of an open transaction is not copied, so a forced promotion lists it as missing.
        with open_transaction(source["bootstrap"], "pending", PROMOTED_TOPIC):
            wait_for("the mirror sees the transaction", lambda: json.loads(klamm.run("mirror", "status", "-o", "json"))[0]["lag"])
            printed.add("mirror promote", klamm.run("mirror", "promote", "--topics", PROMOTED_TOPIC, "--force", "-o", "json"))
        request(source["control"], "POST /reset", {})
        printed.run(klamm, "mirror verify", status=1)
        printed.run(klamm, "mirror stop")
    printed.run(klamm, "mirror promote", status=1)
