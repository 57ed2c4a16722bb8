"""Crashes, frozen brokers and failing stores."""

import os
import random
import shutil
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest
from cluster import Backend
from klamm_harness import DEADLINE_S, S3, poll, run
from lake import running
from topic import Topic, record

from clients import BEGIN_MS


@pytest.fixture(scope="module")
def cluster():
    """Three brokers on their own disks. MinIO holds only the tables."""
    with running(Backend(S3, {"iceberg.store": "{}"}, replicas=3)) as lake:
        yield lake


@contextmanager
def frozen(process):
    process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        process.send_signal(signal.SIGCONT)


def test_stalled_store_delays_only_the_export(cluster):
    topic = Topic(cluster, "stalled").create()
    topic.commit([b"before"])
    with frozen(cluster.server.process):
        for lag in range(1, 4):
            topic.send([b"during"])
            time.sleep(0.3)  # lets a commit start
            topic.wait(lag=lag, rows=1)
        assert len(topic.messages()) == 4
    topic.check_files()
    topic.check()


def produce(topic, encode, stopped):
    """Writes about 200 records a second to two days, and returns their number."""
    rng, errors = random.Random(topic.name), []
    while not stopped.wait(0.05):
        for key in rng.choices(range(2000), k=10):
            value = rng.choice([encode({"count": rng.getrandbits(60)})] * 10 + [None, b"bad"])
            timestamp = BEGIN_MS + rng.randrange(2) * 86_400_000
            topic.producer.produce(topic.name, value, str(key), timestamp=timestamp, on_delivery=lambda error, _: errors.append(error))
        topic.producer.poll(0)
    assert topic.producer.flush(DEADLINE_S) == 0 and not any(errors)
    return len(errors)


def next_commit(topic, broker=1):
    """Waits for a commit, so that faults hit a working export, and returns the exporting broker."""
    now_ms = time.time() * 1000
    return poll("a commit", lambda: topic.status(broker), lambda status: (status.get("last_commit_ms") or 0) > now_ms)["broker"]


@pytest.mark.timeout(0)
def test_kills(cluster, request):
    topics, stopped = [Topic(cluster, f"killed_{mode}") for mode in ("append", "upsert")], threading.Event()
    encoders = [topic.avro(record(count="long")) for topic in topics]
    for topic, mode in zip(topics, ("append", "upsert"), strict=True):
        topic.create(mode, 3, snapshot_retention_ms=1000, purge_interval_ms=2000)
    with ThreadPoolExecutor() as pool, ExitStack() as stack:
        stack.callback(stopped.set)
        loads = [pool.submit(produce, topic, encode, stopped) for topic, encode in zip(topics, encoders, strict=True)]
        for kill in range(request.config.option.kills):
            topic = topics[kill % 2]
            if kill % 11 == 1:
                exporter = next_commit(topic)
                time.sleep(random.uniform(0, 0.3))
                with frozen(cluster.processes[exporter - 1]):
                    print(f"broker {exporter} is frozen until broker {next_commit(topic, exporter % 3 + 1)} commits")
            exporter = next_commit(topic)
            victim = exporter % 3 + 1 if kill % 7 == 6 else exporter
            time.sleep(random.uniform(0, 0.5))
            print(f"kill {kill + 1}: broker {victim}, while broker {exporter} exports {topic.name}")
            cluster.crash(victim)
    for topic, load in zip(topics, loads, strict=True):
        messages = topic.messages()
        assert len(messages) == load.result()
        topic.wait(state="running", lag=0, delete_files=0, gap_offsets=0)
        topic.check_files()
        print(f"{topic.name}: {len(messages)} records, {len(topic.check(messages, errors=None))} rows")


@contextmanager
def small_disk(folder, size):
    if subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size}", "tmpfs", folder], capture_output=True).returncode:
        with open(os.environ.get("KLAMM_NOT_RUN", os.devnull), "a") as not_run:
            print("the Iceberg export on a full disk: this user can't mount a tmpfs", file=not_run)
        pytest.skip("this user can't mount a tmpfs")
    try:
        yield
    finally:
        run("umount", "--lazy", folder)


def test_full_folder_fails_the_export_until_there_is_space(tmp_path):
    with small_disk(tmp_path, "256k"), running(Backend(settings={"iceberg.store": f"{tmp_path}/old/../my täbles"})) as lake:
        topic = Topic(lake, "full").create()
        topic.commit([b"before"])
        topic.send([os.urandom(400_000)])
        assert "space" in topic.wait(state="failing")["message"]
        topic.send([b"during"])
        topic.compare(topic.expected(topic.messages()[:1])[0])
        run("mount", "-o", "remount,size=32m", tmp_path)
        topic.check_files()
        topic.check()


def test_key_index_leaves_space_for_producers(tmp_path):
    disk = tmp_path / "disk"
    disk.mkdir()
    with small_disk(disk, "1g"), running(Backend(settings={"data": f"{disk}/data", "iceberg.store": f"{tmp_path}/tables"})) as lake:
        topic = Topic(lake, "keys").create("upsert")
        topic.commit({"key": str(key), "value": b"before"} for key in range(100))
        run("fallocate", "--length", str(shutil.disk_usage(disk).free - (330 << 20)), disk / "filler")
        topic.send([{"key": "1", "value": b"during"}])
        assert "no space for the key index" in topic.wait(state="failing")["message"]
        topic.send([{"key": "2"}])
        (disk / "filler").unlink()
        topic.check_files()
        assert len(topic.check()) == 99
