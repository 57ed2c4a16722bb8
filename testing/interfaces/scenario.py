"""Runs a klamm of any release with real data, and collects what it prints. It uses only the commands that this klamm has."""

import json
from contextlib import ExitStack

import scenario_groups
import scenario_iceberg
import scenario_mirror
import scenario_schemas
import shapes
from kafka_clients import group_member, open_transaction
from klamm_harness import S3, claim_address, wait_for
from printed import Printed
from processes import Klamm, broker, get

TOPIC, GROUP, IDLE_GROUP, TRANSACTION = "orders", "billing", "audit", "checkout"
# Series that appear some time after their cause.
LATE_SERIES = {"klamm_checkpoint_age_seconds", "klamm_client_metric", "klamm_disk_free_bytes"}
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
    ("quota list", []),
    ("cluster status", []),
    ("cluster brokers", []),
    ("cluster shards", []),
    ("cluster upgrade", ["--dry-run"]),
    ("config print", []),
    ("config show", []),
    ("context list", []),
    ("sql", ["-c", f"SELECT _partition, _offset, _timestamp, _key FROM {TOPIC} WHERE _offset = 0"]),
]
# What gives the listings their rows.
CHANGES: list[tuple[str, list[str]]] = [
    ("user set", ["alice", "--password", "wonderland"]),
    ("acl allow", ["alice", "read", f"topic:{TOPIC}"]),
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


def scrape(http: str, series: set[str]) -> str:
    """The first metrics that have these series."""
    exposition = ""

    def is_complete() -> bool:
        nonlocal exposition
        exposition = get(http, "/metrics")
        return shapes.metrics(exposition).outputs.keys() >= series

    wait_for(f"the metrics {series} exist", is_complete)
    return exposition


def view_metrics(klamm: Klamm) -> str:
    with broker(klamm, "--data=views", "--set=sql.priority=normal") as http:  # at idle priority, a busy machine starves the view
        klamm.run("produce", "clicks", records=b'{"user_id": 1}\n')
        query = "SELECT user_id, count(*) FROM clicks GROUP BY user_id WINDOW TUMBLING (INTERVAL 1 MINUTE)"
        klamm.run("sql", "--server", http, "-c", f"CREATE MATERIALIZED VIEW visits AS {query}")
        lines = scrape(http, {"klamm_view_late_records_total"}).splitlines(keepends=True)
        return "".join(line for line in lines if "klamm_view_" in line)


def run_on_single_broker(klamm: Klamm, printed: Printed) -> None:
    with broker(klamm, "--data=single"):
        klamm.run("produce", TOPIC, records=b"kept\n")
        if klamm.has("backup"):
            for command in ("backup create", "backup list", "backup verify"):
                printed.run(klamm, command, "backups")
        if klamm.has("backup prune"):
            klamm.run("backup", "create", "backups")
            printed.run(klamm, "backup prune", "backups", "--keep-last", "1")
    printed.add("storage check", klamm.run("storage", "check", "--data=single", "-o", "json"))
    if klamm.has("restore"):
        with broker(klamm, "--data=restored"):
            printed.run(klamm, "restore", "backups")


def check_damaged_records(klamm: Klamm, printed: Printed) -> None:
    """The first record is damaged in a sealed segment, so that `cluster check` has a finding."""
    flags = ["--data=damaged", "--set=klamm.journal.file.bytes=1MiB"]
    with broker(klamm, *flags) as http:
        klamm.run("produce", TOPIC, records=b"intact record\n" + FILLER)
        scrape(http, {"klamm_checkpoint_age_seconds"})
    for file in (each for each in (klamm.folder / "damaged").rglob("*") if each.is_file()):
        file.write_bytes(file.read_bytes().replace(b"intact record", b"broken record"))
    with broker(klamm, *flags):
        printed.run(klamm, "cluster check", status=1)


def run(klamm: Klamm) -> Printed:
    printed = Printed()
    settings = ["--data=data", "--set=group.initial.rebalance.delay.ms=0", "--set=klamm.journal.file.bytes=1MiB"]
    if klamm.has("acl"):
        settings += ["--set=broker.rack=east", "--set=authorization=acls", "--set=super.users=User:ANONYMOUS"]
    with ExitStack() as running:
        if klamm.has("serve --bootstrap-expect"):  # a cluster of one: it lists shards, and has metrics of disks and of an object store
            settings += ["--bootstrap-expect=1", f"--set=peer.listen={claim_address(running)}", f"--store=tiered+{S3(running).url}"]
        http = running.enter_context(broker(klamm, *settings))
        write_records(klamm, printed)
        for command, arguments in (each for each in CHANGES if klamm.has(each[0])):
            klamm.run(*command.split(), *arguments)
        if klamm.has("context set"):  # KLAMM_BOOTSTRAP goes before it
            klamm.run("context", "set", "local", "--bootstrap", klamm.address, "--as", "alice:wonderland")
        running.enter_context(group_member(klamm.address, GROUP, TOPIC))
        if klamm.has("txn"):
            running.enter_context(open_transaction(klamm.address, TRANSACTION, TOPIC))
        for command, arguments in (each for each in LISTINGS if klamm.has(each[0])):
            printed.run(klamm, command, *arguments)
        # The parts of later releases come after the listings, whose rows must stay those that the earlier releases saw.
        series = set(LATE_SERIES)
        if http:
            klamm.run("produce", "filler", "--partition=0", records=FILLER)
        if klamm.has("schema"):
            scenario_schemas.run(klamm, printed)
        if klamm.has("consume --share-group"):
            running.enter_context(scenario_groups.members(klamm, printed))
            series |= scenario_groups.SERIES
        if klamm.has("role"):  # streams groups came in the same release
            scenario_groups.describe_streams_group(klamm, printed)
            klamm.run("role", "add", "analysts", "alice")
            printed.run(klamm, "role list")
            printed.run(klamm, "acl check", "alice", "read", f"topic:{TOPIC}")
        if klamm.has("iceberg"):
            scenario_iceberg.run(klamm, printed)
            series |= scenario_iceberg.SERIES
        if klamm.has("storage cost --cluster"):
            scrape(http, {"klamm_cost_monthly_dollars"})
            printed.run(klamm, "storage cost", "--cluster")
        if klamm.has("mirror"):
            running.enter_context(scenario_mirror.running(klamm, printed))
            series |= scenario_mirror.SERIES
        if http:
            printed.metrics, printed.openapi = scrape(http, series), get(http, "/api/v1/openapi.json")
    if klamm.has("storage check"):
        run_on_single_broker(klamm, printed)
    if klamm.has("cluster check"):
        check_damaged_records(klamm, printed)
    if klamm.has("sql") and klamm.has("schema"):  # the metrics of views came in the same release as the registry
        printed.metrics += view_metrics(klamm)
    return printed
