"""The overview and the brokers' pages, on one broker and on a cluster that loses one."""

import os
import pathlib
import re
import signal
import subprocess

from confluent_kafka.admin import AdminClient, ConfigResource
from harness import MARKUP
from klamm_harness import ENVIRONMENT, KLAMM, eventually
from playwright.sync_api import expect


def overview(broker, login=None):
    return broker.call("GET", "/api/v1/overview", login=login)


def stat(console, name):
    return console.page.locator(".stats > div").filter(has=console.page.get_by_text(name, exact=True)).locator("dd")


def legend(console, chart):
    return console.page.get_by_role("figure", name=chart, exact=True).locator("figcaption")


def fill(broker, topic, group, partitions=1):
    """Ten records in each partition, and a group that is at their start."""
    broker.klamm("topic", "create", topic, "--partitions", str(partitions))
    lines = "".join(f'{{"value":"v","partition":{index % partitions}}}\n' for index in range(10 * partitions))
    broker.klamm("produce", topic, "--json", lines=lines)
    broker.klamm("group", "reset", group, "--topic", topic, "--to", "earliest", "--execute")


def test_an_empty_broker_shows_commands_that_work_and_then_its_traffic(start, visit):
    broker = start(f"broker.rack={MARKUP}")
    console = visit(broker)
    expect(console.page.locator(".overview-health")).to_have_text("Healthy")
    console.audit("overview-empty")
    commands = {}
    for tool in ["curl", "kcat", "klamm"]:
        console.click(tool)
        expect(console.field("Command")).to_contain_text(re.compile(rf"(^|\| ){tool} "))
        commands[tool] = console.field("Command").inner_text()
    assert broker.url in commands["curl"] and broker.address in commands["kcat"] and broker.address in commands["klamm"]
    path = f"{pathlib.Path(KLAMM).parent}:{ENVIRONMENT['PATH']}"
    for command in commands.values():
        subprocess.run(["sh", "-ec", command], env=ENVIRONMENT | {"PATH": path}, check=True, capture_output=True)
    expect(stat(console, "Stored")).to_contain_text("3 records")
    expect(console.field("Command")).to_have_count(0)

    fill(broker, "orders", MARKUP)
    expect(console.page.get_by_role("list", name="Groups with most lag")).to_have_text(f"{MARKUP}10")
    expect(legend(console, "Lag")).to_contain_text("10")
    expect(console.page.get_by_role("list", name="Storage by class")).to_contain_text("disk 2 partitions")

    def shows_traffic():
        broker.call("POST", "/api/v1/topics/greetings/records", {"records": [{"value": "more"}]})
        return bool(re.search(r"Produced [1-9]", legend(console, "Throughput").text_content()))

    eventually(shows_traffic)
    expect(legend(console, "Latency")).to_contain_text(re.compile(r"p99 [\d.]+ m?s"))
    assert MARKUP in console.rows("Brokers")[0]
    console.audit("overview")


def test_counters_that_begin_anew_give_a_gap_and_no_negative_rate(broker, visit):
    sample = overview(broker)
    console = visit(broker, "?throughput=records")

    def shows(uptime_ms, records, expected):
        sample["brokers"][0]["metrics"] |= {"uptime_ms": uptime_ms, "produced_records": records, "connections": uptime_ms // 1000}
        pending = []
        console.page.route("**/api/v1/overview", lambda route: pending.append(route), times=1)
        # The page polls at once when it becomes visible.
        eventually(lambda: console.page.evaluate("document.dispatchEvent(new Event('visibilitychange'))") and bool(pending))
        console.page.route("**/api/v1/overview", lambda route: route.fulfill(status=503, json={"error": "between samples"}))
        pending[0].fulfill(json=sample)
        expect(stat(console, "Brokers ready")).to_contain_text(f"{uptime_ms // 1000} connections")
        assert expected in legend(console, "Throughput").text_content()

    expect(stat(console, "Brokers ready")).to_be_visible()
    shows(500_000, 2**53, "Produced")
    shows(502_000, 2**53 + 3, "Produced 1.5/s")
    shows(7_000, 10, "Produced –")  # A restart.
    shows(9_000, 210, "Produced 100/s")
    shows(11_000, 5, "Produced –")  # A deleted topic.
    expect(console.page.locator(".overview-health")).to_have_text("Unknown")


def test_the_cost_estimate_shows_its_window_and_warnings(broker, visit):
    estimate = broker.call("GET", "/api/v1/overview/cost")
    assert estimate["items"] == []
    item = {"item": "unknown_zone", "basis": "assumed", "quantity": 625, "unit": "GB", "price": 0.02, "monthly_dollars": 12.5}
    estimate |= {"window_ms": 300_000, "monthly_dollars": 12.5, "items": [item], "warnings": ["broker 2 is left out"]}
    console = visit(broker)
    console.page.route("**/overview/cost", lambda route: route.fulfill(json=estimate))
    console.page.reload()
    console.sees("$12.50 in 30 days, at the rates of the last 5 min")
    console.sees("Broker 2 is left out.")
    assert console.rows("Monthly cost") == [["Between zones: clients that name no zone", "assumed", "625", "GB", "$0.02", "$12.50"]]
    console.audit("overview-cost")


def test_the_configuration_is_searched_and_changed(broker, visit):
    key = "max.connections.per.ip"
    console = visit(broker, f"brokers?search={key}")

    def change(value):
        console.click(f"Change {key}")
        if value is None:
            console.dialog.get_by_role("checkbox").check()
        else:
            console.field("Value").fill(value)
        console.click("Save")

    def row():
        return next((cells[1:3] for cells in console.rows("Configuration") if cells[0].startswith(f"{key} ")), None)

    change(MARKUP)
    expect(console.dialog.get_by_role("alert")).to_contain_text(key)
    console.field("Value").fill("5000")
    console.click("Save")
    eventually(row, ["5000", "All brokers"])
    console.field("Search keys and values").fill("")
    console.audit("brokers")

    console.page.get_by_role("link", name="Broker 1").click()
    expect(stat(console, "Uptime")).to_be_visible()
    console.click("Changed")
    change("6000")
    eventually(row, ["6000", "This broker"])
    assert broker.call("GET", "/api/v1/configs?broker=1")[key] == "6000"
    console.audit("broker")
    change(None)
    eventually(row, ["5000", "All brokers"])
    broker.call("PATCH", "/api/v1/configs", {key: None})

    console.open("brokers/1?search=log.retention.ms")
    console.click("Change log.retention.ms")
    expect(console.dialog.get_by_role("button", name="Save")).to_be_disabled()
    console.click("Cancel")
    console.open("brokers/77")
    console.sees("The cluster has no such broker.")


def test_each_listener_is_shown_with_its_name(start, visit):
    listen = "listen={address},INSIDE://127.0.0.1:0"
    broker = start(listen, "listener.security.protocol.map=INSIDE:PLAINTEXT", "advertised.address=INSIDE://inside.example:9094")
    advertised = f"PLAINTEXT://{broker.address},INSIDE://inside.example:9094"
    configs = broker.call("GET", "/api/v1/configs?broker=1")
    assert (configs["advertised.listeners"], configs["listeners"]) == (advertised, f"PLAINTEXT://{broker.address},INSIDE://127.0.0.1:0")
    admin = AdminClient(broker.client())
    (described,) = admin.describe_configs([ConfigResource("broker", "1")]).values()
    assert described.result()["advertised.listeners"].value == advertised
    console = visit(broker, "brokers/1?search=listeners")
    console.sees(advertised)
    console.screenshot("broker-listeners")


def test_only_what_the_user_may_describe_counts(secured, visit):
    secured.call("PUT", "/api/v1/users/overseer", {"password": "overseer-secret"})
    fill(secured, "overview-hidden", "overview-hidden")

    def allow(resource):
        rule = {"principal": "User:overseer", "permission": "allow", "operation": "describe", "resource": resource}
        secured.call("POST", "/api/v1/acls", [rule])

    def counts():
        seen = overview(secured, "overseer:overseer-secret")
        return [seen[name] for name in ["topics", "groups", "records", "lag"]] + [len(seen["storage"])]

    assert secured.request("GET", "/api/v1/overview", login="overseer:overseer-secret")[0] in (401, 403)
    allow("cluster")
    assert counts() == [0, 0, 0, 0, 0]
    console = visit(secured, user="overseer")
    console.sees("No topic that you may describe has a record.")
    expect(console.field("Command")).to_contain_text(f"-b {secured.address} --as overseer:PASSWORD")
    console.open("brokers/1")
    expect(console.page.get_by_role("alert")).to_contain_text("Not allowed")
    allow("group:overview-hidden")
    assert counts() == [0, 1, 0, 0, 0]
    allow("topic:overview-hidden")
    assert counts() == [1, 1, 10, 10, 1]


def test_a_cluster_is_shown_whole_and_says_which_broker_hangs_or_is_gone(start, visit):
    brokers = start.cluster(3)
    fill(brokers[1], "orders", "readers", partitions=6)

    def summary(broker):
        seen = overview(broker)
        produced = sum(one["metrics"]["produced_records"] for one in seen["brokers"] if one["metrics"])
        # A batch that is sent again counts again.
        return seen["health"]["status"], [one["state"] for one in seen["brokers"]], seen["records"], seen["lag"], produced >= 60

    for broker in brokers.values():
        eventually(lambda broker=broker: summary(broker), ("healthy", ["ready"] * 3, 60, 60, True))
    controller = overview(brokers[1])["controller"]
    lost = next(id for id in brokers if id != controller)
    console = visit(brokers[controller])
    expect(stat(console, "Brokers ready")).to_contain_text("3 of 3")

    brokers[lost].process.send_signal(signal.SIGSTOP)
    os.waitpid(brokers[lost].process.pid, os.WUNTRACED)  # Its other threads run on until one has taken the signal.
    hanging = overview(brokers[controller])
    assert hanging["brokers"][lost - 1]["state"] in ("unresponsive", "gone")
    assert hanging["health"]["status"] != "healthy"

    brokers[lost].kill()
    reasons = console.page.get_by_role("list", name="Reasons")
    expect(reasons).to_contain_text(f"Broker {lost} is gone")
    expect(reasons).to_contain_text("6 partitions are under-replicated")
    expect(console.page.locator(".overview-health")).to_have_text("Degraded")
    expect(stat(console, "Groups")).to_contain_text("60 records behind")
    console.audit("overview-degraded")
    reasons.get_by_role("link", name=f"Show broker {lost}").click()
    console.sees("It has stopped, or sends no heartbeats.")


def test_the_brokers_page_checks_the_stored_records(start, visit):
    broker = start()
    fill(broker, "orders", "billing", partitions=3)
    console = visit(broker)
    console.page.get_by_role("link", name="Brokers", exact=True).first.click()
    console.click("Check records")
    expect(console.page.get_by_text("All records are intact")).to_be_visible()
    expect(console.page.get_by_text("Checked 3 partitions")).to_be_visible()
