"""Records: the routes that scan and tail, and the page that browses, searches, produces and exports."""

import base64
import csv
import json
import urllib.parse

from confluent_kafka import Producer
from harness import MARKUP
from klamm_harness import eventually
from playwright.sync_api import expect

BIG = "9007199254740993"
EPOCH_MS = 1_790_000_000_000


def b64(data):
    return base64.b64encode(data).decode()


def create(broker, topic, records=(), partitions=1, **configs):
    broker.call("POST", "/api/v1/topics", {"name": topic, "partitions": partitions, "configs": {"retention.ms": "-1", **configs}})
    produce(broker, topic, records)


def produce(broker, topic, records):
    broker.call("POST", f"/api/v1/topics/{topic}/records", {"records": list(records)})


def step(broker, topic, route, **query):
    return broker.call("GET", f"/api/v1/topics/{topic}/{route}?{urllib.parse.urlencode(query)}")


def scan(broker, topic, **query):
    found = []
    while True:
        page = step(broker, topic, "scan", **query)
        found += [record["value"]["text"] for record in page["records"]]
        if page["cursor"] is None:
            return found
        query["cursor"] = page["cursor"]


def stored(broker, topic, offset):
    """Key, value and headers."""
    record = step(broker, topic, f"partitions/0/offsets/{offset}")["record"]
    return {name: value for name, value in record.items() if name.startswith(("key", "value", "headers"))}


def shows(console, values):
    eventually(lambda: [row[4] for row in console.rows("Records")], values)


def downloaded(console, button):
    with console.page.expect_download() as download:
        console.click(button)
    return download.value.path()


def send(console):
    console.click("Send")
    expect(console.page.locator("dialog[open]")).to_have_count(0)


def test_scans_return_each_record_once_and_in_order(broker):
    topic, numbers = "records-scan", [str(n) for n in range(300)]
    records = [{"partition": n * n % 7 % 3, "timestamp": EPOCH_MS + n, "key": str(n % 50), "value": str(n)} for n in range(300)]
    create(broker, topic, records, partitions=4)
    assert scan(broker, topic, limit=70) == numbers
    assert scan(broker, topic, limit=70, backward="true") == numbers[::-1]
    assert scan(broker, topic, time=EPOCH_MS + 295) == numbers[295:]
    assert scan(broker, topic, partition=2, offset=80) == [each["value"] for each in records if each["partition"] == 2][80:]
    assert sorted(scan(broker, topic, limit=4, backward="true", where="key = '7'"), key=int) == numbers[7::50]
    assert scan(broker, topic, offset=2**63 - 1) == []
    for query in ["scan?cursor=x", "scan?cursor=8_9.0.1", "scan?offset=1&time=1", "scan?offset=-1", "tail?where=x", "tail?limit=0"]:
        assert broker.request("GET", f"/api/v1/topics/{topic}/{query}")[0] == 400, query
    assert broker.request("GET", f"/api/v1/topics/{topic}/partitions/0/offsets/-1")[0] == 404

    create(broker, topic := "records-aborted")
    producer = Producer(broker.client(**{"transactional.id": topic}))
    producer.init_transactions()
    for value, end in [("kept", producer.commit_transaction), ("aborted", producer.abort_transaction)]:
        producer.begin_transaction()
        for _ in range(20):
            producer.produce(topic, value)
        producer.flush()
        end()
    eventually(lambda: scan(broker, topic, limit=7, backward="true"), ["kept"] * 20)
    assert scan(broker, topic, backward="true", uncommitted="true") == ["aborted"] * 20 + ["kept"] * 20


def test_browses_searches_and_exports(broker, visit):
    topic, odd, long = "records-browse", "50%_o'k?\\'\\", "=1+" + "é" * 400
    order = '{"id":' + BIG + ',"price":1.10,"items":["tea","cup"]}'
    records = [
        *({"key": f"order-{n}", "value": f'{{"id":{n},"status":"paid"}}'} for n in range(50)),
        {"key": MARKUP, "value": MARKUP, "headers": [[MARKUP, MARKUP]]},
        {"key": "", "value": None},
        {"key": "odd", "value": odd},
        {"key_base64": b64(b"\xff\x01"), "value": long, "headers_base64": [["a", b64(b"\xfe")], ["a", None]]},
        {"key": "order-50", "value": order, "headers": [["region", "eu"], ["trace", ""]]},
    ]
    create(broker, topic, records)
    console = visit(broker, f"topics/{topic}/records")
    console.sees("50 records")
    newest = [row[3:5] for row in console.rows("Records")[:5]]
    assert newest == [["order-50", order], ["hexff 01", long[:129] + "…"], ["odd", odd], ["empty", "null"], [MARKUP, MARKUP]]
    console.click("Older records")
    shows(console, [each["value"] for each in records[4::-1]])

    console.field("Show").select_option("offset")
    console.field("Offset").fill("50")
    console.click("Search")
    console.sees("5 records")
    console.audit("records")
    console.click("Export")
    create(broker, copy := "records-copy")
    broker.klamm("produce", copy, "--json", lines=downloaded(console, "Download").read_text())
    assert [stored(broker, copy, n) for n in range(5)] == [stored(broker, topic, 50 + n) for n in range(5)]
    console.click("Export")
    console.field("Format").select_option("csv")
    with downloaded(console, "Download").open(encoding="utf-8-sig", newline="") as file:
        assert [row["value"] for row in csv.DictReader(file)] == [MARKUP, "", odd, "'" + long, order]

    for scope, text, found in [("", odd, [odd]), ("key", "%", []), ("header", MARKUP, [MARKUP]), ("condition", "value is null", ["null"])]:
        console.field("Search in").select_option(scope)
        if scope == "header":
            console.field("Header name").fill(MARKUP)
        console.field("Condition" if scope == "condition" else "Contains").fill(text)
        console.click("Search")
        console.sees(f"{len(found)} record{'' if found else 's'} · searched 5 of 5")
        shows(console, found)
    console.field("Condition").fill(MARKUP)
    console.click("Search")
    expect(console.page.get_by_role("alert")).to_contain_text("a condition is like")

    held = []
    console.page.route("**/scan?*", lambda route: held.append(route))
    console.field("Condition").fill("header.region = 'eu'")
    with console.page.expect_request("**/scan?*"):
        console.click("Search")
    console.click("Cancel")
    console.sees("Cancelled before any record was found.")
    console.page.unroute("**/scan?*")
    console.click("Continue")
    console.page.get_by_role("link", name="54", exact=True).click()
    expect(console.field("Value")).to_contain_text(f'"id": {BIG},\n  "price": 1.10')
    console.page.reload()
    eventually(lambda: console.rows("Headers"), [["region", "eu"], ["trace", "empty"]])
    console.audit("record")
    console.open(f"topics/{topic}/records?record=0-50")
    eventually(lambda: console.rows("Headers"), [[MARKUP, MARKUP]])


def test_produces_and_sends_again(broker, visit):
    topic = "records-produce"
    headers = [["bin", b64(b"\xff\x00")], ["mixed", b64(b"a\r\nb\n")], ["none", None], ["bin", ""]]
    first = {"key_base64": b64(b"\0\0\0\x7f\xff\xfe"), "value": "\ufeffone\r\ntwo", "headers_base64": headers}
    create(broker, topic, [first])
    schema = {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}
    broker.call("POST", f"/subjects/{topic}-value/versions", {"schema": json.dumps(schema)})
    console = visit(broker, f"topics/{topic}/records?record=0-0")
    expect(console.field("Key")).to_contain_text("00 00 00 7f ff fe")
    console.click("Edit and send again")
    console.field("Value").press("Control+End")
    console.field("Value").press("!")
    console.audit("record-edit")
    send(console)
    assert stored(broker, topic, 1) == stored(broker, topic, 0) | {"value": "\ufeffone\r\ntwo!"}

    console.click("Produce")
    expect(console.field("Value format")).to_have_value("schema")
    console.field("Key").fill(MARKUP)
    console.click("Add a header")
    console.field("Header 1 name").fill(MARKUP)
    console.field("Header 1 format").select_option("null")
    for kind, text, error in [("hex", "abc", "hexadecimal digits"), ("json", "{", "not JSON"), ("schema", '{"id":"x"}', "Record 0")]:
        console.field("Value format").select_option(kind)
        console.field("Value").fill(text)
        console.click("Send")
        expect(console.dialog.get_by_role("alert")).to_contain_text(error)
    console.field("Value").fill(f'{{"id": {BIG}}}')
    send(console)
    eventually(lambda: console.rows("Records")[:1] and console.rows("Records")[0][3:5], [MARKUP, f'schema{{"id":{BIG}}}'])
    assert stored(broker, topic, 2)["headers"] == [[MARKUP, None]]
    console.page.get_by_role("link", name="2", exact=True).click()
    expect(console.field("Value")).to_contain_text(f'"id": {BIG}')
    console.click("Edit and send again")
    console.field("Key format").select_option("null")
    send(console)
    assert stored(broker, topic, 3) == stored(broker, topic, 2) | {"key": None}


def test_hex_digits_never_become_text(broker, visit):
    create(broker, topic := "records-hex", [{"value_base64": "/wA="}])
    for kind in ["text", "schema"]:
        console = visit(broker, f"topics/{topic}/records?record=0-0")
        expect(console.dialog).to_be_visible()
        console.click("Edit and send again")
        expect(console.field("Value")).to_have_value("ff 00")
        console.field("Value format").select_option(kind)
        expect(console.field("Value")).to_have_value("")


def test_large_record_is_shown_in_parts_and_sent_again(broker, visit):
    topic, value = "records-large", "x" * (3 << 20) + "the end"
    create(broker, topic, [{"value": value}], **{"max.message.bytes": str(4 << 20)})
    console = visit(broker, f"topics/{topic}/records?record=0-0")
    console.sees("Part 1 of 97")
    console.click("Last")
    expect(console.field("Value")).to_have_text("the end")
    assert downloaded(console, "Download the value").read_text() == value
    console.click("Edit and send again")
    send(console)
    assert stored(broker, topic, 1) == stored(broker, topic, 0)


def test_tail_pauses_and_skips_ahead(broker, visit):
    topic = "records-tail"
    create(broker, topic, [{"value": "old"}])
    console = visit(broker, f"topics/{topic}/records?from=live")
    console.sees("Waiting for records.")
    produce(broker, topic, [{"value": "a"}, {"value": MARKUP}])
    shows(console, [MARKUP, "a"])
    console.audit("records-tail")
    console.click("Pause")
    console.sees("Paused")
    produce(broker, topic, ({"value": str(n)} for n in range(1000)))
    shows(console, [MARKUP, "a"])
    console.click("Resume")
    console.sees("1,002 arrived · 900 skipped")
    shows(console, [str(n) for n in range(999, 899, -1)])

    # A request that is never answered ends only if the page gives it up.
    held = []
    console.page.route("**/tail?*", lambda route: held.append(route))
    eventually(lambda: console.page.evaluate("true") and bool(held))
    hide = """value => {
        Object.defineProperty(document, "hidden", {value, configurable: true});
        document.dispatchEvent(new Event("visibilitychange"));
    }"""
    with console.page.expect_event("requestfailed", lambda request: "/tail?" in request.url):
        console.page.evaluate(hide, True)
    console.page.unroute("**/tail?*")
    produce(broker, topic, [{"value": "while hidden"}])
    console.page.evaluate(hide, False)
    console.sees("while hidden")


def test_user_without_rights_sees_why(secured, visit):
    topic = "records-secret"
    create(secured, topic, [{"value": "secret"}])
    rule = {"principal": "User:viewer", "permission": "allow", "operation": "describe", "resource": f"topic:{topic}"}
    secured.call("POST", "/api/v1/acls", [rule])
    for route in ["scan", "tail?cursor=8_0.0.0", "partitions/0/offsets/0"]:
        assert secured.request("GET", f"/api/v1/topics/{topic}/{route}", login="viewer:viewer-secret")[0] == 403
    console = visit(secured, f"topics/{topic}/records", user="viewer")
    console.sees("Not allowed")
    console.click("Produce")
    console.click("Send")
    expect(console.dialog.get_by_role("alert")).to_contain_text("authoriz", ignore_case=True)
    secured.call("DELETE", "/api/v1/acls", [rule])
