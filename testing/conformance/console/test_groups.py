"""Groups: the list, a group's page and its changes, and why a consumer is stuck, with real consumers."""

import contextlib

import pytest
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from harness import MARKUP, segment
from klamm_harness import DEADLINE_S, eventually
from klamm_harness.streams_member import StreamsMember
from playwright.sync_api import expect


def fill(broker, topic, counts):
    """Creates a topic with so many records in each partition. The record at offset N is N minutes after 2017-07-14 02:40 UTC."""
    broker.call("POST", "/api/v1/topics", {"name": topic, "partitions": len(counts), "configs": {"retention.ms": "-1"}})
    produce(broker, topic, counts)


def produce(broker, topic, counts):
    producer = Producer(broker.client())
    for partition, count in enumerate(counts):
        for index in range(count):
            producer.produce(topic, b"record", partition=partition, timestamp=1_500_000_000_000 + index * 60_000)
    assert producer.flush(DEADLINE_S) == 0


def reset(broker, group, topic, to="earliest", **more):
    broker.call("POST", f"/api/v1/groups/{segment(group)}/reset", {"topic": topic, "to": to, "execute": True, **more})


def committed(broker, group):
    return [one["committed"] for one in broker.call("GET", f"/api/v1/groups/{segment(group)}/offsets")["offsets"]]


def causes(broker, group):
    return {one["cause"]: one["observed"] for one in broker.call("GET", f"/api/v1/groups/{segment(group)}/diagnosis")["findings"]}


@pytest.fixture
def consumer():
    """Starts a consumer that subscribes to a topic, and that commits only when it is told to."""
    with contextlib.ExitStack() as stack:

        def consumer(broker, group, topic, more=None):
            made = Consumer(broker.client(**{"group.id": group, "enable.auto.commit": False, "fetch.wait.max.ms": 50, **(more or {})}))
            stack.callback(made.close)
            made.subscribe([topic])
            return made

        yield consumer


def wait_for_assignment(member):
    def is_assigned():
        member.poll(0.05)
        return bool(member.assignment())

    eventually(is_assigned)


def test_the_list_is_searched_filtered_and_paged(broker, visit):
    fill(broker, "gl-orders", [3, 4])
    fill(broker, "gl-refunds", [5])
    for index in range(50):
        reset(broker, f"gl-billing-{index:02}", "gl-orders")
    reset(broker, "gl-billing-00", "gl-refunds")
    reset(broker, f"gl-workers {MARKUP}", "gl-refunds", {"offset": 1}, share=True)

    by_topic = broker.call("GET", "/api/v1/groups?topic=gl-refunds&details=true")
    assert (by_topic["total"], [one["lag"] for one in by_topic["groups"]]) == (2, [5, 4])
    plain = {"groups": [{"name": "gl-billing-00", "state": "Empty", "kind": "classic"}], "next": "gl-billing-00"}
    assert broker.call("GET", "/api/v1/groups?topic=gl-refunds&limit=1") == plain

    console = visit(broker, "groups")
    console.field("Search groups").fill("GL-")
    console.sees("50 of 51")
    eventually(lambda: console.rows("Groups")[0], ["gl-billing-00", "classic", "Empty", "0", "12"])
    console.click("Next")
    share = [[f"gl-workers {MARKUP}", "share", "Empty", "0", "4"]]
    eventually(lambda: console.rows("Groups"), share)
    console.audit("groups")
    console.click("Consumer")
    console.sees("No group matches")
    console.click("Share")
    console.page.get_by_role("link", name="gl-workers").click()
    eventually(lambda: console.rows("Partitions"), [["gl-refunds", "0", "no member", "1", "5", "4"]])
    console.click("Reset offsets")
    eventually(lambda: console.rows("Preview"), [["0", "1", "0", "Reads 1 again"]])
    console.confirm(share[0][0], "Reset")
    eventually(lambda: console.rows("Partitions"), [["gl-refunds", "0", "no member", "0", "5", "5"]])
    assert causes(broker, share[0][0]) == {"no_members": True}

    broker.call("DELETE", "/api/v1/topics/gl-refunds")
    eventually(lambda: [one.get("lag") for one in broker.call("GET", "/api/v1/groups?search=gl-billing-00&details=true")["groups"]], [7])
    assert causes(broker, "gl-billing-00") == {"no_members": True}


def test_offsets_are_reset_with_a_preview_and_deleted(broker, visit):
    group = f"gr/?#%@ {MARKUP}"
    fill(broker, "gr-orders", [5, 3])
    outsider = Consumer(broker.client(**{"group.id": group}))
    outsider.commit(offsets=[TopicPartition("gr-orders", 0, 2**62 + 1), TopicPartition("gr-orders", 1, 1)], asynchronous=False)
    outsider.close()

    console = visit(broker, f"groups/{segment(group)}/diagnosis")
    console.sees(f"gr-orders[0] starts at 0 and ends at 5; the group is at {2**62 + 1}.")
    console.click("Reset this offset")
    eventually(lambda: console.rows("Preview"), [["0", f"{2**62 + 1:,}", "0", f"Reads {2**62 + 1:,} again"]])
    console.click("Offset")
    console.field("Offset").fill(MARKUP)
    expect(console.dialog.get_by_role("alert")).to_contain_text("Offset")
    console.field("Offset").fill("4")
    eventually(lambda: [row[2] for row in console.rows("Preview")], ["4"])
    console.confirm(group, "Reset")
    expect(console.dialog).to_have_count(0)
    assert committed(broker, group) == [4, 1]

    console.page.get_by_role("link", name="Lag", exact=True).click()
    console.click("Reset offsets")
    console.click("Time")
    console.field("Time").fill("2017-07-14T02:42")
    eventually(lambda: console.rows("Preview"), [["0", "4", "2", "Reads 2 again"], ["1", "1", "2", "Skips 1"]])
    console.audit("group-reset")
    console.click("Latest")
    eventually(lambda: [row[2] for row in console.rows("Preview")], ["5", "3"])
    assert committed(broker, group) == [4, 1]
    produce(broker, "gr-orders", [0, 2])
    console.confirm(group, "Reset")
    eventually(lambda: console.rows("Differences"), [["1", "1", "3", "5"]])
    console.click("Done")

    fill(broker, "gr-refunds", [1])
    reset(broker, group, "gr-refunds")
    console.click("Delete offsets")
    console.confirm(group, "Delete")
    eventually(lambda: [row[0] for row in console.rows("Partitions")], ["gr-refunds"])
    console.click("Delete group")
    console.confirm(group, "Delete")
    expect(console.page.get_by_role("heading", name="Groups", exact=True)).to_be_visible()
    assert broker.request("GET", f"/api/v1/groups/{segment(group)}")[0] == 404


def test_a_partition_without_a_commit_shows_none_and_all_its_lag(broker, visit, consumer):
    fill(broker, "gn-orders", [5, 3])
    member = consumer(broker, "gn-billing", "gn-orders")
    wait_for_assignment(member)
    console = visit(broker, "groups/gn-billing")
    eventually(lambda: [row[3:] for row in console.rows("Partitions")], [["none", "5", "5"], ["none", "3", "3"]])
    expect(console.page.get_by_role("button", name="Delete offsets")).to_have_count(0)

    member.commit(offsets=[TopicPartition("gn-orders", 0, 4)], asynchronous=False)
    member.close()
    eventually(lambda: [row[2:] for row in console.rows("Partitions")], [["no member", "4", "5", "1"], ["no member", "none", "3", "3"]])
    expect(console.page.locator(".stats dd").first).to_have_text("4")
    console.audit("group-no-commit")
    console.click("Reset offsets")
    eventually(lambda: console.rows("Preview"), [["0", "4", "0", "Reads 4 again"], ["1", "–", "0", "First offset"]])
    console.click("Cancel")

    console.open("groups/gn-billing/diagnosis")
    console.sees("gn-orders[1] has 3 records, and the group has committed none")
    console.click("Reset this offset")
    console.confirm("gn-billing", "Reset")
    eventually(lambda: committed(broker, "gn-billing"), [4, 0])
    broker.call("DELETE", "/api/v1/groups/gn-billing/offsets/gn-orders?partition=1")
    assert committed(broker, "gn-billing") == [4, -1]
    console.open("groups/gn-billing")
    console.click("Delete offsets")
    console.confirm("gn-billing", "Delete")
    expect(console.dialog).to_have_count(0)
    assert broker.request("GET", "/api/v1/groups/gn-billing/offsets")[1].get("offsets", []) == []


def test_an_open_transaction_is_named_and_aborted(broker, visit, consumer):
    fill(broker, "gt-payments", [2])
    reset(broker, "gt-ledger", "gt-payments", "latest")
    hanging = Producer(broker.client(**{"transactional.id": f"gt {MARKUP}", "transaction.timeout.ms": 600_000}))
    hanging.init_transactions(DEADLINE_S)
    hanging.begin_transaction()
    hanging.produce("gt-payments", b"never")
    assert hanging.flush(DEADLINE_S) == 0
    produce(broker, "gt-payments", [1])
    member = consumer(broker, "gt-ledger", "gt-payments", {"isolation.level": "read_committed"})
    wait_for_assignment(member)

    console = visit(broker, "groups/gt-ledger/diagnosis")
    console.sees("An open transaction holds the group back")
    console.sees(f"The transaction of gt {MARKUP} has been open for")
    console.sees("In gt-payments[0] it begins at offset 2; the group is at 2.")
    console.audit("group-diagnosis")
    [finding] = broker.call("GET", "/api/v1/groups/gt-ledger/diagnosis")["findings"]
    earlier = {"topic": "gt-payments", "partition": 0, "producer": finding["transaction"]["producer"], "offset": 1}
    assert broker.request("POST", "/api/v1/transactions/abort", earlier)[0] == 404
    assert member.poll(0) is None

    console.click("Abort transaction")
    console.confirm(f"gt {MARKUP}", "Abort")
    console.sees("No cause was found")
    assert member.poll(DEADLINE_S).offset() == 3
    with pytest.raises(KafkaException):
        hanging.commit_transaction(DEADLINE_S)


def test_a_quota_and_a_partition_without_a_member_are_named(broker, visit, consumer):
    fill(broker, "gq-orders", [30, 12])
    fill(broker, "gq-refunds", [7])
    for topic in ["gq-orders", "gq-refunds"]:
        reset(broker, "gq-billing", topic)
    client = f"gq {MARKUP}"
    wait_for_assignment(consumer(broker, "gq-billing", "gq-orders", {"client.id": client, "group.protocol": "consumer"}))
    eventually(lambda: causes(broker, "gq-billing"), {"unassigned_partition": True})
    broker.call("PUT", "/api/v1/quotas", {"client": client, "fetch": 1000})

    console = visit(broker, "groups/gq-billing")
    reader = f"{client} 127.0.0.1"
    rows = [["gq-orders", "0", reader, "0", "30", "30"], ["gq-orders", "1", reader, "0", "12", "12"]]
    eventually(lambda: console.rows("Partitions"), [*rows, ["gq-refunds", "0", "no member", "0", "7", "7"]])
    produce(broker, "gq-orders", [8])
    expect(console.page.get_by_role("figure", name="Lag over time")).to_contain_text("gq-orders 50")
    console.audit("group")
    console.click("Reset offsets")
    console.sees("The group has 1 member. Stop its consumers first.")
    console.click("Cancel")
    console.page.get_by_role("link", name="Members").click()
    eventually(lambda: [row[1:] for row in console.rows("Members")], [["127.0.0.1", "gq-orders 0, 1", "50"]])
    console.audit("group-members")

    console.page.get_by_role("link", name="Why is this consumer stuck?").click()
    console.sees("gq-refunds[0] has a lag of 7 and no member.")
    console.sees(f"Client {client} is limited to fetching 1000 bytes a second")
    expect(console.page.get_by_role("link", name="Show clients")).to_have_attribute("href", "#/clients?sort=throttled")
    expect(console.page.get_by_role("link", name="Show quotas")).to_have_attribute("href", "#/access/quotas")
    console.screenshot("group-findings")
    broker.call("PUT", "/api/v1/quotas", {"client": client})
    console.click("Delete offsets")
    console.confirm("gq-billing", "Delete")
    console.sees("No cause was found")


def test_a_rebalance_names_the_member_that_does_not_poll(broker, visit, consumer):
    fill(broker, "gb-orders", [1, 1])
    members = []
    for protocol in ["classic", "consumer"]:
        more = {"group.protocol": protocol, "client.id": "sleeper"}
        sleeper = consumer(broker, f"gb-{protocol}", "gb-orders", more)
        # With a callback, partitions are given up only in a poll.
        sleeper.subscribe(["gb-orders"], on_revoke=lambda *_: None)
        wait_for_assignment(sleeper)
        members += [sleeper, consumer(broker, f"gb-{protocol}", "gb-orders", more | {"client.id": "newcomer"})]
    console = visit(broker, "groups/gb-classic/diagnosis")
    console.sees("Its state is PreparingRebalance.")
    console.sees("(client sleeper at 127.0.0.1) takes part.")
    console.open("groups/gb-consumer/diagnosis")
    console.sees("(client sleeper at 127.0.0.1) is still at epoch")
    # The newcomers could not leave while their joins wait for the sleepers.
    for member in members:
        member.close()


def test_a_user_without_rights_sees_why(secured, visit):
    fill(secured, "gs-orders", [2])
    for group in ["gs-hidden", "gs-shown"]:
        reset(secured, group, "gs-orders")
    hanging = Producer(secured.client(**{"transactional.id": "gs-writer", "transaction.timeout.ms": 600_000}))
    hanging.init_transactions(DEADLINE_S)
    hanging.begin_transaction()
    hanging.produce("gs-orders", b"open")
    assert hanging.flush(DEADLINE_S) == 0

    def allow(operation, resource):
        acl = {"principal": "User:gs-user", "permission": "allow", "operation": operation, "resource": resource}
        secured.call("POST", "/api/v1/acls", [acl])

    login = "gs-user:gs-user-secret"
    secured.call("PUT", "/api/v1/users/gs-user", {"password": "gs-user-secret"})
    allow("describe", "cluster")
    allow("describe", "group:gs-shown")
    console = visit(secured, "groups?search=gs-", user="gs-user")
    eventually(lambda: [[row[0], *row[3:]] for row in console.rows("Groups")], [["gs-shown", "0", "–"]])
    assert secured.request("GET", "/api/v1/groups?topic=gs-orders", login=login)[0] == 403
    console.open("groups/gs-hidden")
    expect(console.page.get_by_role("alert")).to_contain_text("Not allowed")

    allow("describe", "topic:gs-orders")
    console.open("groups/gs-shown/diagnosis")
    console.sees("Quotas: that needs DescribeConfigs on the cluster.")
    console.sees("Topic gs-orders seems to have an open transaction.")
    allow("read", "topic:gs-orders")
    console.open("groups/gs-shown/members")
    console.click("Delete group")
    console.confirm("gs-shown", "Delete")
    expect(console.dialog.get_by_role("alert")).to_contain_text("Not allowed")

    [found] = [one for one in secured.call("GET", "/api/v1/groups/gs-shown/diagnosis", login=login)["findings"] if one["transaction"]]
    assert found["transaction"]["id"] is None
    abort = {"topic": "gs-orders", "partition": 0, "producer": found["transaction"]["producer"], "offset": 2}
    assert secured.request("POST", "/api/v1/transactions/abort", abort, login=login)[0] == 403
    hanging.commit_transaction(DEADLINE_S)


def test_a_streams_group_shows_why_it_is_not_ready_and_then_its_tasks(broker, visit):
    broker.call("PATCH", "/api/v1/groups/gk-counts/configs", {"streams.initial.rebalance.delay.ms": "0"})
    member = StreamsMember(broker.address, "gk-counts", "gk-clicks")
    eventually(member.heartbeat, 0)
    console = visit(broker, "groups/gk-counts/diagnosis")
    console.sees("Source topic gk-clicks does not exist.")
    console.page.get_by_role("link", name="Show topology").click()
    eventually(lambda: console.rows("Subtopologies"), [["0", "gk-clicks", "none", "gk-counts-changelog"]])

    fill(broker, "gk-clicks", [0, 0])
    console.page.get_by_role("link", name="Tasks", exact=True).click()
    eventually(lambda: (member.heartbeat(), [row[2:] for row in console.rows("Tasks")]), (0, [["0_0, 0_1", "none", "none"]]))
    console.sees("process-only")
    console.audit("group-tasks")
