"""Runs the commands that print JSON against brokers with real data, so that their lists have rows."""

import json
from contextlib import ExitStack

import scenario_groups
import scenario_iceberg
import scenario_mirror
import scenario_schemas
from kafka_clients import group_member, open_transaction
from klamm_harness import S3, claim_address, wait_for
from printed import Printed
from processes import Klamm, broker, get

TOPIC, GROUP, IDLE_GROUP, TRANSACTION = "orders", "billing", "audit", "checkout"
# Records that fill journal files, for a checkpoint.
FILLER = (b"x" * 100_000 + b"\n") * 30

# The command, and the arguments of each run. All get `-o json`.
LISTINGS: list[tuple[str, list[str]]] = [
    ("topic list", []),
    ("topic describe", [TOPIC, "--defaults"]),
    ("group list", []),
    ("group describe", [GROUP]),
    ("group lag", [GROUP]),
    ("group reset", [IDLE_GROUP, "--topic", TOPIC, "--to", "earliest"]),
    ("txn list", []),
    ("txn list", ["--topic", TOPIC]),
    ("txn describe", [TRANSACTION]),
    ("user list", []),
    ("acl list", []),
    ("acl check", ["alice", "read", f"topic:{TOPIC}"]),
    ("role list", []),
    ("team list", []),
    ("quota list", []),
    ("client list", ["--topic", TOPIC]),
    ("cluster brokers", []),
    ("cluster shards", []),
    ("cluster disks", []),
    ("cluster upgrade", ["--dry-run"]),
    ("config print", []),
    ("config show", []),
    ("context list", []),
]
# What gives the listings their rows.
CHANGES: list[tuple[str, list[str]]] = [
    ("user set", ["alice", "--password", "wonderland"]),
    ("acl allow", ["alice", "read", f"topic:{TOPIC}"]),
    ("role add", ["analysts", "alice"]),
    ("team create", ["shop", "--member=alice", "--produce=1000", "--fetch=1000"]),
    ("team cap", ["shop", "--partitions=5", "--bytes=1GB", "--groups=5", "--schemas=5", "--producers=5", "--retention=1d"]),
    ("team cap", ["shop", "--classes=memory,disk,tiered,object"]),
    ("quota set", ["--user", "bob", "--client", "tool", "--produce=1000", "--fetch=1000", "--requests=2.5", "--mutations=2.5"]),
    ("quota set", ["--address", "192.0.2.1", "--connections=10"]),
    ("config set", ["num.partitions=2"]),
    ("config set", ["--client-metrics", "all", "metrics=*", "interval.ms=100"]),
]


def write_records(klamm: Klamm, printed: Printed) -> None:
    klamm.run("topic", "create", TOPIC, "--partitions=1")
    records = [
        {"key": "alice", "value": "2 kg of apples", "headers": [["shop", "basel"], ["coupon", None]]},
        {"key_base64": "/w==", "value_base64": "/w=="},
        {"key": None, "value": None},
    ]
    klamm.run("produce", TOPIC, "--json", records="".join(json.dumps(record) + "\n" for record in records).encode())
    for line in klamm.run("consume", TOPIC, "--exit-eof", "--json").splitlines():
        printed.add("consume --json", line)
    for group in (GROUP, IDLE_GROUP):
        klamm.run("consume", TOPIC, "--group", group, "--from-beginning", "--count=1")


def apply_topic(klamm: Klamm, printed: Printed) -> None:
    """More partitions are a change with a risk."""
    klamm.run("topic", "create", "stock", "--partitions=1")
    topic = {"apiVersion": "klamm.io/v1alpha1", "kind": "KlammTopic", "metadata": {"name": "stock"}, "spec": {"partitions": 2}}
    (klamm.folder / "stock.yaml").write_text(json.dumps(topic))
    printed.run(klamm, "diff", "stock.yaml", status=2)
    printed.run(klamm, "apply", "stock.yaml", "--allow-key-remap")


def wait_for_metric(http: str, name: str) -> None:
    wait_for(f"the metric {name} has a series", lambda: f"\n{name}" in get(http, "/metrics"))


def run_on_single_broker(klamm: Klamm, printed: Printed) -> None:
    with broker(klamm, "--data=single"):
        klamm.run("produce", TOPIC, records=b"kept\n")
        for command in ("backup create", "backup list", "backup verify"):
            printed.run(klamm, command, "backups")
        klamm.run("backup", "create", "backups")
        printed.run(klamm, "backup prune", "backups", "--keep-last", "1")
    printed.add("storage check", klamm.run("storage", "check", "--data=single", "-o", "json"))
    with broker(klamm, "--data=restored"):
        printed.run(klamm, "restore", "backups")


def check_damaged_records(klamm: Klamm, printed: Printed) -> None:
    """The first record is damaged in a sealed segment, so that `cluster check` has a finding."""
    flags = ["--data=damaged", "--set=klamm.journal.file.bytes=1MiB"]
    with broker(klamm, *flags) as http:
        klamm.run("produce", TOPIC, records=b"intact record\n" + FILLER)
        wait_for_metric(http, "klamm_checkpoint_age_seconds")
    for file in (each for each in (klamm.folder / "damaged").rglob("*") if each.is_file()):
        file.write_bytes(file.read_bytes().replace(b"intact record", b"broken record"))
    with broker(klamm, *flags):
        printed.run(klamm, "cluster check", status=1)


def run(klamm: Klamm) -> Printed:
    printed = Printed()
    settings = ["--data=data", "--set=group.initial.rebalance.delay.ms=0", "--set=klamm.journal.file.bytes=1MiB"]
    settings += ["--set=broker.rack=east", "--set=authorization=acls", "--set=super.users=User:ANONYMOUS"]
    with ExitStack() as running:
        # A cluster of one broker lists shards and disks, and an object store has a cost.
        settings += ["--bootstrap-expect=1", f"--set=peer.listen={claim_address(running)}", f"--store=tiered+{S3(running).url}"]
        http = running.enter_context(broker(klamm, *settings))
        write_records(klamm, printed)
        for command, arguments in CHANGES:
            klamm.run(*command.split(), *arguments)
        klamm.run("context", "set", "local", "--bootstrap", klamm.address, "--as", "alice:wonderland")  # KLAMM_BOOTSTRAP overrides it
        running.enter_context(group_member(klamm.address, GROUP, TOPIC))
        running.enter_context(open_transaction(klamm.address, TRANSACTION, TOPIC))
        for command, arguments in LISTINGS:
            printed.run(klamm, command, *arguments)
        printed.run(klamm, "cluster status", status=1)  # one broker is too few for the default of three replicas
        klamm.run("produce", "filler", "--partition=0", records=FILLER)
        (only_broker,) = json.loads(klamm.run("cluster", "brokers", "-o", "json"))
        printed.run(klamm, "cluster may-stop", str(only_broker["broker"]), "--allow-outage")
        apply_topic(klamm, printed)
        scenario_schemas.run(klamm, printed)
        scenario_groups.describe_consumer_and_share_groups(klamm, printed)
        scenario_groups.describe_streams_group(klamm, printed)
        scenario_iceberg.run(klamm, printed)
        wait_for_metric(http, "klamm_cost_monthly_dollars")
        printed.run(klamm, "storage cost", "--cluster")
        scenario_mirror.run(klamm, printed)
    run_on_single_broker(klamm, printed)
    check_damaged_records(klamm, printed)
    return printed
