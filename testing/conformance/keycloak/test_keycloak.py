"""Single sign-on through nginx, and Keycloak's access tokens in HTTP and in Kafka's protocol."""

import time
from contextlib import closing

from confluent_kafka import Consumer, KafkaError
from klamm_harness import wait_for
from provider import MANY_GROUPS

BY_EMAIL = {"sasl.oauthbearer.sub.claim.name": "email"}
FALLBACK = {"sasl.oauthbearer.fallback.claim.name": "client_id", "sasl.oauthbearer.fallback.prefix": "service/"}


def assert_sign_on_refused(broker, user, reason):
    browser = broker.browser()
    page = browser.sign_on(user)
    assert (page.status, reason in page.text, browser.session()["user"]) == (401, True, None), page


def subscribe(broker, user, errors, token=None):
    broker.klamm("acl", "allow", user, "read", "topic:billing")
    broker.klamm("acl", "allow", user, "read", "group:readers")
    settings = {"group.id": "readers", "auto.offset.reset": "earliest", "error_cb": lambda error: errors.append(error.code())}
    consumer = Consumer(broker.client_settings(token) | settings | {"reconnect.backoff.max.ms": 200})
    consumer.subscribe(["billing"])
    return closing(consumer)


def next_value(consumer):
    messages = []
    wait_for("a record arrives", lambda: messages.extend(consumer.consume(1, 0.2)) or messages)
    assert messages[0].error() is None
    return messages[0].value().decode()


def test_sign_on_and_logout(start):
    broker = start()
    broker.browser().call("GET", "/api/v1/topics").expect(401)
    browser, copy = broker.signed_on("alice"), broker.browser()
    for cookie in browser.cookies:
        copy.cookies.set_cookie(cookie)
    assert (copy.session()["user"], sorted(copy.session()["groups"])) == ("idp/alice", ["finance", "staff"])

    browser.call("DELETE", "/api/v1/session").expect(204)
    assert (browser.session()["user"], copy.session()["user"]) == (None, None)
    # The session at Keycloak remains, so the next sign-on shows no form.
    assert (browser.begin_sign_on().status, browser.session()["user"]) == (200, "idp/alice")


def test_groups_give_rights_through_acls_and_roles(start, provider):
    broker = start()
    broker.klamm("acl", "allow", "Group:finance", "read,write", "topic:billing")
    broker.klamm("acl", "allow", "Role:auditors", "read", "topic:shipping")
    alice, bob, records = broker.signed_on("alice"), broker.signed_on("bob"), {"records": [{"value": "paid"}]}
    assert alice.topics() == broker.kafka_topics(provider.token("alice")) == ["billing"]

    broker.klamm("role", "add", "auditors", "Group:staff")
    assert alice.topics() == broker.kafka_topics(provider.token("alice")) == ["billing", "shipping"]
    assert bob.topics() == broker.kafka_topics(provider.token("bob")) == []
    alice.call("POST", "/api/v1/topics/billing/records", records).expect()
    (failure,) = alice.call("POST", "/api/v1/topics/shipping/records", records).expect(422)["failed"]
    assert "TOPIC_AUTHORIZATION_FAILED" in failure["error"]


def test_many_groups_fit_into_default_buffers(start, provider):
    broker = start({"http.oidc.required.group": "staff"})
    broker.klamm("acl", "allow", f"Group:{MANY_GROUPS[0]}", "read", "topic:*")
    broker.klamm("acl", "deny", f"Group:{MANY_GROUPS[-1]}", "all", "topic:shipping")
    browser, token = broker.signed_on("carol"), provider.token("carol")
    assert browser.topics() == broker.kafka_topics(token) == ["billing"]
    browser.call("DELETE", "/api/v1/session").expect(204)
    assert browser.session()["user"] is None

    # nginx refuses a header above 8 KiB, but the console's login sends the token in the body.
    assert "Header Or Cookie Too Large" in broker.browser(token).call("GET", "/api/v1/topics").text
    browser.call("POST", "/api/v1/session", {"token": token}).expect()
    assert browser.topics() == ["billing"]


def test_sign_on_needs_required_group(start):
    broker = start({"http.oidc.required.group": "staff"})
    assert broker.signed_on("alice").session()["user"] == "idp/alice"
    assert_sign_on_refused(broker, "bob", "is not in the group staff")


def test_email_must_be_verified(start, provider):
    broker = start(BY_EMAIL | FALLBACK)
    broker.klamm("acl", "allow", "idp/alice@example.com", "read", "topic:billing")
    assert broker.signed_on("alice").topics() == broker.kafka_topics(provider.token("alice")) == ["billing"]
    assert_sign_on_refused(broker, "unverified", "verified")
    token = provider.token("unverified")
    assert broker.kafka_topics(token) is None
    broker.browser(token).call("GET", "/api/v1/topics").expect(401)


def test_prefix_separates_provider_admin_from_local_admin(start, provider):
    broker = start()
    browser = broker.signed_on("admin")
    assert browser.session()["user"] == "idp/admin"
    assert browser.topics() == broker.kafka_topics(provider.token("admin")) == []

    broker.configs["sasl.oauthbearer.sub.prefix"] = ""
    broker.restart()
    assert browser.session()["user"] is None
    assert_sign_on_refused(broker, "admin", "belongs to a user of this cluster")

    broker.configs["sasl.oauthbearer.shared.users"] = "admin"
    broker.restart()
    assert broker.signed_on("admin").topics() == broker.kafka_topics(provider.token("admin")) == ["billing", "shipping"]


def test_service_account_is_named_by_fallback_claim(start):
    broker = start(BY_EMAIL | FALLBACK)
    assert broker.kafka_topics() == []
    broker.klamm("acl", "allow", "idp/service/billing-app", "write", "topic:billing")
    assert broker.kafka_topics() == ["billing"]
    broker.produce("billing", "paid")

    del broker.configs["sasl.oauthbearer.fallback.claim.name"]
    broker.configs["sasl.oauthbearer.fallback.prefix"] = ""
    broker.restart()
    assert broker.kafka_topics() is None


def test_consumer_survives_broker_restart(start):
    broker, user, errors = start(), "idp/service-account-billing-app", []
    broker.klamm("acl", "allow", user, "write", "topic:billing")
    with subscribe(broker, user, errors) as consumer:
        broker.produce("billing", "before")
        assert next_value(consumer) == "before"
        consumer.commit(asynchronous=False)
        broker.restart()
        broker.produce("billing", "after")
        assert next_value(consumer) == "after"
    # Java's clients give up after such an error.
    assert KafkaError._AUTHENTICATION not in errors


def test_key_rotation_needs_no_restart(start, provider):
    broker = start()
    browser, first = broker.signed_on("alice"), provider.token("alice")
    assert broker.kafka_topics(first) == []

    provider.rotate_key()
    second = provider.token("alice")
    assert [broker.kafka_topics(token) for token in (second, first)] == [[], []]

    provider.rotate_key()
    assert [broker.kafka_topics(token) for token in (provider.token("alice"), second, first)] == [[], [], None]
    assert browser.session()["user"] == broker.signed_on("alice").session()["user"] == "idp/alice"


def test_revoke_ends_sessions_connections_and_tokens(start, provider):
    broker, token, errors = start(), provider.token("alice"), []
    alice, bob = broker.signed_on("alice"), broker.signed_on("bob")
    with subscribe(broker, "idp/alice", errors, token) as consumer:
        wait_for("the consumer joins", lambda: consumer.poll(0.2) or consumer.assignment())
        assert errors == []
        broker.klamm("user", "revoke", "idp/alice")
        revoked_s = int(time.time())
        wait_for("the consumer's next login is refused", lambda: consumer.poll(0.2) or KafkaError._AUTHENTICATION in errors)
        assert KafkaError._AUTHENTICATION in errors
    assert (alice.session()["user"], bob.session()["user"]) == (None, "idp/bob")
    broker.browser(token).call("GET", "/api/v1/topics").expect(401)

    # A revocation is no ban. A token's iat has whole seconds.
    wait_for("the next second begins", lambda: int(time.time()) > revoked_s)
    assert broker.signed_on("alice").topics() == broker.kafka_topics(provider.token("alice")) == ["billing"]
