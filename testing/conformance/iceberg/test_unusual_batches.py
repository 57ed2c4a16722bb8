"""Batches that the broker accepts, and that the client library of the other tests does not write."""

import socket
import struct

import google_crc32c
import pyarrow
import pytest
from klamm_harness import DEADLINE_S

from clients import BEGIN_MS


def varint(number):
    rest, encoded = 2 * number, b""
    while rest > 127:
        rest, encoded = rest >> 7, encoded + bytes([rest & 127 | 128])
    return encoded + bytes([rest])


def sized(data):
    return varint(len(data)) + data


def produce(topic, records):
    """Writes pairs of a value and header names as one batch with Zstandard. Returns the part of the batch after its checksum."""
    sink, count = pyarrow.BufferOutputStream(), len(records)
    with pyarrow.CompressedOutputStream(sink, "zstd") as stream:
        for index, (value, names) in enumerate(records):
            headers = varint(len(names)) + b"".join(sized(name) + b"\0" for name in names)
            stream.write(sized(b"\0\0" + varint(index) + sized(b"key") + sized(value) + headers))
    checked = struct.pack(">hiqqqhii", 4, count - 1, BEGIN_MS, BEGIN_MS, -1, -1, -1, count) + sink.getvalue().to_pybytes()
    # This is version 3 of Produce, for partition 0.
    request = struct.pack(">hhihhhiih", 0, 3, 0, 0, -1, -1, 60_000, 1, len(topic.name)) + topic.name.encode()
    request += struct.pack(">iiiqiibI", 1, 0, len(checked) + 21, 0, len(checked) + 9, -1, 2, google_crc32c.value(checked)) + checked
    with socket.create_connection(tuple(topic.lake.plain[0].split(":")), DEADLINE_S) as connection, connection.makefile("rb") as responses:
        connection.sendall(struct.pack(">i", len(request)) + request)
        response = responses.read(int.from_bytes(responses.read(4)))
    assert struct.unpack_from(">h", response, 18 + len(topic.name)) == (0,)
    return checked


def test_header_name_that_is_not_utf8(lake, topic):
    produce(topic.create(), [(b"valid", ["\ufffd".encode()]), (b"invalid", [b"a", b"b\xff", b"\x01\xc3"]), (b"plain", [])])
    assert topic.caught_up()["error_rows"] == 1
    for reader in lake.readers:
        assert {row["value"] for row in reader.rows("topics", topic.name, "true")} == {b"valid", b"plain"}
        [row] = reader.rows("errors", topic.name, "true")
        assert (row["kafka_offset"], row["value"], len(row["kafka_headers"])) == (1, b"invalid", 3)
        assert row["error"].endswith(": 1=62ff 2=01c3")


@pytest.mark.parametrize(("count", "size", "headers"), [(257, 1 << 20, 0), (1, 0, 700_000)], ids=["bytes", "headers"])
def test_oversized_batch_goes_to_the_error_table(lake, topic, count, size, headers):
    topic.create(partitions=2).commit([b"before"])
    topic.switch_off()
    batch = produce(topic, [(bytes(size), [b""] * headers)] * count)
    topic.send([b"after"])
    topic.send([b"beside"], 1)
    topic.configure(mode="append")
    assert topic.caught_up()["gaps"] == [{"partition": 0, "from": 1, "to": 1 + count}]
    for reader in lake.readers:
        assert sorted(row["value"] for row in reader.rows("topics", topic.name, "true")) == [b"after", b"before", b"beside"]
        [row] = reader.rows("errors", topic.name, "true")
        assert row["kafka_offset"] == 1
        assert row["value"].endswith(batch)
