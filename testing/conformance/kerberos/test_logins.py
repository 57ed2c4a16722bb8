"""Java's client and librdkafka log in. A test with the fixture `broker` runs against both Apache Kafka and Klamm."""

import re

import pytest
from brokers import SHORT_NAMES, Klamm, as_old_client, kcat
from klamm_harness import ORACLE, claim_address, start_together


@pytest.mark.parametrize(("principal", "name"), SHORT_NAMES.items())
def test_rules_give_the_short_name(kdc, broker, java, principal, name):
    assert broker.visible_topics(kdc.kinit(principal)) == [name]
    assert set(java("topics", principal, "--list").splitlines()) & set(SHORT_NAMES.values()) == {name}


def test_a_principal_without_a_short_name_is_refused(kdc, broker):
    assert re.search("Disconnected|no short name", broker.refusal(kdc.kinit("unmapped")))


def test_a_user_without_rights_is_denied(kdc, broker):
    cache = kdc.kinit("guest")
    assert broker.visible_topics(cache) == []
    assert "Topic authorization failed" in kdc.run(*kcat(broker.sasl), "-C", "-e", "-t", "alice", KRB5CCNAME=cache).stderr


def test_java_reauthenticates(kdc, broker):
    tool = ORACLE, "tool", "org.apache.kafka.tools.ProducerPerformance", "--bootstrap-server", broker.short
    # The tool's start counts towards its run, so on a slow machine a short run ends within its first session.
    for records in (40, 150, 500):
        flags = f"--topic alice --num-records {records} --throughput 10 --record-size 1 --print-metrics"
        output = kdc.check(*tool, "--command-config", kdc.client_file("alice"), *flags.split(), **kdc.java_variables)
        totals = {name: float(value) for name, value in re.findall(r"producer-metrics:(\S+)-total:\S+\s*: (\S+)", output)}
        assert totals["failed-reauthentication"] == totals["record-error"] == 0
        if totals["successful-reauthentication"] > 0:
            return
    pytest.fail("the producer never reauthenticated")


def test_tokens_without_request_headers(kdc, broker):
    assert broker.visible_topics(kdc.kinit("alice"), *as_old_client("0.10.0")) == ["alice"]


def test_tokens_without_a_handshake(kdc, klamm):
    assert klamm.visible_topics(kdc.kinit("alice"), *as_old_client("0.9.0")) == ["alice"]


def test_a_ticket_works_while_the_kdc_is_down(kdc, broker):
    cache = kdc.kinit("alice")
    broker.visible_topics(cache)
    with kdc.stopped():
        assert broker.visible_topics(cache) == ["alice"]


def test_the_audit_log_has_the_short_name(kdc, klamm):
    klamm.visible_topics(kdc.kinit("audited/desk"))
    klamm.await_line("User:audited")
    assert re.search(r"login succeeded.*GSSAPI.*User:audited\b(?!/)", klamm.process.log())


def test_three_brokers_with_a_restart(stack, kdc):
    brokers, cache = [Klamm(stack, kdc) for _ in range(3)], kdc.kinit("alice")
    cluster = "cluster.brokers=" + ",".join(claim_address(stack) for _ in brokers)
    start_together([each.prepare(cluster, f"node.id={number}") for number, each in enumerate(brokers, 1)])
    brokers[0].create_topics()

    def produce(through, value):
        for partition in "012":
            kdc.check(*kcat(through.sasl), "-P", "-E", "-t", "alice", "-p", partition, stdin=f"{value}{partition}\n", KRB5CCNAME=cache)

    produce(brokers[0], "a")
    brokers[0].process.kill()
    produce(brokers[1], "b")
    brokers[0].process.start()
    values = kdc.check(*kcat(brokers[0].sasl), "-C", "-e", "-t", "alice", KRB5CCNAME=cache)
    assert set(values.split()) == {"a0", "a1", "a2", "b0", "b1", "b2"}
