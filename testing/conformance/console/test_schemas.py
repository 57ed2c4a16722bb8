"""The pages of the schema registry."""

import json

from harness import MARKUP, segment
from klamm_harness import eventually
from playwright.sync_api import expect

ITEM = {"name": "item", "type": "string"}


def record(name, *fields, **more):
    return json.dumps({"type": "record", "name": name, **more, "fields": fields})


def register(broker, subject, schema, **more):
    return broker.call("POST", f"/subjects/{segment(subject)}/versions", {"schema": schema, **more})


def test_a_subject_is_registered_checked_compared_and_deleted(broker, visit):
    subject, referred = f"evolving/{MARKUP}%2F?#", f"address {MARKUP}"
    route = f"/subjects/{segment(subject)}/versions"
    register(broker, referred, record("Address", {"name": "city", "type": "string"}))
    fields = [ITEM, {"name": "to", "type": "Address"}, {"name": "n", "type": "long", "default": 2**63 - 1}]
    console = visit(broker, "schemas")
    console.click("New subject")
    console.field("Subject").fill(subject)
    console.field("Schema").fill(record("Order", *fields, doc=MARKUP))
    console.click("Register")
    expect(console.dialog.get_by_role("alert")).to_contain_text("Address")
    console.click("Add a reference")
    console.field("Reference 1: name").fill("Address")
    console.field("Reference 1: subject").fill(referred)
    console.click("Register")
    eventually(lambda: console.rows("References"), [["Address", referred, "1"]])
    console.sees("9223372036854775807")
    console.audit("schema")

    console.page.get_by_role("link", name="Edit and check").click()
    text = console.page.get_by_role("textbox", name="Schema")
    assert json.loads(text.input_value())["fields"] == fields
    text.fill(record("Order", *fields, {"name": "price", "type": "double"}, doc=MARKUP))
    console.click("Check compatibility")
    expect(console.page.get_by_role("alert")).to_contain_text("price")
    console.audit("schema-editor")
    text.fill(record("Order", *fields, {"name": "price", "type": "double", "default": 0}))
    expect(console.page.get_by_role("alert")).to_have_count(0)
    console.click("Check compatibility")
    console.sees("level allows this schema")
    console.click("Register")
    console.sees("Delete version 2")
    assert broker.call("GET", f"{route}/2")["references"] == [{"name": "Address", "subject": referred, "version": 1}]

    console.page.get_by_role("link", name="Compare").click()
    expect(console.page.locator("ins", has_text="price")).to_be_visible()
    expect(console.page.locator("del", has_text="injected")).to_be_visible()
    console.audit("schema-difference")
    console.field("From").select_option("2")
    console.sees("No difference")

    for choice, level in [("FULL", "FULL"), ("The registry's default", "BACKWARD")]:
        console.click("Change level")
        console.field("Level").select_option(label=choice)
        console.click("Save")
        expect(console.dialog).to_have_count(0)
        console.sees(f"Compatibility: {level}")

    console.open(f"schemas/{segment(referred)}")
    eventually(lambda: console.rows("Referenced by"), [[subject, "1"], [subject, "2"]])
    console.page.get_by_role("link", name=subject).last.click()
    console.click("Delete version 2")
    console.confirm(subject, "Delete")
    expect(console.dialog).to_have_count(0)
    console.sees("Delete version 1")
    assert broker.call("GET", route) == [1]
    console.click("Delete subject")
    console.confirm(subject, "Delete")
    expect(console.dialog).to_have_count(0)
    console.click("Deleted")
    console.page.get_by_role("link", name=subject).click()
    console.click("Delete subject permanently")
    console.confirm(subject, "Delete")
    eventually(lambda: broker.request("GET", f"{route}?deleted=true")[0], 404)


def test_subjects_are_searched_and_paged_without_a_call_for_each(broker, visit):
    for number in range(51):
        register(broker, f"paged-{number:02}-value", '"string"')
    register(broker, "paged-json", '{"type": "object"}', schemaType="JSON")
    for fields in ["", "string item = 1;"]:
        register(broker, ":.other:paged-proto", f'syntax = "proto3"; message Order {{ {fields} }}', schemaType="PROTOBUF")
    console = visit(broker, "schemas?search=AGED-")
    eventually(lambda: [row[1] for row in console.rows("Subjects")], ["Avro"] * 50)
    console.audit("schemas")
    requests = []
    console.page.on("request", lambda request: requests.append(request.url))
    console.click("Next")
    rest = [["paged-50-value", "Avro", "1"], ["paged-json", "JSON Schema", "1"], [":.other:paged-proto", "Protobuf", "2"]]
    eventually(lambda: [row[:3] for row in console.rows("Subjects")], rest)
    assert len([url for url in requests if "/schemas" in url or "/subjects" in url]) == 1
    console.page.get_by_role("link", name=":.other:paged-proto").click()
    console.sees("string item = 1;")


def test_a_user_without_rights_sees_why(secured, visit):
    register(secured, "guarded-value", record("Order", ITEM))
    console = visit(secured, "schemas", "guest")
    console.sees("Only subjects that you may describe")
    console.click("New subject")
    console.field("Subject").fill("guest-value")
    console.field("Schema").fill('"string"')
    console.click("Register")
    expect(console.dialog.get_by_role("alert")).to_contain_text("Not allowed")
    console.open("schemas/guarded-value")
    expect(console.page.get_by_role("heading", name="guarded-value")).to_be_visible()
    expect(console.page.get_by_role("alert")).to_contain_text("Not allowed")
