"""A topic's Iceberg tab."""

import pytest
from harness import MARKUP
from klamm_harness import eventually
from playwright.sync_api import expect


def stat(console, name):
    return console.page.locator(f"dt:text-is('{name}') + dd")


@pytest.mark.optional
def test_tab_follows_the_export(broker, visit):
    broker.call("POST", "/api/v1/topics", {"name": "ice-orders"})
    broker.call("POST", "/api/v1/topics/ice-orders/records", {"records": [{"value": "a"}, {"value": "b"}]})
    console = visit(broker, "topics/ice-orders/iceberg")
    expect(console.page.get_by_role("link", name="klamm.iceberg.mode")).to_be_visible()
    configs = {"klamm.iceberg.mode": "append", "klamm.iceberg.commit.interval.ms": "100"}
    broker.call("PATCH", "/api/v1/topics/ice-orders", {"configs": configs})
    expect(stat(console, "Rows")).to_have_text("2")
    expect(stat(console, "Lag")).to_have_text("0")
    table = broker.call("GET", "/api/v1/iceberg/tables/ice-orders")
    expect(console.field("Location")).to_have_text(table["location"])
    assert table["snippets"]
    for snippet in table["snippets"]:
        console.click(snippet["reader"])
        expect(console.field("Snippet")).to_have_text(snippet["text"])
    console.audit("topic-iceberg")


def test_message_and_gaps_are_shown_as_text(broker, visit):
    broker.call("POST", "/api/v1/topics", {"name": "ice-paused"})
    console = visit(broker, "topics/ice-paused")
    console.page.get_by_role("link", name="Iceberg", exact=True).click()
    console.sees("No Iceberg table")
    console.audit("topic-iceberg-off")

    table = dict.fromkeys(["lag", "rows", "error_rows", "data_files", "delete_files", "bytes", "last_commit_ms", "gap_offsets"], 3)
    table |= {"mode": "upsert", "state": "paused", "message": f"the field {MARKUP} changed", "location": MARKUP, "catalog_url": MARKUP}
    table["gaps"] = [{"partition": 0, "from": 5, "to": 8}]
    table["warnings"] = [{"message": f"the key {MARKUP} is missing", "count": 1, "partition": 0, "offset": 4}]
    table["snippets"] = [{"reader": reader, "text": reader + MARKUP} for reader in ["DuckDB", "pyiceberg", "Spark", "Trino"]]
    console.page.route("**/api/v1/iceberg/tables/ice-paused", lambda route: route.fulfill(json=table))
    console.page.reload()
    console.sees(f"The field {MARKUP} changed")
    console.sees(f"key {MARKUP} is missing")
    expect(stat(console, "Rows")).to_have_text("3")
    eventually(lambda: console.rows("Gaps"), [["0", "5", "7"]])
    console.click("Trino")
    expect(console.field("Snippet")).to_have_text("Trino" + MARKUP)
    console.audit("topic-iceberg-paused")
