"""Sources with records in the message formats 0 and 1, or with values that Kafka 4 refuses, and sources whose quota withholds fetches."""

import struct
import time
from collections.abc import Callable, Iterator

import pytest
from clusters import Klamm, numbered
from confluent_kafka import TIMESTAMP_LOG_APPEND_TIME
from klamm_harness import eventually
from mirrors import Mirror
from old_kafka import LOG_APPEND_TIME, Entry, OldKafka, message, wrapper


@pytest.fixture
def old() -> Iterator[OldKafka]:
    with OldKafka() as server:
        yield server
        server.shutdown()


@pytest.fixture
def backend(old: OldKafka, start: Callable[..., Klamm]) -> Klamm:
    broker = start(f"advertised.address={old.address}")
    old.backend_port = int(broker.address.split(":")[1])
    return broker


def test_old_message_formats_are_converted_at_their_offsets(
    old: OldKafka, backend: Klamm, target: Klamm, mirror_of: Callable[..., Mirror], name: str
) -> None:
    now_ms = int(time.time() * 1000)
    backend.create(name, cleanup_policy="compact")
    backend.produce(name, [{"key": "unused"}] * 11)
    backend.produce(name, [{"key": "new", "value": "format 2", "timestamp": now_ms}])
    backend.produce(name, [{"key": "unused"}] * 3)
    batch = next(each for each in backend.batches(name) if each.base_offset == 11)
    # The gaps are those of compaction. Inner offsets are absolute in format 0, and relative in format 1.
    last = [message(1, 0, b"g", b"12", 1), message(1, 1, b"h", b"13", 2), message(1, 2, b"g", b"14", 3)]
    old.log = [
        message(0, 0, b"a", b"0"),
        wrapper(0, 4, [message(0, 2, b"b", b"2"), message(0, 4, b"c", b"4")]),
        message(1, 5, b"d", b"5", now_ms),
        wrapper(1, 10, [message(1, 1, b"e", b"7", now_ms + 2), message(1, 4, b"f", None, now_ms + 1)], now_ms + 2),
        Entry(11, struct.pack(">qiib", 11, 5 + len(batch.checked), 0, 2) + batch.checked),
        wrapper(1, 14, last, now_ms + 3, LOG_APPEND_TIME),
    ]
    mirror = mirror_of(backend)
    mirror.start()
    mirror.catch_up()
    records = target.read(name)
    assert [(each.offset, each.key, each.value, each.timestamp[1]) for each in records] == [
        (0, b"a", b"0", -1),
        (2, b"b", b"2", -1),
        (4, b"c", b"4", -1),
        (5, b"d", b"5", now_ms),
        (7, b"e", b"7", now_ms + 2),
        (10, b"f", None, now_ms + 1),
        (11, b"new", b"format 2", now_ms),
        (12, b"g", b"12", now_ms + 3),
        (13, b"h", b"13", now_ms + 3),
        (14, b"g", b"14", now_ms + 3),
    ]
    assert records[-1].timestamp[0] == TIMESTAMP_LOG_APPEND_TIME
    assert mirror.json("verify")["records"] == len(records)

    # The source compacts the last copied message while the mirror is stopped, which changes its first offset.
    mirror.stop()
    backend.produce(name, [{"key": "unused"}])
    old.log = [*old.log[:-1], wrapper(1, 14, last[1:], now_ms + 3, LOG_APPEND_TIME), message(1, 15, b"i", b"15", now_ms)]
    mirror.start()
    eventually(lambda: target.bounds(name), [(0, 16)])
    assert mirror.json("verify")["differences"] == []

    old.log[2] = message(1, 5, b"d", b"other", now_ms)
    (difference,) = mirror.json("verify", exits_with=1)["differences"]
    assert "offset 5" in difference["reason"]


def test_a_value_below_the_minimum_is_raised_and_is_no_difference(
    old: OldKafka, backend: Klamm, target: Klamm, mirror_of: Callable[..., Mirror], name: str
) -> None:
    backend.create(name, segment_bytes=7654321)
    backend.produce(name, [b"unused"])
    old.log, old.replacements = [message(0, 0, None, b"value")], {b"7654321": b"1000000"}
    mirror = mirror_of(backend)
    mirror.address = old.address
    assert any("segment.bytes is raised" in warning for warning in mirror.start()["warnings"])
    mirror.catch_up()
    assert target.topic_configs(name, "segment.bytes") == ["1048576"]
    assert mirror.json("verify")["discrepancies"] == []


def test_a_quota_at_the_source_is_obeyed_and_reported(
    old: OldKafka, backend: Klamm, target: Klamm, mirror_of: Callable[..., Mirror], name: str
) -> None:
    values = numbered(2000)
    backend.create(name)
    backend.produce(name, values)
    old.log, old.quota_bytes = [message(0, offset, None, value) for offset, value in enumerate(values)], 0
    mirror = mirror_of(backend)
    mirror.start()
    eventually(lambda: any("the source throttles" in warning for warning in mirror.status()["warnings"]))
    eventually(lambda: mirror.status()["lag"], len(values))

    old.quota_bytes = 40_000  # About half of the log, so only smaller fetches pass.
    mirror.catch_up()
    assert target.values(name) == values
    assert mirror.json("verify")["records"] == len(values)
    assert old.requests_while_throttled == 0
