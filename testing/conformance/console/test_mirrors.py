"""Mirrors: a move from one broker to another, a promotion by force, very large responses, and who may do what."""

import re
import subprocess

from confluent_kafka import Producer
from conftest import SECURED
from harness import MARKUP
from klamm_harness import eventually
from playwright.sync_api import expect

MIRRORS = "/api/v1/mirrors"
TOPICS = "/api/v1/topics"
# In a URL, it has to be escaped.
PASSWORD = "s3cret@/#%41"


def fill(broker, topic, values):
    broker.call("POST", TOPICS, {"name": topic, "partitions": 1})
    for value in values:
        broker.call("POST", f"{TOPICS}/{topic}/records", {"records": [{"value": value}]})


def end_of(broker, topic):
    return broker.call("GET", f"{TOPICS}/{topic}")["partitions"][0]["end"]


def stat(console, name):
    return console.scope().locator(".stats > div").filter(has=console.page.get_by_text(name, exact=True)).locator("dd")


def states(console):
    return [row[:2] + row[3:4] for row in console.rows("Mirrored topics")]


def link(console, name):
    console.page.get_by_role("link", name=name, exact=True).last.click()


def actions(console):
    return console.page.locator(".page-head").get_by_role("button")


def refused(console, text):
    expect(console.dialog.get_by_role("alert")).to_contain_text(text)


def choose(console, label, file):
    with console.page.expect_file_chooser() as chooser:
        console.dialog.get_by_role("group", name=label, exact=True).get_by_role("button").press("Enter")
    chooser.value.set_files(file)


def test_start_verify_promote_and_remove(start, visit, tmp_path):
    certificate, key = tmp_path / "source.pem", tmp_path / "source.key"
    request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=source"
    extensions = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=critical,CA:FALSE"]
    subprocess.run(["openssl", *request.split(), *extensions, "-out", certificate, "-keyout", key], capture_output=True, check=True)
    tls = [f"ssl.certificate.location={certificate}", f"ssl.key.location={key}", f"ssl.ca.location={certificate}"]
    tls += ["ssl.client.auth=required"]
    source = start("listen=SASL_SSL://{address}", f"sasl.first.user=admin:{PASSWORD}", *tls, login=f"admin:{PASSWORD}")
    target = start()
    for topic, values in [("orders", "abc"), ("payments", "d"), ("scratch", ""), ("taken", "")]:
        fill(source, topic, values)
    fill(target, "taken", "")
    source.call("POST", "/api/v1/groups/billing/reset", {"topic": "orders", "to": {"offset": 2}, "execute": True})
    source.call("POST", "/subjects/orders-value/versions", {"schema": '"string"'})

    console = visit(target, "topics")
    urls = []
    console.page.on("request", lambda request: urls.append(request.url))
    link(console, "Mirrors")
    console.sees("A mirror copies the topics of a Kafka")
    console.audit("mirrors-empty")
    console.click("Start a mirror")
    expect(console.field("Source")).to_be_focused()
    for label in ["Connect with TLS", "Log in by SASL", "ACLs"]:
        console.field(label).click()
    console.field("Mechanism").select_option("SCRAM-SHA-256")
    typed = {"Source": source.address, "User": "admin", "Password": "wrong", "Topics to leave out": "scr*", "Throttle": "2"}
    typed |= {"Sync interval": "200", "Schema registry": source.url, "Registry user": "admin", "Registry password": PASSWORD}
    for label, text in typed.items():
        console.field(label).fill(text)
    choose(console, "CA certificates", {"name": MARKUP, "mimeType": "text/plain", "buffer": b"\x30\x82"})
    refused(console, f"The file {MARKUP} is not PEM")
    choose(console, "CA certificates", certificate)
    choose(console, "Client key", key)
    console.sees("source.key")
    console.click("Show the plan")
    refused(console, "A client certificate and its key go together")
    choose(console, "Client certificate", certificate)
    expect(console.dialog.get_by_role("button", name="Remove")).to_have_count(3)
    console.audit("mirror-form")
    console.click("Show the plan")
    refused(console, re.compile("password|authentication", re.IGNORECASE))
    console.field("Password").fill(PASSWORD)
    console.click("Show the plan")

    eventually(lambda: console.rows("Planned topics"), [["orders", "1", "3"], ["payments", "1", "1"]])
    expect(console.dialog.get_by_role("list", name="What does not carry over")).to_contain_text("taken")
    assert [stat(console, name).text_content() for name in ["Groups", "ACLs", "Schemas"]] == ["1", "Skipped", "1"]
    console.audit("mirror-plan")
    assert target.call("GET", MIRRORS) == {"mirrors": []}
    console.click("Back")
    console.click("Show the plan")
    console.click("Start")
    eventually(lambda: states(console), [["orders", "Mirroring", "0"], ["payments", "Mirroring", "0"]])
    expect(stat(console, "Rate")).to_contain_text("Throttled to 2 MiB/s")
    console.click("Change")
    expect(console.field("Topics to leave out")).to_have_value("scr*")
    inputs = "[...document.querySelectorAll('input')].map(input => input.value)"
    kept = console.page.evaluate(f"JSON.stringify([location.href, localStorage, sessionStorage, document.body.outerHTML, {inputs}])")
    assert not [secret for secret in ["s3cret", key.read_text().splitlines()[1]] if secret in kept + "".join(urls)]
    console.click("Cancel")

    console.click("Verify")
    console.click("Verify")
    console.sees("1 difference")
    console.sees("topic:taken")
    console.sees("2 of 2 partitions compared, with 4 records")
    link(console, "Topics")
    link(console, "orders")
    console.sees("This topic is read-only")
    link(console, "default")
    console.click("Promote orders")
    console.click("Promote")
    console.sees("Writable: orders")
    console.click("Done")
    console.field("Search topics").fill("")
    eventually(lambda: states(console), [["payments", "Mirroring", "0"], ["orders", "Promoted", "–"]])
    target.call("POST", f"{TOPICS}/orders/records", {"records": [{"value": "e"}]})

    console.click("Promote")
    console.sees("This promotes 1 topic, and ends the mirror")
    console.click("Promote")
    refused(console, "topic:taken")
    console.field("Accept topic:taken").click()
    console.click("Try again")
    console.click("Done")
    expect(actions(console)).to_have_text(["Verify", "Remove"])
    console.click("Remove")
    console.confirm("default", "Remove")
    console.sees("No mirrors yet")
    assert [end_of(target, topic) for topic in ["orders", "payments"]] == [4, 1]


def test_obstacles_stop_resume_and_force(start, visit):
    source, target = start(), start()
    fill(source, "orders", "abc")
    target.call("PUT", f"{MIRRORS}/standby", {"source": {"bootstrap": [source.address]}, "sync_interval_ms": 200})
    console = visit(target, "mirrors")
    eventually(lambda: [row[:5] for row in console.rows("Mirrors")], [["standby", source.address, "Running", "1", "0"]])
    console.click("Start a mirror")
    console.field("Source").fill(source.address)
    console.field("Name").fill("standby")
    console.click("Show the plan")
    refused(console, "The mirror standby exists already")
    console.click("Cancel")

    link(console, "standby")
    console.click("Stop")
    console.sees("1 topic stays read-only")
    console.confirm("standby", "Stop")
    expect(console.dialog).to_have_count(0)
    eventually(lambda: states(console), [["orders", "Stopped", "–"]])
    console.click("Resume")
    console.field("Sync interval").fill("200")
    console.click("Show the plan")
    console.click("Resume")
    expect(console.dialog).to_have_count(0)
    eventually(lambda: states(console), [["orders", "Mirroring", "0"]])

    # Nothing of an open transaction is copied, so its records are the lag.
    producer = Producer(source.client(**{"transactional.id": "open", "transaction.timeout.ms": 600_000, "log_level": 0}))
    producer.init_transactions()
    producer.begin_transaction()
    for value in ["d", "e"]:
        producer.produce("orders", value)
    producer.flush()
    eventually(lambda: states(console), [["orders", "Mirroring", "2"]])
    console.click("Promote")
    expect(console.dialog.get_by_role("button", name="Force…")).to_have_count(0)
    console.click("Promote")
    refused(console, "open transaction")
    console.audit("mirror-obstacles")
    console.click("Force…")
    eventually(lambda: console.rows("Topics that are behind"), [["orders", "Mirroring", "2"]])
    console.audit("mirror-force")
    console.confirm("standby", "Promote by force")
    eventually(lambda: console.rows("Missing offsets"), [["orders", "0", "3", "5", "2"]])
    console.click("Done")
    console.sees("All topics are promoted")
    target.call("POST", f"{TOPICS}/orders/records", {"records": [{"value": "f"}]})
    assert end_of(target, "orders") == 4


def test_thousands_of_topics_foreign_text_and_large_offsets(broker, visit):
    """No source gives these cheaply, so the responses are canned."""
    large, odd = 2**63 - 1, 2**53 + 1
    topics = [{"name": f"t{n:04}", "state": "mirroring", "partitions": 3, "lag": 0, "brokers": [1, 2], "error": None} for n in range(5000)]
    topics[0] |= {"state": "promoted", "lag": None}
    topics[1] |= {"lag": large}
    topics[4000] |= {"error": "no leader"}
    topics[4999] |= {"state": "failed", "lag": None, "error": MARKUP}
    mirror = {"name": "big", "state": "running", "source": [MARKUP], "source_cluster_id": MARKUP, "security_protocol": "SSL", "skip": []}
    mirror |= {"include_topics": [MARKUP], "exclude_topics": [], "throttle": None, "lag": large, "bytes_per_second": 3 << 20}
    mirror |= {"seconds_left": 90, "synced_at_ms": 0, "error": MARKUP, "topics": topics, "missing_topics": []}
    mirror["warnings"] = [f"{n} \u202e{MARKUP}" for n in range(300)]
    verification = {"is_running": True, "started_at_ms": 0, "partitions": 8, "compared_partitions": 2, "records": 7, "bytes": 70, "lag": 0}
    verification |= {"differences": [], "discrepancies": [], "warnings": []}
    gaps = [{"topic": "t0001", "partition": n, "from": odd, "source_end": end} for n, end in enumerate([large, None])]
    sent = []

    def promote(route):
        sent.append(body := route.request.post_data_json)
        outcome = {"promoted": ["t0001"], "missing": gaps} if body["force"] else {"obstacles": [MARKUP]}
        route.fulfill(json={"promoted": [], "obstacles": [], "discrepancies": [], "missing": [], "warnings": []} | outcome)

    console = visit(broker, "nowhere")
    console.page.route(f"**{MIRRORS}/big", lambda route: route.fulfill(json=mirror))
    console.page.route(f"**{MIRRORS}/big/verification", lambda route: route.fulfill(json=verification))
    console.page.route(f"**{MIRRORS}/big/promotion", promote)
    console.open("mirrors/big")
    first = [[f"t4999{MARKUP}.", "Failed", "–"], ["t4000No leader.", "Held up", "0"], ["t0001", "Mirroring", f"{large:,}"]]
    eventually(lambda: states(console)[:3], first)
    stats = [stat(console, name).text_content() for name in ["Lag", "Rate", "Time left"]]
    assert stats == [f"{large:,}Offsets to copy", "3 MiB/s", "1.5 min"]
    console.click("Next")
    console.sees("101 to 200 of 5,000")
    console.page.keyboard.press("/")
    console.page.keyboard.type("T4")
    console.sees("1 to 100 of 1,000")
    console.click("With problems")
    eventually(lambda: states(console), first[:2])
    console.audit("mirror")
    console.click("Show all 300")
    console.sees(f"299 \\u202e{MARKUP}")
    console.click("Show fewer")

    console.click("Promote")
    console.click("Chosen topics")
    expect(console.dialog.get_by_role("button", name="Promote", exact=True)).to_be_disabled()
    console.field("Topics").fill("t000*, t*999")
    console.sees("14 topics: t0001, t0002, t0003, t0004, t0005 and 9 more")
    console.click("Promote")
    refused(console, MARKUP)
    console.field("Topics").fill("t0001 t0002 t4000")
    expect(console.dialog.get_by_role("button", name="Force…")).to_have_count(0)
    console.click("Promote")
    console.click("Force…")
    eventually(lambda: console.rows("Topics that are behind"), [["t4000", "Held up", "Unknown"], ["t0001", "Mirroring", f"{large:,}"]])
    console.confirm("big", "Promote by force")
    missing = [["t0001", "0", f"{odd:,}", f"{large:,}", f"{large - odd:,}"], ["t0001", "1", f"{odd:,}", "Unknown", "Unknown"]]
    eventually(lambda: console.rows("Missing offsets"), missing)
    chosen = ["t0001", "t0002", "t4000"]
    assert [(body["topics"], body["force"]) for body in sent] == [(["t000*", "t*999"], False), (chosen, False), (chosen, True)]
    console.audit("mirror-promoted")
    with console.page.expect_download() as download:
        console.click("Save as CSV")
    assert download.value.path().read_text().splitlines()[1:] == [f'"t0001",0,{odd},{large}', f'"t0001",1,{odd},']
    console.click("Done")

    link(console, "Verification")
    expect(console.page.get_by_role("progressbar")).to_have_attribute("value", "2")
    verification |= {"is_running": False, "compared_partitions": 8, "differences": [{"topic": "t4999", "partition": 2, "reason": MARKUP}]}
    console.sees("1 partition differs")
    assert console.rows("Differences") == [["t4999", "2", f"{MARKUP}."]]
    console.audit("mirror-verification")
    link(console, "Settings")
    eventually(lambda: console.rows("Settings")[:2], [["Source", MARKUP], ["Source's cluster id", MARKUP]])


def test_rights_and_read_only_mode(start, visit):
    source, target = start(), start(*SECURED, "http.console=read-only", login="admin:admin-secret")
    fill(source, "orders", "a")
    target.call("PUT", f"{MIRRORS}/default", {"source": {"bootstrap": [source.address]}, "sync_interval_ms": 200})
    target.call("PUT", "/api/v1/users/viewer", {"password": "viewer-secret"})
    rule = {"principal": "User:viewer", "permission": "allow", "operation": "describe", "resource": "cluster"}
    target.call("POST", "/api/v1/acls", [rule, rule | {"resource": "topic:orders"}])

    console = visit(target, "mirrors", "viewer")
    expect(console.page.get_by_role("alert")).to_contain_text("Not allowed")
    expect(actions(console)).to_have_count(0)
    target.call("POST", "/api/v1/acls", [rule | {"operation": "describeconfigs"}])
    console.open("mirrors/default")
    eventually(lambda: states(console), [["orders", "Mirroring", "0"]])
    expect(console.page.locator(".page-head, td").get_by_role("button")).to_have_text(["Verify"])
    link(console, "Verification")
    console.sees("No verification")
    console.click("Verify")
    console.click("Verify")
    refused(console, "Not allowed")
    target.call("POST", "/api/v1/acls", [rule | {"operation": "alter"}])
    console.click("Verify")
    console.sees("No differences")
    console.open("mirrors/none")
    expect(console.page.get_by_role("alert")).to_contain_text("Not found")
