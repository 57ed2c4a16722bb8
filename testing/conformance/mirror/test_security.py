"""Logins at the source, the rights on both sides, what is copied beside topics, and secrets."""

import json
import types
from collections.abc import Callable

import pytest
from clusters import Klamm, assert_equal, klamm, numbered
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from klamm_harness import Launcher, claim_address, eventually
from mirrors import Mirror

PASSWORD = "s3cret-of-the-mirror"
ADMIN = "admin:admin-secret"
SECURED = ["listen=SASL_PLAINTEXT://{address}", f"sasl.first.user={ADMIN}"]


def listed(broker, what):
    return sorted(json.loads(broker.klamm(what, "list", "-o", "json")), key=str)


@pytest.fixture(scope="module")
def secured(tmp_path_factory, target):
    """A source whose second listener wants TLS, a certificate and a login. The user mirror has the rights that the runbook names."""
    certs = tmp_path_factory.mktemp("certs")
    target.klamm("cert", "dev", "--out", str(certs))
    (certs / "password").write_text(PASSWORD)
    with Launcher(tmp_path_factory.mktemp("secured"), Klamm) as start:
        address = claim_address(start.stack)
        tls = [f"ssl.certificate.location={certs}/broker.pem", f"ssl.key.location={certs}/broker.key", f"ssl.ca.location={certs}/ca.pem"]
        listeners = [f"listen=SASL_PLAINTEXT://{{address}},SASL_SSL://{address}", "listener.name.sasl_ssl.ssl.client.auth=required"]
        broker = start(*SECURED, *listeners, *tls, login=ADMIN)
        for user in ["mirror", "reader"]:
            broker.klamm("user", "set", user, lines=PASSWORD)
        broker.klamm("acl", "allow", "mirror", "read,describeconfigs", "topic:*")
        broker.klamm("acl", "allow", "mirror", "describe", "group:*")
        broker.klamm("acl", "allow", "mirror", "describe,describeconfigs", "cluster")
        flags = ["--from-tls-ca", certs / "ca.pem", "--from-tls-cert", certs / "client.pem", "--from-tls-key", certs / "client.key"]
        yield types.SimpleNamespace(broker=broker, address=address, certs=certs, tls=flags)


def test_tls_scram_and_a_certificate_and_no_output_has_a_secret(secured, start, mirror_of, name):
    source, target = secured.broker, start("klamm.log=debug")
    source.create(name)
    source.produce(name, numbered(3))
    mirror = mirror_of(source, target)
    mirror.address = secured.address
    login = [*mirror.flags(), "--from-user", "mirror", "--from-mechanism", "SCRAM-SHA-512"]
    runs = [
        mirror.run("start", *login, *secured.tls, KLAMM_MIRROR_PASSWORD=f"{PASSWORD}-wrong"),
        mirror.run("start", *login, *secured.tls[:2], KLAMM_MIRROR_PASSWORD=PASSWORD),
        mirror.run("start", *login, *secured.tls[2:], KLAMM_MIRROR_PASSWORD=PASSWORD),
    ]
    for refused, cause in zip(runs, ["invalid credentials", "a client certificate", "certificate"], strict=True):
        assert refused.returncode == 1 and cause in refused.stderr, refused
    assert target.call("GET", "/api/v1/mirrors") == {"mirrors": []}

    runs.append(mirror.run("start", *login, *secured.tls, KLAMM_MIRROR_PASSWORD=PASSWORD))
    assert runs[-1].returncode == 0, runs[-1].stderr
    target.restart()
    source.produce(name, numbered(3, "later"))
    assert_equal(source, target, name)
    assert mirror.status()["security_protocol"] == "SASL_SSL"
    mirror.catch_up()
    runs += [mirror.run(*command, *form) for command in [["status"], ["verify", "--accept", "acls"]] for form in [[], ["-o", "json"]]]
    shown = [target.klamm("config", "show"), target.klamm("topic", "describe", name, "--defaults"), json.dumps(mirror.status())]
    runs.append(mirror.run("stop"))
    assert [run.returncode for run in runs[3:]] == [0] * 6
    key = (secured.certs / "client.key").read_text().splitlines()[1]
    for text in [*shown, *(run.stdout + run.stderr for run in runs), target.log(), source.log()]:
        assert PASSWORD not in text and key not in text


def test_a_clients_properties_and_a_changed_password(secured, target, mirror_of, name, tmp_path):
    source = secured.broker
    source.create(name)
    source.klamm("user", "set", name, lines="first")
    source.klamm("acl", "allow", name, "read,describeconfigs", f"topic:{name}*")
    (tmp_path / "client.properties").write_text(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n"
        f'sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \\\n username="{name}" password="first";\n'
    )
    mirror = mirror_of(source)
    warnings = "\n".join(mirror.start("--from-config", tmp_path / "client.properties")["warnings"])
    assert "ACLs" in warnings and "quotas" in warnings  # which this user may not read
    source.produce(name, numbered(3))
    assert_equal(source, target, name)

    source.klamm("user", "set", name, lines="second")
    source.restart()
    eventually(lambda: "AUTHENTICATION_FAILED" in (mirror.status()["error"] or ""))
    source.produce(name, numbered(3, "later"))
    (tmp_path / "password").write_text("second\n")
    mirror.start("--from-user", name, "--from-password-file", tmp_path / "password")
    assert_equal(source, target, name)


def test_acls_and_quotas_follow_and_the_targets_own_stay(secured, start, mirror_of, name):
    source, target = secured.broker, start(*SECURED, login=ADMIN)
    source.create(name)
    source.produce(name, numbered(3))
    source.commit(name, name, 2)
    source.klamm("acl", "allow", "alice", "read,write", "topic:orders-*")
    source.klamm("acl", "deny", "alice", "write", "topic:orders-eu", "--host", "10.0.0.1")  # The topic is left out.
    source.klamm("quota", "set", "--user", "alice", "--produce", "1000000", "--fetch", "2000000")
    source.klamm("quota", "set", "--user", "*", "--client", "batch", "--requests", "50")
    mirror = mirror_of(source, target)
    plan = mirror.start("--from-user", "mirror", "--from-password-file", secured.certs / "password")
    assert (plan["acls"], plan["groups"]) == (len(listed(source, "acl")), 1) and plan["quotas"] > 0
    users, _never_copied = plan["warnings"]  # So no right is missing.
    assert "SCRAM" in users and "reader" in users

    def follows(what):
        eventually(lambda: listed(target, what), listed(source, what))

    follows("acl")
    follows("quota")
    eventually(lambda: target.committed(name), {(name, 0): (2, "")})
    target.restart()  # It has to remember what the mirror added.
    source.klamm("acl", "remove", "alice", "write", "topic:orders-*")
    source.klamm("quota", "set", "--user", "alice", "--produce", "3000000")
    source.klamm("quota", "delete", "--user", "*", "--client", "batch")
    follows("acl")
    follows("quota")

    target.klamm("acl", "allow", "ours", "read", "topic:orders")
    target.klamm("quota", "set", "--user", "ours", "--fetch", "1000000")
    mirror.sync()
    assert "ours" in str(listed(target, "acl")) and "ours" in str(listed(target, "quota"))


def test_the_members_of_roles_follow_the_source(start, mirror_of, name):
    source, target = (start("authorization=acls", "super.users=User:ANONYMOUS") for _ in range(2))
    source.create(name)
    for role in ["analysts", "auditors"]:
        source.klamm("role", "add", role, "alice", "Group:finance")
        source.klamm("acl", "allow", f"Role:{role}", "read", f"topic:{name}")
    mirror = mirror_of(source, target)
    target.klamm("role", "add", "analysts", "alice")
    mirror.start()
    eventually(lambda: listed(target, "role"), listed(source, "role"))
    source.klamm("role", "remove", "analysts", "alice")
    source.klamm("role", "delete", "auditors")
    eventually(lambda: listed(target, "role"), listed(source, "role"))
    assert mirror.json("verify")["discrepancies"] == []
    target.klamm("role", "add", "analysts", "bob")
    assert mirror.discrepancies() == ["acl:Role:analysts"]


def test_the_dry_run_names_the_rights_that_are_missing(secured, mirror_of, name):
    source = secured.broker
    source.create(name)
    source.klamm("acl", "allow", "reader", "describe,describeconfigs", f"topic:{name}")
    plan = mirror_of(source).start("--dry-run", "--from-user", "reader", "--from-password-file", secured.certs / "password")
    warnings = "\n".join(plan["warnings"])
    assert f"the right Read on topics {name}" in warnings and "groups that it may not describe are hidden" in warnings


def test_missing_rights_and_users_fail_the_gates(start: Callable[..., Klamm], name: str) -> None:
    source, target = (start(*SECURED, login=ADMIN) for _ in range(2))
    for topic in [name, f"{name}-secret"]:
        source.create(topic)
    source.produce(name, numbered(3))
    source.commit("billing", name, 1)
    source.klamm("user", "set", "mirror", lines=PASSWORD)
    source.klamm("acl", "allow", "mirror", "describe,describeconfigs", f"topic:{name}")
    mirror = Mirror(name, source, target)
    assert mirror.run("start", *mirror.flags(), "--from-user", "mirror", KLAMM_MIRROR_PASSWORD=PASSWORD).returncode == 0
    verification = mirror.json("verify", exits_with=1)
    assert {each["name"] for each in verification["discrepancies"]} - {"sync"} == {"topics", "groups", "acls", "users", "quotas"}
    assert "AUTHORIZATION_FAILED" in verification["differences"][0]["reason"]  # although no record was copied

    source.klamm("acl", "deny", "mirror", "all", f"topic:{name}-sec*")
    for operations, resource in [("read,describeconfigs", "topic:*"), ("describe,describeconfigs", "cluster")]:
        source.klamm("acl", "allow", "mirror", operations, resource)
    mirror.catch_up()
    assert mirror.discrepancies() == ["group:billing", "topics", "user:mirror"]
    assert "user:mirror" in mirror.obstacles("--accept=group:billing", "--accept=topics")
    target.klamm("user", "set", "mirror", lines=PASSWORD)
    assert mirror.discrepancies() == ["group:billing", "topics"]

    # The last known lag stays 0.
    source.klamm("acl", "deny", "mirror", "read", f"topic:{name}")
    eventually(lambda: "can't copy topic" in mirror.run("status", "--wait", "100ms").stderr)
    assert "sync" in mirror.discrepancies()


def test_the_mirrors_user_can_be_made_in_kafka(kafka, name):
    made = klamm(kafka, "user", "set", name, "--password", PASSWORD)
    assert made.returncode == 0, made.stderr
    eventually(lambda: any(name in line and "256" in line and "512" in line for line in klamm(kafka, "user", "list").stdout.splitlines()))
    assert klamm(kafka, "user", "delete", name).returncode == 0
    eventually(lambda: name in klamm(kafka, "user", "list").stdout, False)


def test_quotas_come_from_kafka(kafka, start, mirror_of, name):
    target = start()
    kafka.create(name)
    assert klamm(kafka, "quota", "set", "--client", name, "--fetch", 1_000_000).returncode == 0
    try:
        mirror = mirror_of(kafka, target)
        mirror.skipped = []
        mirror.start()
        eventually(lambda: name in target.klamm("quota", "list"))
    finally:
        klamm(kafka, "quota", "delete", "--client", name)
    eventually(lambda: name in target.klamm("quota", "list"), False)


@pytest.mark.parametrize("by_url", [False, True])
def test_schemas_keep_their_ids(by_url, start, mirror_of, name):
    """From the registry of a source that is a Klamm, or from another one."""
    source, target = start(), start()
    registry = start() if by_url else source
    theirs = SchemaRegistryClient({"url": registry.url})

    def register(subject, *fields):
        record = {"type": "record", "name": "Order", "fields": [{"name": field, "type": "int", "default": 0} for field in fields]}
        return theirs.register_schema(subject, Schema(json.dumps(record), "AVRO"))

    def versions(broker):
        return [(each["subject"], each["version"], each["id"], each["schema"]) for each in broker.call("GET", "/schemas")]

    register("gone-value", "x")
    for permanent in ["false", "true"]:
        registry.call("DELETE", f"/subjects/gone-value?permanent={permanent}")
    assert register(f"{name}-value", "a") == 2
    source.create(name)
    mirror = mirror_of(source, target)
    assert mirror.start(*(["--registry", registry.url] if by_url else []))["schemas"] == 1
    eventually(lambda: versions(target), versions(registry))
    register(f"{name}-value", "a", "b")
    eventually(lambda: versions(target), versions(registry))
    assert target.call("POST", "/subjects/ours-value/versions", {"schema": '"string"'})["id"] > 3


def test_reading_needs_describe_configs_and_all_else_alter(source, start, mirror_of, name):
    target = start(*SECURED, login=ADMIN)
    source.create(name)
    mirror = mirror_of(source, target)
    mirror.start()
    for user in ["viewer", "guest"]:
        target.klamm("user", "set", user, lines="secret")
        target.klamm("acl", "allow", user, "describe", "cluster")  # All of HTTP needs it.
    target.klamm("acl", "allow", "viewer", "describeconfigs", "cluster")
    settings = {"source": {"bootstrap": [source.address]}}
    changes = [("PUT", "", settings), ("PUT", "?dry_run=true", settings), ("DELETE", "", None)]
    changes += [("POST", "/verification", {}), ("POST", "/promotion", {"force": True})]
    assert [target.request(method, mirror.path + path, body, "viewer:secret")[0] for method, path, body in changes] == [403] * 5
    assert [target.request("GET", mirror.path, login=f"{user}:secret")[0] for user in ["viewer", "guest"]] == [200, 403]
    target.login = "viewer:secret"
    assert [mirror.run(*command).returncode for command in [["status"], ["stop"], ["promote", "--force"]]] == [0, 1, 1]
    assert mirror.status()["state"] == "running"
