"""Runs a klamm of any release with real data, and collects what it prints. It uses only the commands that this klamm has."""

import json
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field

import shapes
from confluent_kafka import Consumer, Producer
from processes import DEADLINE_S, Klamm, broker, free_port, get, minio, wait_until
from snapshot import Snapshot

TOPIC, GROUP, IDLE_GROUP, TRANSACTION = "orders", "billing", "audit", "checkout"
# Series that appear some time after their cause.
LATE_SERIES = {"klamm_checkpoint_age_seconds", "klamm_client_metric", "klamm_disk_free_bytes"}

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


@dataclass
class Printed:
    json: Snapshot = field(default_factory=Snapshot)
    metrics: str = ""
    openapi: str = ""

    def add(self, command: str, output: str) -> None:
        shapes.add_json(self.json, f"klamm {command}: $", json.loads(output))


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


@contextmanager
def group_member(klamm: Klamm) -> Iterator[None]:
    consumer = Consumer({"bootstrap.servers": klamm.address, "group.id": GROUP, "enable.auto.commit": False})
    try:
        consumer.subscribe([TOPIC])
        wait_until(lambda: (message := consumer.poll(0.05)) is not None and not message.error(), "a member to read")
        yield
    finally:
        consumer.close()


@contextmanager
def open_transaction(klamm: Klamm) -> Iterator[None]:
    producer = Producer({"bootstrap.servers": klamm.address, "transactional.id": TRANSACTION, "transaction.timeout.ms": 900_000})
    producer.init_transactions(DEADLINE_S)
    producer.begin_transaction()
    producer.produce(TOPIC, b"pending")
    wait_until(lambda: producer.flush(0.05) == 0, "a transaction's record")
    yield
    producer.abort_transaction(DEADLINE_S)


def scrape(klamm: Klamm, http: str) -> str:
    klamm.run("produce", "filler", "--partition=0", records=(b"x" * 100_000 + b"\n") * 30)  # fills journal files, for a checkpoint
    wait_until(lambda: shapes.metrics(get(http, "/metrics")).outputs.keys() >= LATE_SERIES, f"the metrics {LATE_SERIES}")
    return get(http, "/metrics")


def run(klamm: Klamm) -> Printed:
    printed = Printed()
    settings = ["--data=data", "--set=group.initial.rebalance.delay.ms=0", "--set=klamm.journal.file.bytes=1MiB"]
    if klamm.has("acl"):
        settings += ["--set=broker.rack=east", "--set=authorization=acls", "--set=super.users=User:ANONYMOUS"]
    with ExitStack() as running:
        if klamm.has("serve --bootstrap-expect"):  # a cluster of one: it lists shards, and has metrics of disks and of an object store
            store, port = running.enter_context(minio(klamm.folder)), running.enter_context(free_port())
            settings += ["--bootstrap-expect=1", f"--set=peer.listen=127.0.0.1:{port}", f"--store=tiered+{store}"]
        http = running.enter_context(broker(klamm, *settings))
        write_records(klamm, printed)
        for command, arguments in (each for each in CHANGES if klamm.has(each[0])):
            klamm.run(*command.split(), *arguments)
        if klamm.has("context set"):  # KLAMM_BOOTSTRAP goes before it
            klamm.run("context", "set", "local", "--bootstrap", klamm.address, "--as", "alice:wonderland")
        running.enter_context(group_member(klamm))
        if klamm.has("txn"):
            running.enter_context(open_transaction(klamm))
        for command, arguments in (each for each in LISTINGS if klamm.has(each[0])):
            flags = [argument for argument in arguments if argument.startswith("--")]
            printed.add(" ".join([command, *flags]), klamm.run(*command.split(), *arguments, "-o", "json"))
        if http:
            printed.metrics, printed.openapi = scrape(klamm, http), get(http, "/api/v1/openapi.json")
    if klamm.has("storage check"):
        with broker(klamm, "--data=single"):
            klamm.run("produce", TOPIC, records=b"kept\n")
        printed.add("storage check", klamm.run("storage", "check", "--data=single", "-o", "json"))
    return printed
