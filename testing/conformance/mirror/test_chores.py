"""`klamm topic copy` and `klamm apply`, with Apache Kafka on either side."""

import subprocess

import pytest
from clusters import klamm, numbered, send
from confluent_kafka import KafkaException
from klamm_harness import ENVIRONMENT, KLAMM, eventually


def succeed(cluster, *arguments):
    done = klamm(cluster, *arguments)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.parametrize("sides", ["kafka target", "source kafka"])
def test_a_killed_copy_resumes_without_duplicates(request, name, sides):
    source, target = map(request.getfixturevalue, sides.split())
    source.create(name, 3, max_message_bytes=2_000_000)
    aborting = source.transactional(name)
    aborting.begin_transaction()
    send(aborting, name, [b"aborted"])
    aborting.abort_transaction()
    source.produce(name, [{"key": "gone", "value": None, "headers": [("a", b"\xff"), ("a", None)]}])
    for partition in range(3):
        source.produce(name, numbered(5000, "x" * 1000), partition)
    arguments = ["topic", "copy", name, name, "--to-bootstrap", target.address]

    def written():
        try:
            return sum(end for _, end in target.bounds(name))
        except KafkaException:  # Kafka lists a new topic before it leads its partitions.
            return 0

    for _ in range(2):
        before = written()
        with subprocess.Popen([KLAMM, *arguments, "-b", source.address], env=ENVIRONMENT) as copy:
            eventually(lambda before=before: copy.poll() is not None or written() > before + 500, True)
            copy.kill()
    succeed(source, *arguments)

    def contents(cluster):
        return [record._replace(offset=0) for record in cluster.read(name)]

    expected = contents(source)
    assert len(expected) == 15_001
    eventually(lambda: contents(target) == expected, True)
    assert target.topic_configs(name, "max.message.bytes") == ["2000000"]
    assert "no further records" in succeed(source, *arguments)


def test_kafka_follows_the_files(kafka, name, tmp_path):
    def apply(*specs, flags=()):
        head = "---\napiVersion: klamm.io/v1alpha1\nkind: Klamm{}\nmetadata: {{ name: {} }}\nspec: {}\n"
        (tmp_path / "all.yaml").write_text("".join(head.format(kind, name, spec) for kind, spec in specs))
        return succeed(kafka, "apply", tmp_path, "--set", name, *flags).splitlines()[-1]

    quota = ("Quota", {"clientId": name, "quotas": {"producerByteRate": 5000}})
    topic = ("Topic", {"partitions": 2, "config": {"segment.ms": 60000}, "deletionPolicy": "Delete"})
    assert [apply(topic, quota), apply(topic, quota)] == ["2 changes made", "0 changes made"]
    assert (kafka.partitions(name), kafka.topic_configs(name, "segment.ms")) == (2, ["60000"])
    assert "producerByteRate: 5000" in succeed(kafka, "export", "--prefix", name)

    assert apply(("Topic", {"partitions": 3, "deletionPolicy": "Delete"}), quota, flags=["--allow-key-remap"]) == "1 change made"
    assert (kafka.partitions(name), kafka.topic_configs(name, "segment.ms")) == (3, ["604800000"])
    assert apply(flags=["--prune", "--allow-empty", "--allow-data-loss"]) == "2 changes made"
    assert kafka.partitions(name) == 0


def test_a_copy_waits_for_an_open_transaction_and_resumes_behind_a_deleted_start(kafka, name):
    kafka.create(name)
    kafka.produce(name, numbered(3))
    producer = kafka.transactional(name)
    producer.begin_transaction()
    send(producer, name, [b"late"])
    arguments = ["topic", "copy", name, f"{name}-copy", "-o", 1]
    with subprocess.Popen([KLAMM, *map(str, arguments), "-b", kafka.address], env=ENVIRONMENT, stderr=subprocess.PIPE, text=True) as copy:
        assert any("a transaction is open" in line for line in copy.stderr)
        producer.commit_transaction()
        assert copy.wait() == 0
    kafka.delete_records(name, 2)
    eventually(lambda: succeed(kafka, *arguments) and kafka.values(f"{name}-copy"), [*numbered(3)[1:], b"late"])


def test_a_redrive_does_not_commit_an_aborted_record(source, name):
    source.create(name)
    source.create(f"{name}-dlq")
    producer = source.transactional(name)
    producer.begin_transaction()
    send(producer, name, [b"aborted"])
    producer.abort_transaction()
    origin = {"topic": name, "partition": "0", "offset": "0"}
    source.produce(f"{name}-dlq", [{"value": b"aborted", "headers": {f"__dlq.errors.{key}": value for key, value in origin.items()}}])
    assert "aborted or still open" in klamm(source, "topic", "redrive", f"{name}-dlq").stderr
    assert source.values(name) == []
