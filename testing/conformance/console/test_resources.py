"""Resources as YAML, and the cluster's name."""

import codecs

from harness import MARKUP
from playwright.sync_api import expect
from test_records import downloaded


def topic(name, spec="partitions: 1"):
    return f"apiVersion: klamm.io/v1alpha1\nkind: KlammTopic\nmetadata: {{ name: {name} }}\nspec: {{ {spec} }}\n"


def state(broker, name):
    status, found = broker.request("GET", f"/api/v1/topics/{name}")
    return (len(found["partitions"]), found["configs"].get("retention.ms")) if status == 200 else None


def preview(console, yaml):
    console.field("YAML").fill(yaml)
    console.click("Preview")


def choose(console, data):
    console.page.locator("input[type=file]").set_input_files({"name": "kafka.yaml", "mimeType": "text/yaml", "buffer": data})


def test_risks_are_allowed_one_by_one_and_a_set_is_pruned(start, visit):
    broker = start("http.console.name=staging")
    console = visit(broker, "resources")
    apply = console.page.get_by_role("button", name="Apply", exact=True)
    console.field("Set").fill("shop")
    old = topic("old", "partitions: 1, deletionPolicy: Delete")
    preview(console, topic("orders", "partitions: 1, config: { retention.ms: 9000000 }") + "---\n" + old)
    console.sees("2 changes to make")
    assert state(broker, "orders") is None
    console.click("Apply")
    console.click("Apply")
    console.sees("2 changes made")
    assert state(broker, "orders") == (1, "9000000")

    preview(console, topic("orders", "partitions: 3, config: { retention.ms: 60000 }"))
    expect(console.page.get_by_role("list", name="Notes")).to_contain_text("old")
    for edit in [lambda: console.field("Set").fill("shop "), console.field("Prune what has left the set").check]:
        expect(apply).to_be_visible()
        edit()
        expect(apply).to_have_count(0)
        console.click("Preview")
    console.sees("2 changes to make")
    assert sorted(row[:2] for row in console.rows("Changes")) == [["delete", "topic old"], ["update", "topic orders"]]
    console.audit("resources-preview")
    console.click("Apply")
    console.field("Type the name to confirm").fill("staging")
    for risk in ["Allow the loss of records or schemas", "Allow keys to move to other partitions"]:
        expect(console.dialog.get_by_role("button", name="Apply")).to_be_disabled()
        console.field(risk).check()
    console.audit("resources-confirm")
    console.click("Apply")
    console.sees("2 changes made")
    assert (state(broker, "orders"), state(broker, "old")) == ((3, "60000"), None)


def test_a_stale_preview_is_not_applied(broker, visit):
    console = visit(broker, "resources")
    preview(console, topic("ys-orders", "partitions: 2"))
    console.click("Apply")
    broker.call("POST", "/api/v1/topics", {"name": "ys-orders", "partitions": 1})
    console.click("Apply")
    console.sees("Nothing was applied, because the cluster has changed")
    assert (console.rows("Changes")[0][0], state(broker, "ys-orders")) == ("update", (1, None))


def test_mistakes_stay_visible_and_files_are_decoded(broker, visit):
    console = visit(broker, "resources")
    preview(console, topic("yf-a", "partitons: 1").rstrip() + f" # {MARKUP}\n---\n" + topic("yf-b", "partitions: many"))
    alert = console.page.get_by_role("alert")
    expect(alert).to_contain_text("Line 4: ")
    console.field("YAML").press_sequentially("# edited")
    expect(alert).to_contain_text("Line 9: ")
    expect(alert.locator("code").first).to_contain_text(MARKUP)
    console.audit("resources-mistakes")

    marks = {"utf-8": codecs.BOM_UTF8, "utf-16-le": codecs.BOM_UTF16_LE, "utf-16-be": codecs.BOM_UTF16_BE}
    for encoding, mark in marks.items():
        for start in [mark, b""] if encoding == "utf-8" else [mark]:
            text = topic(f"yf-{encoding}-{len(start)}") + "# größer\n"
            choose(console, start + text.replace("\n", "\r\n").encode(encoding))
            expect(console.field("YAML")).to_have_value(text)
            console.click("Preview")
            console.sees(f"topic yf-{encoding}-{len(start)}")
    for encoding in ["latin-1", "utf-32", "utf-16-le", "utf-16-be"]:
        choose(console, "# größer".encode(encoding))
        expect(alert).to_contain_text("is not text in UTF-8")


def test_an_export_is_downloaded_and_a_read_only_console_only_previews(start, visit):
    broker = start("http.console=read-only")
    for name in ["shop.orders", "other"]:
        broker.call("POST", "/api/v1/topics", {"name": name, "partitions": 2})
    console = visit(broker, "resources/export")
    console.field("Prefix").fill("none.")
    console.click("Export")
    console.sees("No resource matches.")
    console.field("Prefix").fill("shop.")
    console.click("Export")
    yaml = downloaded(console, "Download").read_text()
    assert "shop.orders" in yaml and "other" not in yaml
    console.audit("resources-export")
    console.page.get_by_role("link", name="Apply").click()
    preview(console, yaml)
    console.sees("The cluster matches the resources.")
    preview(console, topic("new"))
    console.sees("1 change to make")
    expect(console.page.get_by_role("button", name="Apply")).to_have_count(0)


def test_the_cluster_is_named_in_the_header_the_title_and_destructive_dialogs(start, visit):
    name = f"production {MARKUP}"
    broker = start(f"http.console.name={name}")
    broker.call("POST", "/api/v1/topics", {"name": "orders"})
    console = visit(broker, "topics/orders")
    expect(console.page.get_by_role("banner")).to_contain_text(name)
    expect(console.page).to_have_title(f"orders · {name} · Klamm")
    console.click("Delete")
    expect(console.dialog).to_contain_text(f"Cluster: {name}")
    console.audit("cluster-name")
