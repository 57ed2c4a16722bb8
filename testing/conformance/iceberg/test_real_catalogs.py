"""Real outside catalogs take commits through an outage. pyiceberg reads the tables through them."""

import time
from contextlib import ExitStack
from dataclasses import dataclass

import pytest
from catalogs import CATALOGS, Relay
from cluster import Backend
from klamm_harness import S3, claim_port, poll
from lake import Lake
from readers import Access, PyIceberg
from topic import Topic, assert_same_rows, record

from clients import BEGIN_MS

RETENTION_MS = 1000
HOUR_MS = 3_600_000
# Nessie numbers nested fields in another order than Iceberg's library.
ADDRESS = record("Address", town="string", zip="int")
SCHEMAS = [
    record(address=ADDRESS, count="int"),
    record(address=ADDRESS, count="long", note="string"),
    record(address=ADDRESS, total=("long", "count"), note="string", score="double"),
]


@dataclass
class Outside:
    lake: Lake
    relay: Relay
    # It bypasses the relay.
    reader: PyIceberg


@pytest.fixture(scope="module", params=CATALOGS)
def outside(request):
    start, path = CATALOGS[request.param]
    with ExitStack() as stack:
        port = claim_port(stack)
        relay = Relay(stack, port)
        lake = Lake(stack, Backend(S3, {"iceberg.store": "{}", "iceberg.catalog.url": f"http://127.0.0.1:{relay.port}{path}"}), False)
        start(stack, port, lake.server.address)
        stack.callback(lake.check_logs)
        lake.start(compacts=True)
        yield Outside(lake, relay, PyIceberg(Access(f"http://127.0.0.1:{port}{path}", minio=lake.server.address)))


def records(encode, step):
    """New keys, replaced keys and a tombstone, in two hours of a day of their own."""
    value = {"address": {"town": f"town {step}", "zip": step}, "count": step, "total": step, "note": "new", "score": step / 2}
    times = [BEGIN_MS + (24 * step + key % 2) * HOUR_MS for key in range(10)]
    rows = [{"key": str(step * 7 + key), "value": encode(value), "timestamp": ms} for key, ms in enumerate(times)]
    return [*rows, {"key": str(step * 3), "timestamp": times[-1]}]


def shape(table):
    """The snapshot, the fields with their ids, and the partitioning."""
    partitioning = [(field.source_id, str(field.transform)) for field in table.spec().fields]
    return table.metadata.current_snapshot_id, table.schema().as_struct(), partitioning


def check(outside, topic):
    """Waits until the catalog has the last commit, and compares its rows with the topic. Returns them."""
    rows, errors = topic.expected(topic.messages())
    assert not topic.caught_up()["warnings"]
    for own, namespace, expected in [("topics", "topics", rows), ("errors", "topics_errors", errors)]:
        if expected:

            def shapes(own=own, namespace=namespace):
                return shape(topic.table(own)), shape(outside.reader.catalog.load_table((namespace, topic.name)))

            poll("both catalogs have the same table", shapes, lambda pair: pair[0] == pair[1])
            actual = outside.reader.rows(namespace, topic.name, "true")
            assert own == "topics" or all(row.pop("error") for row in actual)
            assert_same_rows(actual, expected, f"{namespace}.{topic.name} in the outside catalog")
    return rows


@pytest.mark.parametrize("mode", ["append", "upsert"])
def test_catalog_catches_up_after_an_outage(outside, mode, request):
    topic, column = Topic(outside.lake, mode), "count"

    def columns(value):
        return {column if name in ("count", "total") else name: each for name, each in value.items()}

    encoders = [topic.avro(schema, columns) for schema in SCHEMAS]
    topic.create(mode, partitioning="day", snapshot_retention_ms=RETENTION_MS, purge_interval_ms=RETENTION_MS)
    for step in range(3):
        topic.commit(records(encoders[step // 2], step))
        before = check(outside, topic)
    topic.wait(delete_files=0)
    check(outside, topic)

    outside.relay.is_down, column = True, "total"
    try:
        topic.send(records(encoders[1], 3))
        assert "outside catalog" in topic.wait(state="failing", lag=0)["message"]
        published = outside.reader.catalog.load_table(("topics", topic.name)).current_snapshot()
        topic.configure(partitioning="hour")
        for step in range(4, 14):
            topic.send([*records(encoders[2], step), {"key": "bad", "value": b"not Avro"}])
            topic.wait(state="failing", lag=0)
        time.sleep(request.config.option.outage_seconds)
        poll("the catalog's snapshot expires", lambda: topic.table().snapshot_by_id(published.snapshot_id), lambda found: not found)
        assert_same_rows(outside.reader.rows("topics", topic.name, "true"), before, "the outside catalog during the outage")
    finally:
        outside.relay.is_down = False
    check(outside, topic)
    assert [str(field.transform) for field in topic.table().spec().fields] == ["hour"]

    # The table returns to a partition spec that the catalog already has, and the files that the outage kept are deleted.
    topic.configure(partitioning="day")
    for step in range(14, 17):
        topic.commit(records(encoders[2], step))
        check(outside, topic)
    poll("the expired manifest list is deleted", lambda: published.manifest_list in outside.lake.files("s3://klamm"), False.__eq__)
    check(outside, topic)
