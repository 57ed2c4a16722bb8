"""Klamm's command line and its mirrors log in with Kerberos."""

import json
import time

from brokers import Klamm
from kdc import REALM
from klamm_harness import KLAMM, wait_for

TICKET_LIFETIME_S = 8


def test_the_cli_uses_a_ticket_cache_or_a_keytab(kdc, broker):
    def topics(*flags):
        listing = kdc.check(KLAMM, "topic", "list", "-o", "json", "-b", broker.sasl, *flags, KRB5CCNAME=kdc.kinit("alice"))
        return [each["topic"] for each in json.loads(listing)]

    assert topics("--kerberos", "kafka") == ["alice"]
    assert topics("--command-config", kdc.client_file("BoB")) == ["bob"]


def test_the_cli_names_the_cause_of_a_failure(kdc, klamm):
    def error(*flags, **variables):
        return kdc.run(KLAMM, "topic", "list", "-b", klamm.sasl, *flags, **variables).stderr

    assert "ticket cache is unreadable" in error("--kerberos", "kafka")
    assert "the KDC does not know the principal" in error("--kerberos", "nothing", KRB5CCNAME=kdc.kinit("alice"))
    with kdc.stopped():
        assert "the KDC can't be reached" in error("--command-config", kdc.client_file("alice"))


def test_a_mirror_needs_the_operators_permission(kdc, kafka, klamm):
    done = kdc.run(KLAMM, "mirror", "start", "-b", klamm.plain, "--from", kafka.sasl, "--from-kerberos")
    assert "klamm.mirror.allowed.kerberos.hosts" in done.stderr


def test_a_mirror_outlives_its_tickets(stack, kdc, kafka):
    target, keytab = Klamm(stack, kdc), kdc.keytab("mirror", "-maxlife", f"{TICKET_LIFETIME_S}s")
    settings = "allowed.kerberos.hosts=localhost", f"kerberos.keytab={keytab}", f"kerberos.principal=mirror@{REALM}"
    target.start(*(f"klamm.mirror.{each}" for each in settings))
    start = KLAMM, "mirror", "start", "-b", target.plain, "--from", kafka.short, "--topics", "carol", "--from-config"
    assert "another principal" in kdc.run(*start, kdc.client_file("alice")).stderr
    kdc.check(*start, kdc.client_file("mirror"))
    # The first ticket expires, and so does each session that it has opened.
    time.sleep(TICKET_LIFETIME_S + 3)
    kdc.check("kcat", "-b", kafka.plain, "-P", "-t", "carol", stdin="late\n")
    consume = "kcat", "-b", target.plain, "-Xbroker.address.family=v4", "-C", "-e", "-t", "carol"
    wait_for("the record is copied", lambda: kdc.run(*consume).stdout == "late\n")
