"""The history that brokers keep for the overview's charts."""

import json
import re

from klamm_harness import eventually

FAST = "http.history.interval.ms=200"


def history(broker, login=None):
    return broker.call("GET", "/api/v1/overview/history", login=login)


def shape(broker):
    """A letter for each point: g for a gap, t for traffic, and q for none."""
    return "".join("g" if (rate := point["produced_records"]) is None else "t" if rate else "q" for point in history(broker)["points"])


def wait_for_shape(broker, pattern):
    eventually(lambda: bool(re.search(pattern, found := shape(broker))) or found)


def fill(broker, topic, partitions=1):
    """Ten records in each partition, and a group that is at their start."""
    broker.call("POST", "/api/v1/topics", {"name": topic, "partitions": partitions})
    records = [{"value": "v", "partition": index % partitions} for index in range(10 * partitions)]
    broker.call("POST", f"/api/v1/topics/{topic}/records", {"records": records})
    broker.call("POST", f"/api/v1/groups/{topic}/reset", {"topic": topic, "to": "earliest", "execute": True})


def test_charts_open_with_the_past(start, visit):
    broker = start(FAST)
    wait_for_shape(broker, "q")
    fill(broker, "orders")
    eventually(lambda: history(broker)["points"][-1]["lag"], 10)
    # The counters of a deleted topic are freed by the overview, which must not make the totals fall.
    broker.call("DELETE", "/api/v1/topics/orders")
    broker.call("GET", "/api/v1/overview")
    wait_for_shape(broker, f"^(?=q+t[tq]*$).{{{len(shape(broker)) + 2}}}")

    recorded = history(broker) | {"interval_ms": 10_000}
    rates = [None if 200 <= age < 215 else 700 + age % 90 * 10 for age in reversed(range(360))]
    recorded["points"] = [
        recorded["points"][-1] | {"age_ms": (359 - index) * 10_000, "produced_records": rate, "lag": rate and 2 * rate}
        for index, rate in enumerate(rates)
    ]
    console = visit(broker, "topics")
    console.page.route("**/overview/history", lambda route: route.fulfill(json=recorded))
    console.open("?throughput=records")
    chart = console.page.get_by_role("figure", name="Throughput")

    def hover_over_oldest_point():
        chart.locator(".u-over").hover(position={"x": 0.5, "y": 20})
        return chart.locator("figcaption").text_content()

    eventually(lambda: "Produced 1.59K/s" in hover_over_oldest_point())
    console.page.mouse.move(0, 0)
    console.audit("overview-history")
    console.click("5 min")
    eventually(lambda: bool(re.search(r"Produced 9\d0/s", hover_over_oldest_point())))


def test_totals_need_the_right_to_describe_everything(start, visit):
    broker = start(FAST, "listen=SASL_PLAINTEXT://{address}", "sasl.first.user=admin:admin-secret", login="admin:admin-secret")
    broker.call("PUT", "/api/v1/users/eve", {"password": "eve-secret"})
    wait_for_shape(broker, "q")

    def sees(permission, resource):
        rule = {"principal": "User:eve", "permission": permission, "operation": "describe", "resource": resource}
        broker.call("POST", "/api/v1/acls", [rule])
        points = history(broker, "eve:eve-secret")["points"]
        return [name for name in ["produce_latency", "produced_bytes", "lag"] if any(point[name] is not None for point in points)]

    assert broker.request("GET", "/api/v1/overview/history", login="eve:eve-secret")[0] == 401
    assert sees("allow", "cluster") == sees("allow", "topic:team.*") == ["produce_latency"]
    assert sees("allow", "topic:*") == ["produce_latency", "produced_bytes"]
    assert sees("allow", "group:*") == ["produce_latency", "produced_bytes", "lag"]
    # Such a topic may have existed within the hour.
    assert sees("deny", "topic:secret.*") == ["produce_latency"]
    visit(broker, user="eve").sees("Earlier throughput is shown only")


def test_a_cluster_keeps_its_history_across_a_restart_of_the_controller(start):
    brokers = start.cluster(3, FAST)
    eventually(lambda: [one["state"] for one in brokers[1].call("GET", "/api/v1/overview")["brokers"]], ["ready"] * 3)
    wait_for_shape(brokers[1], "qqq$")
    fill(brokers[1], "orders", partitions=6)
    for broker in brokers.values():
        eventually(lambda broker=broker: [point["lag"] for point in history(broker)["points"][-1:]], [60])
        listed = broker.call("GET", "/api/v1/topics?sort=size&details=true")["topics"][0]
        assert (listed["name"], listed["details"]["records"]) == ("orders", 60)
        assert broker.call("GET", "/api/v1/groups?sort=lag&details=true")["groups"][0]["lag"] == 60
        assert broker.call("GET", "/api/v1/configs?broker=2")["advertised.listeners"] == f"PLAINTEXT://{brokers[2].address}"
    brokers[2].call("POST", "/api/v1/topics/orders/truncate", {"all": True, "execute": True})
    assert {each["first"] for each in brokers[3].call("GET", "/api/v1/topics/orders")["partitions"]} == {10}

    controller = brokers[brokers[1].call("GET", "/api/v1/overview")["controller"]]
    for broker in brokers.values():
        wait_for_shape(broker, "t.*qqq$")
    controller.kill()
    controller.start()
    for broker in brokers.values():
        wait_for_shape(broker, "t[^t]*qqqg[gq]*q$")


def test_a_controller_without_http_keeps_the_history(start):
    brokers = start.cluster(3, FAST, "http=")
    controller = next(each["broker"] for each in json.loads(brokers[1].klamm("cluster", "brokers", "-o", "json")) if each["controller"])
    follower = brokers[controller % 3 + 1]
    follower.kill()
    follower.configs["http"] = follower.http
    follower.start()
    wait_for_shape(follower, "qqq$")
