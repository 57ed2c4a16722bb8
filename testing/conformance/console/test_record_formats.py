"""Records in the formats that users choose, searches in what the list shows, templates from schemas, and narrow screens."""

import csv
import json
import struct
import uuid

import pytest
from harness import MARKUP, NARROW, WIDE
from klamm_harness import eventually
from playwright.sync_api import expect
from test_records import BIG, EPOCH_MS, b64, create, downloaded, produce, scan, send, shows, step

WINDOW_START = '"window_start":"2026-09-21T14:13:20Z"'
AVRO_FIELDS = [
    {"name": "status", "type": {"type": "enum", "name": "Status", "symbols": ["OPEN", "PAID"]}},
    {"name": "total", "type": "long"},
    {"name": "skus", "type": {"type": "array", "items": "string"}},
]
JSON_PROPERTIES = {"status": {"enum": ["OPEN", "PAID"]}, "total": {"type": "integer"}, "skus": {"items": {"type": "string"}}}
SCHEMAS = {
    "AVRO": json.dumps({"type": "record", "name": "Order", "fields": AVRO_FIELDS}),
    "PROTOBUF": 'syntax = "proto3"; enum Status { OPEN = 0; PAID = 1; } '
    "message Order { Status status = 1; int64 total = 2; repeated string skus = 3; }",
    "JSON": json.dumps({"type": "object", "properties": JSON_PROPERTIES}),
}
ORDERS = [
    {"status": "OPEN", "total": 500, "skus": ["tea"]},
    {"status": "PAID", "total": 40, "skus": ["it's 100%"]},
    {"status": "PAID", "total": int(BIG), "skus": ["cup", "Köln"]},
]


def long(number):
    return struct.pack(">q", number)


def raw(key, value):
    return {"key_base64": b64(key), "value_base64": b64(value)}


def register(broker, subject, schema, kind="AVRO"):
    return broker.call("POST", f"/subjects/{subject}/versions", {"schema": schema, "schemaType": kind})["id"]


def search(console, text):
    console.page.get_by_role("search").locator(".record-search input").fill(text)
    console.click("Search")


def offsets(console, expected):
    eventually(lambda: [int(row[1]) for row in console.rows("Records")], expected)


def test_plain_numbers_are_no_failures_and_damaged_records_are(broker):
    topic = "formats-failures"
    schema_id = register(broker, "formats-other", json.dumps({"type": "record", "name": "Key", "fields": [{"name": "id", "type": "long"}]}))
    prefix = struct.pack(">bi", 0, schema_id)
    values = [long(42), long(EPOCH_MS), prefix + b"\0\0\7", prefix + b"\xff", b"\0\x7f\0\0\0\1"]
    keys = [prefix + b"\x0e" + long(EPOCH_MS), b"tea" + long(EPOCH_MS), long(7) + long(EPOCH_MS), prefix + b"\x0e\x0e", b"k"]
    create(broker, topic, map(raw, keys, values, strict=False))

    def failures(side):
        return [record["offset"] for record in step(broker, topic, "scan")["records"] if record[side]["error"]]

    assert (failures("key"), failures("value")) == ([3], [3])
    windowed = '{"key":{"id":7},' + WINDOW_START + "}"
    assert step(broker, topic, "scan")["records"][0]["key"]["text"] == windowed
    assert step(broker, topic, "partitions/0/offsets/0")["decoded_value"] is None
    decoded = step(broker, topic, "partitions/0/records/decoded", decode="both")["records"][0]
    assert decoded["key"] == json.loads(windowed) and "plain number" in decoded["value_error"]
    assert [record["offset"] for record in step(broker, topic, "scan", where="key.key.id = 7")["records"]] == [0]
    register(broker, f"{topic}-value", '"string"')
    assert failures("value") == [1, 2, 3, 4]


def test_scans_search_what_a_format_shows(broker):
    topic, numbers = "formats-scan", range(-1000, 2000)
    create(broker, topic, [{"partition": n % 2, "timestamp": EPOCH_MS + n, "value_base64": b64(long(n))} for n in numbers], partitions=2)
    produce(broker, topic, [{"timestamp": EPOCH_MS + 2000, "value_base64": b64(b"\x99")}])
    for backward in [False, True]:
        found = scan(broker, topic, value_format="integer", where="value like '%99'", limit=7, backward=str(backward).lower())
        assert (found[::-1] if backward else found) == [*(str(n) for n in numbers if abs(n) % 100 == 99), "99"]
    assert scan(broker, topic, value_format="integer", where="value > 97 and value <= 99") == ["98", "99"]
    assert scan(broker, topic, value_format="hex", where="value like '%00 07 cf'") == ["00 00 00 00 00 00 07 cf"]
    assert broker.request("GET", f"/api/v1/topics/{topic}/scan?value_format=octal")[0] == 400


def test_formats_apply_to_list_record_export_and_tail(broker, visit):
    topic, view = "formats-counts", "topics/formats-counts/records"
    create(broker, topic, [raw(b"tea" + long(EPOCH_MS), value) for value in [b"\xff\xfe", long(int(BIG)), b"odd"]])
    console = visit(broker, view)
    shows(console, ["odd", "hex00 20 00 00 00 00 00 01", "hexff fe"])
    search(console, "2")
    expect(console.page.get_by_role("note")).to_contain_text("Some keys and values are binary")
    console.field("Values as").select_option("integer")
    console.field("Keys as").select_option("windowed")
    search(console, BIG[3:])
    shows(console, [BIG])
    search(console, "")
    shows(console, ["not an integer6f 64 64", BIG, "-2"])
    key = '{"key":"tea",' + WINDOW_START + "}"
    assert console.rows("Records")[0][3] == key
    console.audit("records-formats")

    console.click("Export")
    lines = [json.loads(line) for line in downloaded(console, "Download").read_text().splitlines()]
    assert [line["value"] for line in lines] == [-2, int(BIG), b64(b"odd")] and lines[0]["key"] == json.loads(key)
    assert lines[2]["value_format"] == "base64" and "not 3" in lines[2]["value_error"]
    console.click("Export")
    console.field("Format").select_option("csv")
    with downloaded(console, "Download").open(encoding="utf-8-sig", newline="") as file:
        assert [(row["key"], row["value"]) for row in csv.DictReader(file)] == [(key, "-2"), (key, BIG), (key, b64(b"odd"))]

    console.open(f"{view}?record=0-1")
    expect(console.field("Value")).to_have_text(BIG)
    assert "key_format=windowed&value_format=integer" in console.page.url
    console.open(f"{view}?record=0-2")
    console.sees("An integer has 2, 4 or 8 bytes, not 3.")
    console.audit("record-misfit")

    console.open(f"{view}?from=live")
    console.sees("Waiting for records.")
    produce(broker, topic, [raw(b"k", struct.pack(">d", 0.1))])
    shows(console, ["4591870180066957722"])
    console.field("Values as").select_option("float")
    shows(console, ["0.1"])
    console.field("Values as").select_option("")
    console.open(view)
    console.page.reload()
    expect(console.field("Keys as")).to_have_value("windowed")
    expect(console.field("Values as")).to_have_value("")


def test_message_pack_has_fields_and_is_exported_in_full(broker, visit):
    topic, key, note = "formats-packed", uuid.UUID(int=7), "x" * 300
    packed = [b"\x82\xa1n" + bytes([n]) + b"\xa4note\xda\x01\x2c" + note.encode() for n in range(3)]
    create(broker, topic, [raw(key.bytes, value) for value in packed])
    console = visit(broker, f"topics/{topic}/records?key_format=uuid&value_format=messagepack&record=0-1")
    expect(console.field("Key")).to_have_text(str(key))
    console.page.get_by_text("Filter by a field of the value").click()
    console.click("value.n = 1")
    offsets(console, [1])
    console.click("Export")
    line = json.loads(downloaded(console, "Download").read_text())
    assert (line["key"], line["value"]) == (str(key), {"n": 1, "note": note})
    console.field("Keys as").select_option("text")
    console.field("Values as").select_option("json")
    search(console, "")
    eventually(lambda: [row[4][:13] for row in console.rows("Records")], ["not JSON82 a1"] * 3)


@pytest.mark.parametrize("kind", ["plain", *SCHEMAS])
def test_searches_decoded_text_and_fields(broker, visit, kind):
    create(broker, topic := f"formats-search-{kind.lower()}")
    if kind == "plain":
        produce(broker, topic, [{"value": json.dumps(order, ensure_ascii=False, separators=(",", ":"))} for order in ORDERS])
    else:
        register(broker, f"{topic}-value", SCHEMAS[kind], kind)
        broker.call("POST", f"/api/v1/topics/{topic}/records", {"encode": {"value": {}}, "records": [{"value": order} for order in ORDERS]})
    console = visit(broker, f"topics/{topic}/records")
    for text, found in [('"status":"PAID"', [2, 1]), (BIG, [2]), ("it's 100%", [1])]:
        search(console, text)
        offsets(console, found)
    console.click(f"value.status = 'PAID' and value.total >= {BIG}")
    offsets(console, [2])
    search(console, "value.status = 'OPEN' OR value.total < 100")
    offsets(console, [1, 0])
    console.page.get_by_role("link", name="1", exact=True).click()
    console.page.get_by_text("Filter by a field of the value").click()
    if kind == "AVRO":
        console.audit("record-fields")
    console.click("value.skus[0] = 'it''s 100%'")
    offsets(console, [1])
    expect(console.field("Condition")).to_have_value("(value.status = 'OPEN' OR value.total < 100) and value.skus[0] = 'it''s 100%'")


def test_conditions_quote_any_field_and_show_their_errors(broker, visit):
    topic = "formats-quotes"
    values = [{'odd "name"': {"and": [MARKUP, -1.5e-7, True, "a\nb_", "é" * 500], "1st": None}}, {'odd "name"': {"1st": 1}}]
    create(broker, topic, [{"key": f"it's {n}", "value": json.dumps(value)} for n, value in enumerate(values)])
    console = visit(broker)
    for index in range(7):
        console.open(f"topics/{topic}/records?record=0-0")
        console.page.get_by_text("Filter by a field of the value").click()
        console.dialog.locator(".record-condition").nth(index).click()
        console.sees("1 record · searched 2 of 2")
        offsets(console, [0])

    console.open(f"topics/{topic}/records")
    console.field("Contains").fill("value.\"😀\" = PAID and key = 'x'")
    console.sees("This is searched as text.")
    console.page.locator(".record-condition").click()
    expect(console.page.get_by_role("alert").locator("mark")).to_have_text("PAID")
    console.audit("records-condition-error")


@pytest.mark.parametrize("kind", SCHEMAS)
def test_template_is_sent_as_it_is(broker, visit, kind):
    create(broker, topic := f"formats-template-{kind.lower()}")
    register(broker, f"{topic}-value", SCHEMAS[kind], kind)
    register(broker, f"{topic}-key", '"long"')
    console = visit(broker, f"topics/{topic}/records")
    console.click("Produce")
    expect(console.field("Key")).to_have_value("0")
    expect(console.field("Value format")).to_have_value("schema")
    if kind == "AVRO":
        console.field("Value version").fill("9")
        console.click("Value from a template")
        expect(console.dialog.get_by_role("alert")).to_contain_text("no version 9")
        console.field("Value version").fill("1")
        console.field("Value").fill("")
        console.click("Value from a template")
        expect(console.field("Value")).not_to_have_value("")
        console.audit("record-template")
    send(console)
    shows(console, ['schema{"status":"OPEN","total":0,"skus":["text"]}'])


def test_narrow_screen_shows_records_at_once_and_times_name_their_zone(broker, visit):
    topic = "formats-narrow"
    create(broker, topic, [{"key": f"order-{n}", "timestamp": EPOCH_MS, "value": json.dumps(order)} for n, order in enumerate(ORDERS * 3)])
    console = visit(broker, f"topics/{topic}/records")
    console.page.set_viewport_size({**NARROW, "height": 664})
    cells = console.page.get_by_role("table", name="Records").locator("tbody tr").first.locator("td")
    for column in range(5):
        expect(cells.nth(column)).to_be_in_viewport(ratio=1)
    expect(cells.nth(2)).to_have_text("2026-09-21 14:13:20.000 UTC")
    expect(console.field("Show")).to_be_hidden()
    console.click("Options")
    console.field("Show").select_option("time")
    expect(console.field("Time")).to_have_accessible_description("In UTC.")
    console.field("Time").fill("2026-09-21T14:13")
    console.click("Search")
    console.sees("9 records")
    console.page.set_viewport_size(WIDE)
    console.audit("records-options")
