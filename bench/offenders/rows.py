"""The expensive inputs. Each stays within the limits of docs/reference/limits.md, so a refusal is a failure.

A row prepares the broker, builds its request, and returns a function that sends the request and checks the response. Where a success does
not prove the work, the row first sends a variant that the broker can only refuse after doing that work.
"""

import gzip
import json
import random
import struct
import time
from collections.abc import Callable

from . import wire
from .broker import Client, expect, to_json

# The second argument differs in each request. It replaces TAG where the broker could otherwise respond from a cache.
Request = Callable[[Client, bytes], None]
Row = Callable[[Client], Request]

TAG = "TAG_TAG_TAG_TAG_"
TOPIC = "offender"
SUBJECT = f"{TOPIC}-value"
RECORDS_PATH = f"/api/v1/topics/{TOPIC}/records"
WANTED = "wanted"
# The regex compiler visits each character of this class to fold its case.
FOLDED_CLASS = "(?i:[!-\U0010ffff])"
# On random text of a and b, each character leads to a new and large set of states, so a lazy DFA does not help.
SLOW_MATCH = "[ab]*a[ab]{20}(?:[ab]?){1000}[cd]"
TABLE_RECORDS = 20


def tagged(request: bytes, tag: bytes) -> bytes:
    """Tags are as long as TAG, so the lengths in a request stay valid."""
    return request.replace(TAG.encode(), tag)


def batch(records: bytes, count: int = 1, codec: int = 0) -> bytes:
    return wire.batch(records, time.time_ns() // 1_000_000, count, codec)


def schema_body(kind: str, schema: object) -> bytes:
    return to_json({"schemaType": kind, "schema": json.dumps(schema, separators=(",", ":"), ensure_ascii=False)})


def register(client: Client, body: bytes, subject: str = SUBJECT) -> int:
    return int(json.loads(client.rest("POST", f"/subjects/{subject}/versions", body))["id"])


def long_names() -> list[str]:
    """Names that SLOW_MATCH reads to their end, and does not match."""
    rng = random.Random(0)
    return ["".join(rng.choices("ab", k=249)) for _ in range(50)]


def producing(client: Client, valid: list[bytes], invalid: bytes) -> Request:
    """Produces the valid batches, each to its own partition. First the broker must refuse the invalid one."""
    errors = wire.produce_errors(client.kafka.call(wire.produce(TOPIC, [invalid])))
    expect(errors == [wire.INVALID_RECORD], "INVALID_RECORD for a batch with an error at its end", errors)
    request = wire.produce(TOPIC, valid)

    def send(client: Client, _: bytes) -> None:
        errors = wire.produce_errors(client.kafka.call(request))
        expect(errors == [0] * len(valid), "that all batches are written", errors)

    return send


def like_filter(client: Client) -> Request:
    """a fetch with 14 long `like` patterns, over 4 records of 900 kB"""
    client.create_topic(TOPIC)
    values = ["a" * 900_000] * 4 + ["a" * 250 + "o" + WANTED]
    client.rest("POST", RECORDS_PATH, to_json({"records": [{"value": value} for value in values]}))
    condition = " or ".join(f"value like '%{'a_' * 125}{last}%'" for last in "bcdefghijklmno")
    request = wire.fetch(TOPIC, f"offender?where={condition}")

    def send(client: Client, _: bytes) -> None:
        response = client.kafka.call(request)
        expect(WANTED.encode() in response and len(response) < 10_000, "only the last record", response[:400])

    return send


def schema_pattern(_: Client) -> Request:
    """registering a new JSON Schema with 99 classes that ignore case, and 200 Unicode letters"""
    body = schema_body("JSON", {"anyOf": [{"pattern": FOLDED_CLASS * 99 + TAG}, {"pattern": r"\p{L}{200}" + TAG}]})
    ids: set[int] = set()

    def send(client: Client, tag: bytes) -> None:
        schema_id = register(client, tagged(body, tag), tag.decode())
        expect(schema_id not in ids, "a new id", schema_id)
        ids.add(schema_id)

    return send


def compatibility(client: Client) -> Request:
    """testing an Avro schema of 5,000 fields against 10 versions, at FULL_TRANSITIVE"""
    fields = [{"name": f"field_{index}", "type": ["null", "long", "string"], "default": None} for index in range(5000)]

    def with_field(name: str, kind: str = "string", default: object = "") -> bytes:
        own = {"name": name, "type": kind, "default": default}
        return schema_body("AVRO", {"type": "record", "name": "Wide", "fields": [*fields, own]})

    def is_compatible(client: Client, body: bytes) -> bool:
        return bool(json.loads(client.rest("POST", f"/compatibility/subjects/{SUBJECT}/versions", body))["is_compatible"])

    client.rest("PUT", f"/config/{SUBJECT}", to_json({"compatibility": "NONE"}))
    for version in range(1, 11):
        register(client, with_field(f"only_in_{version}"))
    client.rest("PUT", f"/config/{SUBJECT}", to_json({"compatibility": "FULL_TRANSITIVE"}))
    expect(not is_compatible(client, with_field("only_in_1", "long", 0)), "a conflict with the first version", "compatible")
    body = with_field(TAG)
    return lambda client, tag: expect(is_compatible(client, tagged(body, tag)), "a compatible schema", "incompatible")


def validation(client: Client) -> Request:
    """producing an array of 100,000 numbers, each validated against 40 JSON subschemas"""
    client.create_topic(TOPIC, configs={"klamm.value.schema.validation": "payload"})
    schema = {"type": "array", "items": {"allOf": [{"minimum": -index} for index in range(40)]}}
    prefix = struct.pack(">bi", 0, register(client, schema_body("JSON", schema)))
    valid, invalid = (batch(wire.record(prefix + to_json([1] * 99_999 + [last]))) for last in (1, -1))
    return producing(client, [valid], invalid)


def compressed(client: Client, partitions: int, mebibytes: int) -> Request:
    client.create_topic(TOPIC, partitions)
    records = gzip.compress(b"".join(wire.record(bytes(1 << 20), index) for index in range(mebibytes)), compresslevel=6)
    # The invalid batch announces one record more than it has.
    return producing(client, [batch(records, mebibytes, wire.GZIP)] * partitions, batch(records, mebibytes + 1, wire.GZIP))


def gzip_large(client: Client) -> Request:
    """producing one batch that expands a thousandfold, to 128 MiB"""
    return compressed(client, partitions=1, mebibytes=128)


def gzip_many(client: Client) -> Request:
    """producing 16 batches that expand a thousandfold, to 7 MiB each"""
    return compressed(client, partitions=16, mebibytes=7)


def encode(client: Client) -> Request:
    """writing 5 MB of JSON by REST, as 20 Avro records"""
    client.create_topic(TOPIC)
    names = [f"field_{index}" for index in range(20)]
    item = {"type": "record", "name": "Item", "fields": [{"name": name, "type": "long"} for name in names]}
    table = {"type": "record", "name": "Table", "fields": [{"name": "items", "type": {"type": "array", "items": item}}]}
    register(client, schema_body("AVRO", table))
    records = [{"value": {"items": [dict.fromkeys(names, 1)] * 1000}}] * TABLE_RECORDS
    invalid = {"value": {"items": "no array"}}
    client.rest("POST", RECORDS_PATH, to_json({"encode": {"value": {}}, "records": [records[0], invalid]}), statuses=[400])
    body = to_json({"encode": {"value": {}}, "records": records})

    def send(client: Client, _: bytes) -> None:
        response = json.loads(client.rest("POST", RECORDS_PATH, body))
        expect(response == {"written": TABLE_RECORDS, "failed": []}, "that all records are written", response)

    return send


def decode(client: Client) -> Request:
    """reading 20 Avro records by REST, as 5 MB of JSON"""
    encode(client)(client, b"")

    def send(client: Client, _: bytes) -> None:
        response = client.rest("GET", f"/api/v1/topics/{TOPIC}/partitions/0/records/decoded?offset=0")
        # Parsing the whole page would cost the offender as much as the page costs the broker.
        is_complete = f'"undecoded":0,"next":{TABLE_RECORDS},'.encode() in response[-100:]
        expect(is_complete and len(response) > 4_000_000, "all records as JSON", response[-400:])

    return send


def subscription(client: Client) -> Request:
    """joining a consumer group with a new pattern that is slow to match, among 50 topics with long names"""
    for name in [*long_names(), WANTED]:
        client.create_topic(name)
    request = wire.join_by_pattern(TAG, f"{SLOW_MATCH}|{TAG}|{WANTED}")

    def send(client: Client, tag: bytes) -> None:
        response = client.kafka.call(tagged(request, tag))
        expect(wire.assigned_topic_count(response) == 1, "an assignment of one topic", response)

    return send


def list_transactions(client: Client) -> Request:
    """ListTransactions with a new pattern that is slow to compile and to match, among 50 long transactional ids"""
    for name in [*long_names(), WANTED]:
        response = client.kafka.call(wire.init_producer_id(name))
        expect(response[4:6] == b"\0\0", "a producer id", response)
    request = wire.list_transactions(f"{SLOW_MATCH}|{FOLDED_CLASS * 20}|{TAG}|{WANTED}")
    # The response begins with no error, no unknown states, and a list of one transaction.
    expected = b"\0\0\1\2" + wire.compact_string(WANTED)

    def send(client: Client, tag: bytes) -> None:
        response = client.kafka.call(tagged(request, tag))
        expect(response[5:].startswith(expected), "one transaction", response)

    return send


# The docstrings describe the rows in --help.
ROWS: dict[str, Row] = {
    "filter": like_filter,
    "schema-pattern": schema_pattern,
    "compatibility": compatibility,
    "validation": validation,
    "gzip-large": gzip_large,
    "gzip-many": gzip_many,
    "encode": encode,
    "decode": decode,
    "subscription": subscription,
    "list-transactions": list_transactions,
}
