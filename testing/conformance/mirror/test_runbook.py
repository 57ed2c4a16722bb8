"""docs/migrate/from-kafka.md is true: its commands run in order, and print what it shows.

Only numbers may differ, and `…` stands for any lines."""

import os
import pathlib
import re
import subprocess

from clusters import assert_equal, numbered, receive, send
from klamm_harness import ENVIRONMENT, KLAMM, eventually

PAGE = pathlib.Path(__file__).parents[3] / "docs/migrate/from-kafka.md"


def examples():
    """Each command, and the lines of its output."""
    for block in re.findall(r"^```console\n(.*?)^```$", PAGE.read_text(), re.MULTILINE | re.DOTALL):
        for example in re.split(r"^\$ ", block, flags=re.MULTILINE)[1:]:
            command, *output = example.splitlines()
            yield command, output


def plain(line):
    return re.sub(r"\d+(\.\d+)?", "#", " ".join(line.split())) + "\n"


def test_the_runbook(kafka, start, name, tmp_path):
    target, standby = start(), start()
    # Kafka is shared with other tests, so the page's topics and group get names of their own.
    orders, payments, billing = (f"{name}.{each}" for each in ["orders", "payments", "billing"])
    names = {"shop.": f"{name}.", "billing": billing, "kafka:9092": kafka.address, "klamm:9092": target.address}
    names |= {"standby:9092": standby.address, "AAAAAAAAQACAAAAAAAAAAQ": kafka.admin.list_topics(timeout=60).cluster_id}
    (tmp_path / "server.properties").write_text("node.id=1\nlisteners=PLAINTEXT://127.0.0.1:9092\nlog.retention.hours=72\n")
    (tmp_path / "klamm").symlink_to(pathlib.Path(KLAMM).resolve())
    environment = ENVIRONMENT | {"PATH": f"{tmp_path}:{os.environ['PATH']}", "KLAMM_BOOTSTRAP": target.address}
    commands = examples()

    def ours(text):
        return re.sub("|".join(map(re.escape, names)), lambda found: names[found[0]], text)

    def run_until(last):
        for command, output in commands:
            shell = ["bash", "-o", "pipefail", "-c", ours(command)]
            done = subprocess.run(shell, cwd=tmp_path, env=environment, text=True, capture_output=True, check=False)
            expected = "".join("(.*\n)*" if line == "…" else re.escape(plain(ours(line))) for line in output)
            # Other tests may have left a quota in Kafka.
            printed = "".join(map(plain, done.stdout.splitlines())).replace("# quota ", "# quotas ")
            assert done.returncode == 0 and re.fullmatch(expected, printed), f"$ {command}\n{done.stdout}{done.stderr}"
            if last in command:
                return
        raise AssertionError(f"the page has no further command with {last}")

    kafka.create(orders)
    kafka.create(payments, 3)
    kafka.produce(orders, numbered(1000))
    kafka.commit(billing, orders, 600)
    producer = kafka.transactional(name)
    for end in [producer.commit_transaction, producer.abort_transaction]:
        producer.begin_transaction()
        send(producer, payments, numbered(100), 1)
        end()

    run_until("mirror stop")
    for topic in [orders, payments]:
        assert_equal(kafka, target, topic)
    with target.consumer(billing) as member:
        member.subscribe([orders])
        messages = receive(member, 100)
        member.commit(messages[-1], asynchronous=False)
    assert messages[0].offset() == 600

    producer = target.transactional(name)
    for end in [producer.abort_transaction, producer.commit_transaction]:
        producer.begin_transaction()
        send(producer, orders, [{"key": b"\xff", "value": value, "headers": [("a", b"\xfe")]} for value in [b"new", None]])
        end()
    eventually(lambda: len(target.read(orders)), 1002)
    run_until("| klamm produce")
    assert [record._replace(offset=0) for record in kafka.read(orders)] == [record._replace(offset=0) for record in target.read(orders)]
    assert kafka.committed(billing) == {(orders, 0): (600, "")}

    run_until("mirror status")
    eventually(lambda: standby.committed(billing), {(orders, 0): (700, "")})
    assert_equal(target, standby, orders)
    target.kill()
    run_until("mirror stop")
    standby.produce(orders, [b"at the standby"])
    standby.commit(billing, orders, 800)

    target.start()
    run_until("mirror start")
    for topic in [orders, payments]:
        assert_equal(standby, target, topic)
    eventually(lambda: target.committed(billing), {(orders, 0): (800, "")})
    assert list(commands) == []
