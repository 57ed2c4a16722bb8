"""Ranges of records, copies and redrives."""

import re
import time

from harness import MARKUP
from klamm_harness import eventually
from playwright.sync_api import expect
from test_records import EPOCH_MS, create, produce, scan, shows, stored

HOUR_MS = 3_600_000


def hourly(count):
    """Record N is N hours and a half old."""
    now_ms = int(time.time() * 1000)
    return [{"key": f"k{n}", "value": str(n), "timestamp": now_ms - n * HOUR_MS - HOUR_MS // 2} for n in reversed(range(count))]


def letter(value, origin, prefix="__connect.errors."):
    return {"value": value, "headers": [[f"{prefix}topic", origin], [f"{prefix}partition", "0"], [f"{prefix}offset", "0"]]}


def button(console, name):
    return console.scope().get_by_role("button", name=name, exact=True)


def test_a_range_has_an_end_and_an_age(broker, visit):
    create(broker, "cr-ages", hourly(6))
    console = visit(broker, "topics/cr-ages/records")
    console.field("Show").select_option("age")
    shows(console, ["0"])
    console.field("Age").fill("soon")
    console.click("Search")
    console.sees("The age must be a number with a unit")
    console.click("Copy")
    expect(console.dialog).to_contain_text("The range is not valid")
    console.click("Close")
    console.field("Age").fill("4h")
    console.field("End").select_option("offset")
    console.field("End offset").fill("4")
    console.click("Search")
    shows(console, ["3", "2"])
    assert "from=age&at=4h&to=offset&end=4" in console.page.url
    console.page.reload()
    shows(console, ["3", "2"])
    console.audit("records-range")

    create(broker, "cr-times", [{"value": str(n), "timestamp": EPOCH_MS + n * 60_000} for n in [0, 1, 5, 2]])
    console.open("topics/cr-times/records?from=beginning")
    shows(console, ["0", "1", "5", "2"])
    console.field("End").select_option("time")
    console.field("End time").fill("2026-09-21T14:16")
    console.click("Search")
    shows(console, ["0", "1", "2"])
    console.field("Show").select_option("")
    shows(console, ["2", "1", "0"])


def test_the_shown_range_is_copied_once_unless_repeated(broker, visit):
    create(broker, "cc-orders", hourly(6))
    console = visit(broker, "topics/cc-orders/records?from=age&at=5h&to=offset&end=5&in=condition&search=key != 'k3'")
    shows(console, ["4", "2", "1"])

    def open_dialog():
        console.click("Copy")
        expect(button(console, "Copy")).to_be_disabled()
        console.field("Target topic").fill("cc-archive")

    open_dialog()
    expect(console.field("Condition")).to_have_value("key != 'k3'")
    console.click("Count")
    console.sees("3 records would be copied")
    assert broker.request("GET", "/api/v1/topics/cc-archive")[0] == 404
    console.click("Copy")
    console.sees("Finished: 3 records copied")
    assert scan(broker, "cc-archive") == ["4", "2", "1"]

    # The age is now a time in the URL, so this is the same copy.
    console.page.reload()
    open_dialog()
    console.click("Copy")
    console.sees("Finished: 0 records copied")
    console.sees("Earlier runs have already copied 3 records")
    console.audit("copy")
    console.field("Also copy what earlier runs have copied").check()
    console.click("Copy")
    console.sees("Finished: 3 records copied")
    expect(button(console, "Copy")).to_be_disabled()
    assert sorted(scan(broker, "cc-archive")) == ["1", "1", "2", "2", "4", "4"]


def test_placement_and_timestamps_are_chosen(broker, visit):
    create(broker, "cp-orders", [{"key": "a", "value": "old", "partition": 1, "timestamp": EPOCH_MS}], partitions=2)
    create(broker, "cp-single")
    console = visit(broker, "topics/cp-orders/records")
    console.click("Copy")
    console.field("Target topic").fill("cp-single")
    console.field("Placement").select_option("partition")
    console.click("Copy")
    expect(console.dialog.get_by_role("alert")).to_contain_text("has no partition 1")
    console.field("Placement").select_option("key")
    console.field("New timestamps").check()
    console.click("Copy")
    console.sees("Finished: 1 record copied")
    [record] = broker.call("GET", "/api/v1/topics/cp-single/scan")["records"]
    assert abs(record["timestamp"] - time.time() * 1000) < HOUR_MS


def test_one_letter_and_then_all_are_returned(broker, visit):
    create(broker, "cd-jobs")
    create(broker, "cd-retry")
    create(broker, "cd-failed", [letter("lost", MARKUP), letter("one", "cd-jobs"), letter("two", "cd-jobs", "__streams.errors.")])
    console = visit(broker, "topics/cd-failed/records?record=0-1")
    console.dialog.get_by_role("button", name="Redrive").click()
    console.sees("Every group that reads the target topic gets the records again.")
    console.click("Redrive")
    console.sees("Finished: 1 record returned")
    assert stored(broker, "cd-jobs", 0) == {"key": None, "value": "one", "headers": []}
    console.click("Done")

    console.click("Redrive")
    console.click("Redrive")
    console.sees("Earlier runs have already returned 1 record")
    console.sees("1 record could not be returned")
    console.sees("<img src=x class=injected")
    assert scan(broker, "cd-jobs") == ["one", "two"]
    console.audit("redrive")
    console.field("Target topic").fill("cd-retry")
    console.click("Redrive")
    console.sees("1 to cd-retry")
    assert scan(broker, "cd-retry") == ["lost"]
    console.click("Done")

    console.open("topics/cd-jobs/records?record=0-0")
    console.sees("No headers.")
    expect(console.page.get_by_role("button", name="Redrive")).to_have_count(0)


def test_a_run_of_many_steps_is_stopped_and_resumed(broker, visit):
    """A step ends after 100 warnings, so letters without an origin split this run."""
    create(broker, "cs-jobs")
    create(broker, "cs-jobs.DLT")
    produce(broker, "cs-jobs.DLT", [letter(str(n), "cs-jobs") if n % 2 == 0 else {"value": "plain"} for n in range(700)])
    console = visit(broker, "topics/cs-jobs.DLT/records?from=age&at=2h")
    console.click("Redrive")
    console.click("Count")
    console.sees("The first 200 of 700 offsets have 100 records. The rest was not counted.")

    held, bodies = [], []
    console.page.on("request", lambda request: request.url.endswith("/redrive") and bodies.append(request.post_data))
    console.page.route("**/redrive", lambda route: route.continue_() if held else held.append(route))
    console.click("Redrive")
    console.click("Stop")
    eventually(lambda: console.page.evaluate("true") and len(held), 1)
    held[0].continue_()
    console.sees("Stopped: 100 records returned, 200 of 700 offsets read")
    assert len(scan(broker, "cs-jobs")) == 100
    console.audit("redrive-stopped")
    console.click("Resume")
    console.sees("Finished: 350 records returned")
    console.sees("350 records could not be returned")
    expect(console.dialog).not_to_contain_text("Earlier runs")
    assert scan(broker, "cs-jobs") == [str(n) for n in range(0, 700, 2)]
    assert (len(bodies), len(set(bodies))) == (4, 1)


def test_a_read_only_console_offers_no_copy(start, visit):
    broker = start("http.console=read-only")
    create(broker, "dlq", [letter("one", "jobs")])
    console = visit(broker, "topics/dlq/records?record=0-0")
    console.sees("__connect.errors.topic")
    expect(console.page.locator("button", has_text=re.compile("Copy|Redrive"))).to_have_count(0)
