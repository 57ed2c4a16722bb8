"""The page that shows the audit topic."""

import json

from conftest import SECURED
from harness import MARKUP, segment
from klamm_harness import eventually
from playwright.sync_api import expect
from web import cookie_of, log_in, session_of


def test_events_are_listed_searched_and_opened(start, visit):
    broker = start(*SECURED, "audit.topic=audit", login="admin:admin-secret")
    for user in ["auditor", MARKUP]:
        broker.call("PUT", f"/api/v1/users/{segment(user)}", {"password": f"{user}-secret"})
    rule = {"principal": "User:auditor", "permission": "allow", "operation": "read", "resource": "topic:audit"}
    broker.call("POST", "/api/v1/acls", [rule])
    broker.call("POST", "/api/v1/topics", {"name": "ledger"})
    assert broker.request("DELETE", "/api/v1/topics/ledger", login=f"{MARKUP}:{MARKUP}-secret")[0] == 403
    assert session_of(broker, cookie_of(log_in(broker, MARKUP)))["audit_topic"] is None
    eventually(lambda: "access denied" in str(broker.request("GET", "/api/v1/topics/audit/partitions/0/records")))

    console = visit(broker, user="auditor")
    console.page.get_by_role("link", name="Audit", exact=True).click()
    console.sees("password changed")
    console.audit("audit")
    console.page.get_by_label("Search events").fill("ledger")
    denied = [MARKUP, "127.0.0.1", "access denied", "topic ledger", "Failure"]
    created = ["admin", "127.0.0.1", "topic created", "topic ledger", "Success"]
    eventually(lambda: [row[1:] for row in console.rows("Events")], [denied, created])
    console.page.get_by_role("table", name="Events").get_by_role("link").first.click()
    console.page.reload()
    event = json.loads(console.dialog.locator("pre").inner_text())
    assert (event["class_uid"], event["actor"]["user"]["name"]) == (6003, MARKUP)
    console.check()
    console.click("Close")

    console.page.get_by_label("Search events").fill("journal")
    console.sees("No event matches.")
    broker.call("POST", "/api/v1/topics", {"name": "journal"})
    eventually(lambda: "journal" in str(broker.request("GET", "/api/v1/topics/audit/partitions/0/records")))
    console.click("Refresh")
    expect(console.page.get_by_role("table", name="Events")).to_contain_text("topic journal")
