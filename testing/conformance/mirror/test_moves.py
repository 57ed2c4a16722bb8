"""Seeded topics, moved in each way and with kills. Either the command fails and leaves no record, or consumers see the same records."""

import os
import random
import re
import subprocess
import time

import pytest
from clusters import Klamm, klamm
from confluent_kafka.serialization import MessageField
from klamm_harness import ENVIRONMENT, KLAMM, Launcher, eventually
from moves import DAY_MS, PARTITIONERS, encoder, histories, line_schema, register, run, write

SEEDS = range(int(os.environ.get("KLAMM_SEEDS", "5")))
WAYS = ["copy", "copy_elsewhere", "pipe", "rest", "restore", "restore_elsewhere"]


@pytest.fixture(scope="module")
def clusters(tmp_path_factory):
    with Launcher(tmp_path_factory.mktemp("moves"), Klamm) as start:
        yield [start("log.retention.check.interval.ms=100") for _ in range(2)]


class Case:
    def __init__(self, rng, name, source):
        self.rng, self.name, self.source = rng, name, source
        self.partitioner, self.partitions = rng.choice(sorted(PARTITIONERS)), rng.choice([1, 3, 3, 4])
        self.has_schemas = (rng.random() < 0.3, rng.random() < 0.7)
        self.age_ms = rng.choice([0, 0, 30 * DAY_MS])
        source.create(name, self.partitions, retention_ms=-1 if self.age_ms else 7 * DAY_MS)

    def records(self, cluster, topic, numbers, has_values=True):
        def encode(schema, field, has_schema):
            return encoder(cluster, topic, schema, field) if has_schema else lambda fields: repr(fields).encode()

        key = encode(line_schema("id", name="Key"), MessageField.KEY, self.has_schemas[0])
        fields = [("cents", "quantity"), ("cents", "quantity", "tax")]
        versions = [encode(line_schema(*each), MessageField.VALUE, self.has_schemas[1] and has_values) for each in fields]
        for number in numbers:
            is_tombstone = not has_values or self.rng.random() < 0.1
            value = None if is_tombstone else versions[number >= 300]({"cents": number, "quantity": 2})
            timestamp = int(time.time() * 1000) - self.age_ms * has_values
            yield {"key": key({"id": number % 60}), "value": value, "timestamp": timestamp, "headers": [("pad", b"x" * 2000)]}

    def fill(self):
        """Returns a producer whose transaction is open in the middle of the topic, if the case has one."""
        write(self.source, self.name, self.records(self.source, self.name, range(300)), self.partitioner)
        producer = self.source.producer(transactional_id=self.name, partitioner=PARTITIONERS[self.partitioner])
        producer.init_transactions(30)
        producer.begin_transaction()
        for record in self.records(self.source, self.name, range(5)):
            producer.produce(self.name, **record)
        producer.flush(30)
        is_open = self.rng.random() < 0.5
        if not is_open:
            producer.abort_transaction(30)
        write(self.source, self.name, self.records(self.source, self.name, range(300, 600)), self.partitioner)
        return producer if is_open else None


def kill_once(rng, cluster, *arguments):
    with subprocess.Popen([KLAMM, "-b", cluster.address, *map(str, arguments)], env=ENVIRONMENT, stderr=subprocess.DEVNULL) as process:
        time.sleep(rng.uniform(0.05, 0.5))
        process.kill()


def copy_by_rest(source, name, to):
    while True:
        status, step = source.request("POST", f"/api/v1/topics/{name}/copy", {"to": to, "execute": True})
        if status != 200 or step["remaining"] == 0:
            return int(status != 200), str(step)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("way", WAYS)
def test_a_move_is_whole_or_refused(clusters, name, tmp_path, way, seed):
    rng, (source, other) = random.Random(f"{way} {seed}"), clusters
    case, target, to = Case(rng, name, source), other if way.endswith("elsewhere") else source, f"{name}-moved"
    is_restore = way.startswith("restore")
    if rng.random() < 0.7:
        register(other, f"{name}-stock-value", line_schema("quantity", "cents", name=f"Stock{seed}{way}"))
    open_transaction = case.fill()
    if not is_restore and (way == "pipe" or rng.random() < 0.7):
        target.create(to, rng.choice([1, 3, 7]), retention_ms=rng.choice([-1, 7 * DAY_MS]))

    arguments = {
        "copy": ["topic", "copy", name, to],
        "copy_elsewhere": ["topic", "copy", name, to, "--to-bootstrap", other.address],
    }.get(way, ["restore", tmp_path, "--topic", f"{name}={to}"])
    runner = target if is_restore else source
    if is_restore:
        source.klamm("backup", "create", str(tmp_path))
    if way not in ("pipe", "rest"):
        kill_once(rng, runner, *arguments)
    if open_transaction:
        open_transaction.abort_transaction(30)
        eventually(lambda: source.bounds(name, "read_committed") == source.bounds(name))
    if way == "pipe":
        status, errors = run(target, "produce", to, "--json", lines=klamm(source, "consume", name, "-e", "--json").stdout)
    elif way == "rest":
        status, errors = copy_by_rest(source, name, to)
    else:
        status, errors = run(runner, *arguments)

    if status != 0 and f"topic {to} exists" not in errors:
        assert re.search("partitioner|allow|without-schemas", errors), errors
        assert not target.partitions(to) or not target.read(to)
        return
    time.sleep(0.3)  # for the target's retention
    expected = histories(source, name, case.has_schemas)
    eventually(lambda: histories(target, to, case.has_schemas) == expected)
    # The application moves, and deletes every key.
    write(target, to, case.records(target, to, range(60), has_values=False), case.partitioner)
    assert histories(target, to, case.has_schemas).keys() == expected.keys()
