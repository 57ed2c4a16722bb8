"""The list of clients, with real producers and consumers."""

import re

import confluent_kafka
from confluent_kafka import Consumer, Producer, TopicPartition
from harness import MARKUP
from klamm_harness import DEADLINE_S, eventually
from playwright.sync_api import expect


def writer(broker, client, topic, **more):
    producer = Producer(broker.client(**{"client.id": client, **more}))
    producer.produce(topic, b"record")
    assert producer.flush(DEADLINE_S) == 0
    return producer


def test_clients_are_listed_searched_and_sorted(broker, visit):
    broker.call("POST", "/api/v1/topics", {"name": "cl-orders", "partitions": 1, "configs": {"max.message.bytes": "200000"}})
    console = visit(broker, "clients?search=cl-")
    console.sees("No client matches")
    shop = f"cl-shop {MARKUP}"
    writers = [writer(broker, client, "cl-orders") for client in [shop, shop, "cl-bulk"]]
    reader = Consumer(broker.client(**{"client.id": "cl-reader", "group.id": "cl-billing"}))
    reader.assign([TopicPartition("cl-orders", 0, 0)])
    assert reader.poll(DEADLINE_S).value() == b"record"

    def row(client):
        return next((row for row in console.rows("Clients") if row[0].startswith(client)), [""] * 7)

    eventually(lambda: [row(client)[2] for client in [shop, "cl-reader"]], ["writes cl-orders", "reads cl-orders"])
    assert row(shop)[0].endswith(confluent_kafka.libversion()[0])
    assert re.fullmatch(r"ANONYMOUS127.0.0.1:\d+ at broker 1and \d more connections?", row(shop)[1])

    broker.call("PUT", "/api/v1/quotas", {"client": "cl-bulk", "produce": 10_000})
    writers[0].produce("cl-orders", b"x" * 300_000)
    writers[2].produce("cl-orders", b"x" * 150_000)
    console.click("Throttling")
    eventually(lambda: console.rows("Clients")[0][0].startswith("cl-bulk") and row("cl-bulk")[6].endswith("s/s"))
    console.click("Errors")
    eventually(lambda: console.rows("Clients")[0][0].startswith(shop) and "large" in row(shop)[5].lower())
    console.audit("clients")
    broker.call("PUT", "/api/v1/quotas", {"client": "cl-bulk"})

    console.field("Search clients").fill("CL-SHOP")
    eventually(lambda: len(console.rows("Clients")), 1)
    console.click("By connection")
    console.page.reload()
    eventually(lambda: [row[2] for row in console.rows("Clients")].count("writes cl-orders"), 2)
    console.page.get_by_role("link", name="cl-orders").first.click()
    expect(console.page.get_by_role("heading", name="cl-orders")).to_be_visible()
    reader.close()


def test_an_incomplete_list_says_so(broker, visit):
    broker.call("POST", "/api/v1/topics", {"name": "ci-orders"})
    writers = [writer(broker, f"ci-{index}", "ci-orders") for index in range(3)]
    console = visit(broker, "topics")

    def incomplete(route):
        response = route.fetch(url=route.request.url.replace("limit=500", "limit=1"))
        route.fulfill(json=response.json() | {"missing_brokers": [f"broker 2: {MARKUP}"]})

    console.page.route("**/api/v1/clients?*", incomplete)
    console.open("clients?search=ci-&by=connection")
    console.sees(f"Broker 2: {MARKUP}")
    total = broker.call("GET", "/api/v1/clients?search=ci-")["total"]
    assert total >= len(writers)
    console.sees(f"The list has 1 of {total} connections.")
    console.page.unroute_all(behavior="ignoreErrors")


def test_a_user_without_rights_sees_its_own_clients(secured, visit):
    logins = {user: {"sasl.username": user, "sasl.password": f"{user}-secret"} for user in ["admin", "guest"]}
    clients = [Producer(secured.client(**{"client.id": f"co-{user}", **login})) for user, login in logins.items()]
    for client in clients:
        client.list_topics(timeout=DEADLINE_S)
    console = visit(secured, user="guest")
    console.page.get_by_role("link", name="Clients").click()
    console.sees("You see your own connections")
    console.sees("co-guest")
    assert {row[1].split("127.")[0] for row in console.rows("Clients")} == {"guest"}
