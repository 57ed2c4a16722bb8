"""The order of lists, and the zone of times."""

import re

from confluent_kafka.admin import AdminClient, NewTopic
from klamm_harness import eventually
from playwright.sync_api import expect


def produce(broker, topic, count, value="v", partition=0):
    broker.call("POST", f"/api/v1/topics/{topic}/records", {"records": [{"value": value, "partition": partition}] * count})


def column(console, table, index=0):
    return [row[index] for row in console.rows(table)]


def test_topics_are_sorted_across_pages_and_counted_as_on_the_overview(start, visit):
    broker = start("store=memory:")
    admin = AdminClient(broker.client())
    for created in admin.create_topics([NewTopic(f"t{n:02}", 1) for n in range(52)]).values():
        created.result()
    produce(broker, "t51", 1, "v" * 5000)
    produce(broker, "t50", 30)
    console = visit(broker, "topics")
    expect(console.page.locator(".topic-total")).to_have_text("52 topics")
    assert broker.call("GET", "/api/v1/overview")["topics"] == 52
    console.click("Size")
    eventually(lambda: column(console, "Topics")[:3], ["t51", "t50", "t00"])
    expect(console.page).to_have_url(re.compile(r"\?sort=size&order=desc$"))
    console.audit("topics-sorted")
    console.click("Size")
    eventually(lambda: column(console, "Topics")[:1], ["t00"])
    console.click("Next")
    eventually(lambda: column(console, "Topics"), ["t50", "t51"])
    console.page.reload()
    eventually(lambda: column(console, "Topics"), ["t50", "t51"])
    expect(console.page.get_by_role("columnheader", name="Size")).to_have_attribute("aria-sort", "ascending")
    console.click("Records")
    eventually(lambda: column(console, "Topics")[:2], ["t50", "t51"])
    produce(broker, "t49", 5)
    console.click("Rate")
    eventually(lambda: column(console, "Topics")[:2], ["t49", "t00"])
    for query in ["sort=colour", "sort=size&order=up", "sort=size&after=t00"]:
        assert broker.request("GET", f"/api/v1/topics?{query}")[0] == 400


def test_groups_and_partitions_are_sorted(broker, visit):
    broker.call("POST", "/api/v1/topics", {"name": "ls-orders", "partitions": 3})
    for partition, count in enumerate([2, 10, 9]):
        produce(broker, "ls-orders", count, partition=partition)
    for group, offset in [("ls-a", 5), ("ls-b", 0), ("ls-c", 9)]:
        broker.call("POST", f"/api/v1/groups/{group}/reset", {"topic": "ls-orders", "to": {"offset": offset}, "execute": True})
    first = broker.call("GET", "/api/v1/groups?search=ls-&sort=lag&limit=1")
    rest = broker.call("GET", f"/api/v1/groups?search=ls-&sort=lag&after={first['next']}")
    assert [group["name"] for group in first["groups"] + rest["groups"]] == ["ls-b", "ls-a", "ls-c"]

    console = visit(broker, "groups?search=ls-")
    console.click("Lag")
    eventually(lambda: column(console, "Groups", 4), ["21", "9", "1"])
    console.audit("groups-sorted")
    console.open("topics/ls-orders/groups?sort=lag&order=asc")
    eventually(lambda: column(console, "Groups"), ["ls-c", "ls-a", "ls-b"])
    console.open("groups/ls-b?sort=lag")
    eventually(lambda: column(console, "Partitions", 5), ["10", "9", "2"])
    console.open("topics/ls-orders/partitions?sort=size")
    eventually(lambda: column(console, "Partitions"), ["1", "2", "0"])
    produce(broker, "ls-orders", 50)
    console.click("Rate")
    eventually(lambda: [(row[0], row[9] in ("–", "0/s")) for row in console.rows("Partitions")], [("0", False), ("1", True), ("2", True)])
    console.audit("partitions-sorted")


def test_times_name_their_zone(broker, visit):
    broker.call("POST", "/api/v1/topics", {"name": "lz-orders", "configs": {"retention.ms": "-1"}})
    winter, summer = 1_579_089_600_000, 1_594_814_400_000  # Noon in UTC.
    broker.call("POST", "/api/v1/topics/lz-orders/records", {"records": [{"value": "v", "timestamp": ms} for ms in (winter, summer)]})
    console = visit(broker, "topics/lz-orders", zone="America/St_Johns")
    records = console.page.get_by_role("table", name="Records", exact=True)
    expect(records).to_contain_text(re.compile(r"08:30:00\.000\s*UTC-3:30"))
    expect(records).to_contain_text(re.compile(r"09:30:00\.000\s*UTC-2:30"))
    console.click("Fork")
    console.click("Before a time")
    console.field("Time").fill("2020-07-15T12:00")
    expect(console.field("Time")).to_have_accessible_description(re.compile("In UTC-2:30"))
    console.screenshot("time-zone")
    console.open()
    expect(console.page.get_by_role("figure", name="Throughput")).to_contain_text(re.compile("Times in UTC-[23]:30"))
