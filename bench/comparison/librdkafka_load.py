"""The load by librdkafka (confluent-kafka), and the administration of topics. loads.py describes the protocol."""

import json
import sys
import threading
import time
import zlib
from collections import Counter
from collections.abc import Callable
from functools import partial
from itertools import pairwise
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic, OffsetSpec, ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion

Job = dict[str, str]
Reply = dict[str, float]
TIMEOUT_S = 60
SILENCE_S = 30
# Unpaced producing looks at the clock and at delivery reports once in so many records.
POLL_RECORDS = 64
WATCH_INTERVAL_S = 0.02


def config(job: Job) -> dict[str, str]:
    return {key.removeprefix("config."): value for key, value in job.items() if key.startswith("config.")}


def produce(job: Job) -> Reply:
    """Sends `records`, or for `seconds`. With a `rate` it sends all records, however late, and times each from its planned time.

    One more record goes to each partition before the clock starts: librdkafka takes half a second to ask for a producer id."""
    size, data = int(job["record_bytes"]), Path(job["values"]).read_bytes()
    values = [data[at : at + size] for at in range(0, len(data), size)]
    topic, records, rate, spread = job["topic"], int(job["records"]), int(job["rate"]), int(job["round_robin"])
    errors: list[object] = []
    latencies_s: list[float] = []
    acknowledged_at: dict[int, list[float]] = {}

    def delivered(planned: float | None, error: object, message: Message) -> None:
        if error is not None:
            errors.append(error)
        elif planned is not None:
            now = time.monotonic()
            latencies_s.append(now - planned)
            acknowledged_at.setdefault(message.partition(), []).append(now)

    # Unpaced, a call into Python for each acknowledged record would take CPU time from the brokers.
    reports = {"on_delivery": partial(delivered, None), "delivery.report.only.error": not rate}
    producer = Producer({"bootstrap.servers": job["bootstrap"], **reports, **config(job)})
    untimed = int(job["partitions"])
    for partition in range(untimed):
        producer.produce(topic, values[0], None, partition)
    if producer.flush(TIMEOUT_S):
        raise RuntimeError(f"the first records were not acknowledged within {TIMEOUT_S} s")
    finished = threading.Event()

    def poll() -> None:
        while not finished.is_set():
            producer.poll(0.1)

    poller = threading.Thread(target=poll)
    if rate:
        poller.start()
    sent, began, began_cpu_s = 0, time.monotonic(), time.process_time()
    deadline = began + float(job["seconds"]) + (TIMEOUT_S if rate else 0)
    try:
        while sent < records and not errors:
            value, partition = values[sent % len(values)], sent % spread if spread else -1
            try:
                if rate:
                    planned = began + sent / rate
                    if (wait_s := planned - time.monotonic()) > 0:
                        time.sleep(wait_s)
                    producer.produce(topic, value, partition=partition, on_delivery=partial(delivered, planned))
                else:
                    producer.produce(topic, value, None, partition)
                sent += 1
                if sent % POLL_RECORDS:
                    continue
                producer.poll(0)
            except BufferError:
                producer.poll(0.005)
            if time.monotonic() > deadline:
                break
        unacknowledged = producer.flush(TIMEOUT_S)
        seconds, cpu_s = time.monotonic() - began, time.process_time() - began_cpu_s
    finally:
        finished.set()
        if rate:
            poller.join()  # it may still be in the last callbacks
    if errors or unacknowledged or (rate and sent < records):
        raise RuntimeError(f"of {sent} records sent, {unacknowledged} timed out and {len(errors)} failed: {errors[:1]}")
    checksums = [zlib.crc32(value) for value in values]
    checksum = sum(checksums) * (sent // len(values)) + sum(checksums[: sent % len(values)]) + checksums[0] * untimed
    totals = {"records": untimed + sent, "bytes": (untimed + sent) * size, "checksum": checksum % 2**32}
    pause_s = max((later - earlier for times in acknowledged_at.values() for earlier, later in pairwise([began, *times])), default=0)
    return {**totals, "timed_bytes": sent * size, "seconds": seconds, "cpu_s": cpu_s, "pause_ms": pause_s * 1000, **quantiles(latencies_s)}


def quantiles(latencies_s: list[float]) -> Reply:
    ordered = sorted(latencies_s)
    shares = {"p50_ms": 0.5, "p99_ms": 0.99, "p999_ms": 0.999, "max_ms": 1.0} if ordered else {}
    return {name: ordered[min(int(len(ordered) * share), len(ordered) - 1)] * 1000 for name, share in shares.items()}


def read(job: Job) -> Reply:
    """Reads `records` from the start of all partitions, or of `partition`. With `verify` it adds up their CRCs."""
    # The binding demands a group; assigned partitions and no commits leave it unused.
    consumer = Consumer({"bootstrap.servers": job["bootstrap"], "group.id": "bench", "enable.auto.commit": False, **config(job)})
    wanted, verify = int(job["records"]), job["verify"] == "1"
    partitions = [int(job["partition"])] if "partition" in job else range(int(job["partitions"]))
    records = size = checksum = 0
    try:
        consumer.list_topics(job["topic"], timeout=TIMEOUT_S)
        began = progressed = time.monotonic()
        consumer.assign([TopicPartition(job["topic"], partition, 0) for partition in partitions])
        while records < wanted:
            messages = consumer.consume(min(1000, wanted - records), 0.1)
            for message in messages:
                if message.error():
                    raise KafkaException(message.error())
                size += len(message)
                if verify:
                    checksum += zlib.crc32(message.value())
            records += len(messages)
            if messages:
                progressed = time.monotonic()
            elif time.monotonic() - progressed > SILENCE_S:
                raise RuntimeError(f"read {records} of {wanted} acknowledged records, then nothing for {SILENCE_S} s")
        return {"records": records, "bytes": size, "checksum": checksum % 2**32, "seconds": time.monotonic() - began}
    finally:
        consumer.close()


def retried[T](attempt: Callable[[], T], pause_s: float = 0.1) -> T:
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            return attempt()
        except (KafkaException, LookupError):
            if time.monotonic() > deadline:
                raise
            time.sleep(pause_s)


def admin_client(job: Job) -> AdminClient:
    return AdminClient({"bootstrap.servers": job["bootstrap"], "reconnect.backoff.max.ms": 200, "allow.auto.create.topics": False})


def describe(job: Job) -> Reply:
    """Waits until all replicas are in sync and all leaders respond. Returns the sum and range of the end offsets, and a leader."""
    admin, topic, count = admin_client(job), job["topic"], int(job["partitions"])

    def attempt() -> Reply:
        partitions = admin.list_topics(topic, timeout=5).topics[topic].partitions
        ready = sum(each.leader >= 0 and len(each.isrs) >= int(job["replicas"]) for each in partitions.values())
        if ready < count:
            raise LookupError(f"only {ready} of {count} partitions have a leader and {job['replicas']} replicas in sync")
        ends = admin.list_offsets({TopicPartition(topic, each): OffsetSpec.latest() for each in range(count)}, request_timeout=5)
        offsets = [end.result().offset for end in ends.values()]
        return {"records": sum(offsets), "end_min": min(offsets), "end_max": max(offsets), "leader": partitions[0].leader}

    return retried(attempt)


def watch_leaders(job: Job) -> Reply:
    """Polls the metadata for `seconds`. Brokers are named by their ports, and times are those of the monotonic clock.

    `leads_at.PORT` is when the broker was first a partition's leader and had answered ListOffsets for it. `led.PORT` counts its
    partitions at the end, and `changed_at` is the last change of a leader."""
    admin, topic, deadline = admin_client(job), job["topic"], time.monotonic() + float(job["seconds"])
    reply: Reply = {}
    ports: dict[int, int] = {}

    def poll() -> dict[int, int]:
        metadata = admin.list_topics(topic, timeout=5)
        partitions = metadata.topics[topic].partitions
        found = {each: metadata.brokers[partitions[each].leader].port for each in range(int(job["partitions"]))}
        for partition, port in found.items():
            if f"leads_at.{port}" not in reply:
                (end,) = admin.list_offsets({TopicPartition(topic, partition): OffsetSpec.latest()}, request_timeout=5).values()
                end.result()
                reply[f"leads_at.{port}"] = time.monotonic()
        return found

    while time.monotonic() < deadline:
        if (found := retried(poll, WATCH_INTERVAL_S)) != ports:
            ports, reply["changed_at"] = found, time.monotonic()
        time.sleep(WATCH_INTERVAL_S)
    return reply | {f"led.{port}": count for port, count in Counter(ports.values()).items()}


def change_topic(request: Callable[[], object], done_code: int) -> None:
    """An attempt that timed out may have succeeded: `done_code` is the error that the next one then gets."""

    def attempt() -> None:
        try:
            request()
        except KafkaException as error:
            if error.args[0].code() != done_code:
                raise

    retried(attempt)


def create(job: Job) -> Reply:
    admin, name = admin_client(job), job["topic"]
    topic = NewTopic(name, int(job["partitions"]), int(job["replicas"]), config=config(job))
    change_topic(lambda: admin.create_topics([topic], request_timeout=10)[name].result(), KafkaError.TOPIC_ALREADY_EXISTS)
    return describe(job)


def delete(job: Job) -> Reply:
    admin, name = admin_client(job), job["topic"]
    change_topic(lambda: admin.delete_topics([name], request_timeout=10)[name].result(), KafkaError.UNKNOWN_TOPIC_OR_PART)
    return {}


def create_user(job: Job) -> Reply:
    admin, name = admin_client(job), job["user"]
    credential = ScramCredentialInfo(ScramMechanism[job["mechanism"].replace("-", "_")], 4096)
    user = UserScramCredentialUpsertion(name, credential, job["password"].encode())
    retried(lambda: admin.alter_user_scram_credentials([user], request_timeout=10)[name].result())
    return {}


def main() -> None:
    operations = {each.__name__: each for each in (produce, read, describe, watch_leaders, create, delete, create_user)}
    for line in sys.stdin:
        job = dict(field.split("=", 1) for field in line.rstrip("\n").split("\t"))
        try:
            reply = json.dumps(operations[job["operation"]](job))
        except Exception as error:
            reply = json.dumps({"error": f"{job['operation']}: {error}"})
        print(reply, flush=True)


if __name__ == "__main__":
    main()
