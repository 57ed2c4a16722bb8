"""Topics: the list, creation, a topic's tabs, and its actions."""

import json
import re

from confluent_kafka.admin import AdminClient, NewTopic
from harness import MARKUP
from klamm_harness import eventually
from playwright.sync_api import expect

TOPICS = "/api/v1/topics"


def create(broker, name, records=0, **more):
    broker.call("POST", TOPICS, {"name": name, **more})
    if records:
        values = [{"key": f"k{n}", "value": {"n": n}, "partition": 0} for n in range(records)]
        broker.call("POST", f"{TOPICS}/{name}/records", {"records": values})


def tab(console, name):
    console.page.get_by_role("navigation", name="Views of the topic").get_by_role("link", name=name).click()


def refused(console, text):
    expect(console.dialog.get_by_role("alert")).to_contain_text(text)


def test_the_broker_searches_and_pages_the_list(broker, visit):
    admin = AdminClient(broker.client())
    new = [NewTopic(f"tl-Paged-{n:02}", 1, config={"klamm.storage.class": "memory"}) for n in range(1, 52)]
    for created in admin.create_topics(new).values():
        created.result()
    create(broker, "tl-Paged-00", 3, partitions=2, configs={"cleanup.policy": "compact"})
    listed = f"{TOPICS}?search=tl-paged&limit=1"
    assert broker.call("GET", listed) == {"topics": [{"name": "tl-Paged-00", "internal": False, "partitions": 2}], "next": "tl-Paged-00"}
    assert broker.request("GET", f"{TOPICS}?details=true&limit=101")[0] == 400
    # Details are null if a loaded machine misses their deadline.
    eventually(lambda: (broker.call("GET", f"{listed}&details=true")["topics"][0]["details"]["bytes"] or 0) > 0)

    console = visit(broker, "topics?search=TL-paged")
    requests = []
    console.page.on("request", lambda request: requests.append(request.url))
    console.sees("50 of 52")
    eventually(lambda: [row[:4] + row[6:] for row in console.rows("Topics")[:1]], [["tl-Paged-00Compacted", "2", "1", "3", "disk"]])
    console.click("Next")
    eventually(lambda: console.rows("Topics"), [[f"tl-Paged-{n}", "1", "1", "0", "0 B", "0/s", "memory"] for n in (50, 51)])
    console.audit("topics")
    assert not [url for url in requests if f"{TOPICS}/" in url]
    console.field("Search topics").fill("__consumer_off")
    console.sees("No name contains")
    console.field("Show internal").check()
    # Its end offset is far above the number of its records.
    eventually(lambda: [(row[0], row[3]) for row in console.rows("Topics")], [("__consumer_offsetsInternalCompacted", "–")])
    console.field("Search topics").fill(MARKUP)
    console.sees(f"No name contains {MARKUP}")
    for deleted in admin.delete_topics([topic.topic for topic in new]).values():
        deleted.result()


def test_create_configure_and_delete(broker, visit):
    console = visit(broker, "topics?search=tc-")
    console.click("Create topic")
    console.field("Name").fill(MARKUP)
    console.click("Create")
    refused(console, "<img")
    console.field("Name").fill("tc-orders")
    console.field("Partitions").fill("1.5")
    console.click("Create")
    refused(console, "Partitions must be a whole number")
    console.field("Partitions").fill("3")
    console.field("Retention").select_option(label="1 day")
    console.field("Other configuration").fill("retention.ms=5")
    console.click("Create")
    refused(console, "retention.ms is set twice")
    console.field("Other configuration").fill(f"flush.ms = 9007199254740993\n\nklamm.sql.schema={MARKUP}")
    console.audit("topic-create")
    console.click("Create")

    def own():
        return broker.call("GET", f"{TOPICS}/tc-orders")["configs"]

    tab(console, "Configuration")
    configs = {"retention.ms": "86400000", "flush.ms": "9007199254740993", "klamm.sql.schema": MARKUP}
    assert own() == configs
    console.sees(MARKUP)
    console.sees("9007199254740993")
    assert "No effect" in next(row[0] for row in console.rows("Configuration") if row[0].startswith("flush.ms"))
    console.click("Change flush.ms")
    expect(console.dialog.locator(".notice")).to_contain_text("No effect")
    console.screenshot("topic-no-effect")
    console.click("Cancel")
    console.field("Search keys").fill("retention.")
    console.sees("delete.retention.ms")
    console.audit("topic-configuration")
    console.click("Reset retention.ms")
    console.confirm("tc-orders", "Reset")
    expect(console.dialog).to_have_count(0)
    console.click("Change delete.retention.ms")
    console.field("Value").fill(MARKUP)
    console.click("Save")
    refused(console, "Invalid value")
    console.field("Value").fill("1000")
    console.click("Save")
    expect(console.dialog).to_have_count(0)
    del configs["retention.ms"]
    assert own() == configs | {"delete.retention.ms": "1000"}
    console.field("Only the topic's own").check()
    eventually(lambda: [row[1:3] for row in console.rows("Configuration")], [["10001 s", "Topic"]])

    console.click("Delete")
    console.confirm("tc-orders", "Delete")
    expect(console.page).to_have_url(re.compile("#/topics$"))
    console.open("topics/tc-orders")
    console.sees("There is no topic tc-orders")


def test_partitions_groups_schema_and_forks(broker, visit):
    create(broker, "tp-orders", 5)
    broker.call("POST", "/subjects/tp-orders-value/versions", {"schema": json.dumps("string")})
    broker.call("POST", "/api/v1/groups/tp-billing/reset", {"topic": "tp-orders", "to": {"offset": 2}, "execute": True})
    console = visit(broker, "topics/tp-orders/groups")
    eventually(lambda: console.rows("Groups"), [["tp-billing", "Empty", "classic", "0", "3"]])
    expect(console.page.get_by_role("link", name="tp-billing")).to_have_attribute("href", "#/groups/tp-billing")
    expect(console.page.get_by_role("link", name="Schema", exact=True)).to_have_attribute("href", "#/schemas/tp-orders-value")

    tab(console, "Partitions")
    console.click("Add partitions")
    console.sees("Keys move to other partitions")
    console.field("New number of partitions").fill("1")
    console.click("Add partitions")
    refused(console, "must be from 2")
    console.field("New number of partitions").fill("2")
    console.click("Add partitions")
    expected = [["0", "Online", "0", "5", "5"], ["1", "Online", "0", "0", "0"]]
    eventually(lambda: [row[:2] + row[5:8] for row in console.rows("Partitions")], expected)

    offset, time = ("Before an offset", "Offset", "2"), ("Before a time", "Time", "2020-01-01T00:00")
    for name, until, end in [("all", None, 5), ("offset", offset, 2), ("time", time, 0)]:
        console.open("topics/tp-orders/partitions")
        expect(console.page.get_by_role("heading", name="tp-orders", exact=True)).to_be_visible()
        console.click("Fork")
        console.field("Name of the fork").fill(f"tp-{name}")
        if until:
            console.click(until[0])
            console.field(until[1]).fill(until[2])
        console.screenshot("topic-fork")
        console.click("Fork")
        expect(console.page.get_by_role("heading", name=f"tp-{name}", exact=True)).to_be_visible()
        assert [each["end"] for each in broker.call("GET", f"{TOPICS}/tp-{name}")["partitions"]] == [end, 0]


def test_a_move_shows_its_progress(broker, visit):
    create(broker, "tm-orders", 5, partitions=2)
    console = visit(broker, "topics/tm-orders/partitions")
    # A small topic moves faster than the page polls, so the middle of a move is a canned response.
    places = [(0, "old", 4096, None), (0, "memory:", 1024, 3), (1, "memory:", 0, None)]
    midway = [dict(zip(["partition", "store", "bytes", "remaining"], place, strict=True)) for place in places]
    console.page.route("**/tm-orders/storage", lambda route: route.fulfill(json=midway))
    console.click("Move")
    console.sees("Records in memory are lost")
    console.screenshot("topic-move")
    console.confirm("tm-orders", "Move")
    console.sees("Moving to memory")
    console.sees("1 of 2 partitions moved, 1 KiB of 4 KiB copied, 3 records to go")
    console.audit("topic-partitions")
    console.page.unroute("**/tm-orders/storage")
    eventually(lambda: [(row[1], row[7], row[10]) for row in console.rows("Partitions")], [("Online", n, "memory:") for n in "50"])
    expect(console.page.get_by_role("progressbar")).to_have_count(0)


def test_records_are_deleted_up_to_an_offset_or_all(broker, visit):
    create(broker, "td-orders", 10, partitions=2)
    broker.call("POST", "/api/v1/groups/td-billing/reset", {"topic": "td-orders", "to": {"offset": 2}, "execute": True})
    route = f"{TOPICS}/td-orders/truncate"

    def firsts():
        return [each["first"] for each in broker.call("GET", f"{TOPICS}/td-orders")["partitions"]]

    # A request with one bad entry deletes nothing.
    for bad, status in [({"partition": 1, "before": 1}, 400), ({"partition": 1, "before": -1}, 400), ({"partition": 2}, 404)]:
        assert broker.request("POST", route, {"partitions": [{"partition": 0}, bad], "execute": True})[0] == status
    assert broker.request("POST", route, {"execute": True})[0] == 400
    assert broker.request("POST", f"{TOPICS}/__consumer_offsets/truncate", {"all": True, "execute": True})[0] == 409

    console = visit(broker, "topics/td-orders/partitions")
    console.click("Delete records of partition 0")
    console.field("Delete before offset").fill("11")
    refused(console, "from 1 to 10")
    console.field("Delete before offset").fill("4")
    console.sees("This deletes 4 records, at the offsets 0 to 3")
    console.sees("td-billing by 8")
    console.audit("topic-delete-records")
    assert firsts() == [0, 0]
    console.confirm("td-orders", "Delete records")
    console.sees("Deleted 4 records")
    assert firsts() == [4, 0]
    eventually(lambda: "records deleted" in broker.log())

    console.click("Empty")
    console.sees("This deletes 6 records in 1 partition")
    console.audit("topic-empty")
    # The dialog did not name this record, so it stays.
    broker.call("POST", f"{TOPICS}/td-orders/records", {"records": [{"value": "late", "partition": 0}]})
    console.confirm("td-orders", "Empty")
    eventually(lambda: console.rows("Partitions")[0][5:8], ["10", "11", "1"])

    create(broker, "td-compacted", 1, configs={"cleanup.policy": "compact"})
    console.open("topics/td-compacted/partitions")
    expect(console.page.get_by_role("heading", name="td-compacted", exact=True)).to_be_visible()
    console.click("Empty")
    refused(console, "set cleanup.policy to compact,delete")
    console.screenshot("topic-empty-compacted")
    expect(console.dialog.get_by_role("button", name="Empty")).to_be_disabled()


def test_a_user_without_rights_sees_why(secured, visit):
    create(secured, "tr-hidden")
    create(secured, "tr-visible", 2)
    rule = {"principal": "User:viewer", "permission": "allow", "operation": "describe", "resource": "topic:tr-visible"}
    secured.call("POST", "/api/v1/acls", [rule])
    console = visit(secured, "topics?search=tr-", user="viewer")
    eventually(lambda: [(row[0], row[3], row[6]) for row in console.rows("Topics")], [("tr-visible", "2", "–")])
    console.click("Create topic")
    console.field("Name").fill("tr-new")
    console.click("Create")
    refused(console, "Not allowed")
    console.open("topics/tr-visible/configuration")
    expect(console.page.get_by_role("heading", name="tr-visible", exact=True)).to_be_visible()
    console.sees("Not allowed")
    console.click("Delete")
    console.confirm("tr-visible", "Delete")
    refused(console, "Not allowed")
    console.click("Cancel")
    console.click("Empty")
    refused(console, "not authorized for Delete")
    expect(console.dialog.get_by_role("button", name="Empty")).to_be_disabled()
    console.open("topics/tr-hidden")
    expect(console.page.get_by_role("heading", name="tr-hidden", exact=True)).to_be_visible()
    console.sees("Not allowed")
    for route in ["configs", "storage"]:
        assert secured.request("GET", f"{TOPICS}/tr-hidden/{route}", login="viewer:viewer-secret")[0] == 403
    secured.call("DELETE", "/api/v1/acls", [rule])
