"""The part of the scenario with an Iceberg table that has rows and a gap."""

import json

from kafka_clients import delete_records, open_transaction
from klamm_harness import wait_for
from printed import Printed
from processes import Klamm

TOPIC = "lake"


def run(klamm: Klamm, printed: Printed) -> None:
    def row_counts() -> list[int]:
        return [table["rows"] for table in json.loads(klamm.run("iceberg", "status", "-o", "json")) if table["lag"] == 0]

    settings = ["mode=append", "commit.interval.ms=100", "retention.wait.ms=0"]
    klamm.run("topic", "create", TOPIC, "--partitions=1", *(f"-cklamm.iceberg.{setting}" for setting in settings))
    klamm.run("produce", TOPIC, records=b"first\n")
    wait_for("the table has its first row", lambda: row_counts() == [1])
    # The export can't pass an open transaction, and DeleteRecords can.
    with open_transaction(klamm.address, "blocking", TOPIC):
        klamm.run("produce", TOPIC, records=b"deleted\n")
        delete_records(klamm.address, TOPIC)
    klamm.run("produce", TOPIC, records=b"last\n")
    wait_for("the table has the row after the gap", lambda: row_counts() == [2])
    printed.run(klamm, "iceberg status")
    printed.run(klamm, "iceberg status", TOPIC, "--catalog-url", "http://localhost/iceberg")
    printed.run(klamm, "iceberg replay", TOPIC)
