"""KlammUser and KlammRole, observed by real clients that log in."""

import json
from urllib.parse import quote

import clusters
import pytest
from clusters import DISKS, Cluster
from harness import ApiError
from resources import Resource, await_event, client_config, consume, manifest, notes, produce, start_operator

WRITE = {"resource": "Topic", "name": "orders", "operations": ["Write"]}


def user(ns, name, **spec):
    return Resource(ns, "KlammUser", name, **spec)


def login(ns, name, password, mechanism="SCRAM-SHA-512"):
    credentials = {"sasl.mechanism": mechanism, "sasl.username": name, "sasl.password": password}
    return {**client_config(ns), "security.protocol": "SASL_PLAINTEXT", **credentials}


def start_cluster(ns, **spec):
    cluster = Cluster(ns, replicas=1, authentication=True, **DISKS, **spec)
    cluster.ready()
    Resource(ns, "KlammTopic", "orders", partitions=1).ready()
    return cluster


def as_admin(ns, path, method="GET", body=None):
    password = ns.read_secret("demo-admin")["password"]
    status, response = ns.http(f"http://{ns.address('demo', 8080)}/api/v1/{path}", method, body, f"klamm-admin:{password}")
    assert status < 300, response
    return response


def held_by(ns, name):
    """Whether the user has a password, its rules, and its quotas."""
    rules = as_admin(ns, f"acls?principal=User:{quote(name)}")["acls"]
    quotas = [quota for quota in as_admin(ns, "quotas")["quotas"] if (quota["user"], quota["client"]) == (name, None)]
    return (
        any(each["name"] == name for each in as_admin(ns, "users")["users"]),
        sorted(f"{rule['permission']} {rule['operation']} {rule['resource']}" for rule in rules),
        {key: value for quota in quotas for key, value in quota.items() if isinstance(value, float)},
    )


def assert_not_shown(ns, operator, *passwords):
    shown = operator.log() + json.dumps([ns.events(), ns.list("KlammUser"), ns.list("ConfigMap")])
    assert not [password for password in passwords if password in shown]


def test_a_generated_login_with_its_rights(ns):
    operator = start_operator(ns)
    alice = user(
        ns,
        "alice",
        acls=[
            {"resource": "Topic", "name": "ord", "patternType": "Prefixed", "operations": ["Read", "Write"]},
            {"resource": "Topic", "name": "orders-audit", "operations": ["All"], "permission": "Deny"},
            {"resource": "Group", "name": "billing", "operations": ["Read"]},
        ],
        quotas={"producerByteRate": 1_000_000, "requestPercentage": 50.5},
    )
    start_cluster(ns)
    alice.ready()
    secret = ns.read_secret("alice")
    first = secret["password"]
    assert secret["sasl.jaas.config"].endswith(f'ScramLoginModule required username="alice" password="{first}";')
    for mechanism in ("SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"):
        assert produce(login(ns, secret["username"], first, mechanism), "orders", "hello") == "ok"
    assert consume(ns, login(ns, "alice", first), "orders", "billing") == "hello"
    assert consume(ns, login(ns, "alice", first), "orders", "other") == "GROUP_AUTHORIZATION_FAILED"
    assert produce(login(ns, "alice", first), "orders-audit") == "TOPIC_AUTHORIZATION_FAILED"
    assert held_by(ns, "alice")[2] == {"produce": 1e6, "requests": 50.5}

    operator.kill()
    operator.start()
    alice.change(acls=[WRITE], quotas=None).ready()
    assert held_by(ns, "alice") == (True, ["allow write topic:orders"], {})
    assert ns.read_secret("alice")["password"] == first

    alice.change(password={"rotation": "1"}).ready()
    second = ns.read_secret("alice")["password"]
    assert [produce(login(ns, "alice", password), "orders") for password in (first, second)] == ["_AUTHENTICATION", "ok"]

    version = alice.status()["secretVersion"]
    ns.delete("Secret", "alice")
    ns.wait("a new password", lambda: alice.status()["secretVersion"] != version)
    third = ns.read_secret("alice")["password"]
    assert [produce(login(ns, "alice", password), "orders") for password in (second, third)] == ["_AUTHENTICATION", "ok"]
    assert notes(ns, "alice", "DriftRepaired") == []
    assert_not_shown(ns, operator, first, second, third)

    alice.delete()
    await_event(ns, "demo", "UserDeleted", "alice")
    assert produce(login(ns, "alice", third), "orders") == "_AUTHENTICATION"
    assert held_by(ns, "alice") == (False, [], {})


@pytest.mark.parametrize("console", ["on", "off"])
def test_a_password_in_the_users_own_secret(ns, console):
    """Without the console the operator can't try a password, and goes by the Secret's version."""
    operator = start_operator(ns)
    start_cluster(ns, config={"http.console": "off"} if console == "off" else {})
    name, first, second = "team/bob = ops", 'hunter2 "quoted"', "hunter3"
    bob = user(ns, "bob", userName=name, password={"secretKeyRef": {"name": "vault", "key": "kafka"}}, acls=[WRITE])
    bob.reaches("SecretNotFound", "create it with the key kafka")
    ns.secret("vault", {"other": "x"})
    bob.reaches("InvalidSecret", "is missing")
    ns.secret("vault", {"kafka": first + "\n"})
    bob.reaches("InvalidSecret", "line break")
    assert held_by(ns, name) == (False, [], {})
    ns.secret("vault", {"kafka": first})
    bob.ready()
    assert produce(login(ns, name, first), "orders") == "ok"

    version = ns.secret("vault", {"kafka": second})["metadata"]["resourceVersion"]
    ns.wait("the new password", lambda: bob.status()["secretVersion"] == f"{version}/kafka")
    assert [produce(login(ns, name, password), "orders") for password in (first, second)] == ["_AUTHENTICATION", "ok"]
    assert ns.get("Secret", "vault")["metadata"]["resourceVersion"] == version
    bob.change(quotas={"consumerByteRate": 5000}).ready()
    assert len(notes(ns, "bob", "PasswordSet")) == 2

    ns.delete("Secret", "vault")
    bob.change(acls=[]).reaches("SecretNotFound")
    assert produce(login(ns, name, second), "orders") == "TOPIC_AUTHORIZATION_FAILED"
    bob.change(authentication="External", password=None, acls=[WRITE]).ready()
    assert held_by(ns, name) == (False, ["allow write topic:orders"], {"fetch": 5000})
    assert_not_shown(ns, operator, "hunter")


def test_repairs_drift_and_leaves_others_alone(ns):
    operator = start_operator(ns, resync_seconds=3)
    start_cluster(ns)
    read = {"permission": "allow", "operation": "read", "resource": "topic:star*", "literal": True}
    as_admin(ns, "users/carol", "PUT", {"password": "by hand"})
    as_admin(ns, "acls", "POST", [{"principal": "User:carol", **read}])
    # With these, the rules that matter are on the list's second page.
    as_admin(ns, "acls", "POST", [{**read, "principal": "User:filler", "resource": f"topic:a-{number}"} for number in range(1000)])
    as_admin(ns, "quotas", "PUT", {"user": "alice", "client": "batch", "fetch": 7})
    alice = user(ns, "alice", acls=[WRITE], quotas={"producerByteRate": 1_000_000}).ready()
    password = ns.read_secret("alice")["password"]

    as_admin(ns, "users/alice", "PUT", {"password": "changed by hand"})
    as_admin(ns, "acls", "POST", [{"principal": "User:alice", **read}])
    as_admin(ns, "acls", "DELETE", [{"principal": "User:alice", "permission": "allow", "operation": "write", "resource": "topic:orders"}])
    as_admin(ns, "quotas", "PUT", {"user": "alice", "fetch": 1})
    for repair in ("set the password", "removed allow read", "added allow write", "set the quotas"):
        await_event(ns, "alice", "DriftRepaired", repair)
    assert held_by(ns, "alice") == (True, ["allow write topic:orders"], {"produce": 1e6})
    assert produce(login(ns, "alice", password), "orders") == "ok"
    assert len(notes(ns, "alice", "DriftRepaired")) == 4

    operator.kill()
    alice.delete()
    operator.start()
    await_event(ns, "demo", "UserDeleted", "alice")
    assert held_by(ns, "alice") == (False, [], {})
    assert held_by(ns, "carol") == (True, ["allow read topic:star*"], {})
    assert [quota["client"] for quota in as_admin(ns, "quotas")["quotas"]] == ["batch"]


def test_conflicts_over_a_name_or_a_secret(ns):
    start_operator(ns)
    start_cluster(ns)
    first = user(ns, "z-first", userName="app", acls=[WRITE]).ready()
    second = user(ns, "second", userName="app").reaches("Conflict", "z-first already manages app")
    user(ns, "third", userName="app").reaches("Conflict").delete()
    admin_secret = ns.get("Secret", "demo-admin")
    clash = user(ns, "demo-admin").reaches("SecretConflict", "spec.password.secretName")
    assert ns.get("Secret", "demo-admin") == admin_secret
    clash.change(password={"secretName": "elsewhere"}).ready()
    old = ns.read_secret("z-first")["password"]
    assert produce(login(ns, "app", old), "orders") == "ok"

    first.delete()
    second.ready()
    assert produce(login(ns, "app", old), "orders") == "_AUTHENTICATION"
    assert produce(login(ns, "app", ns.read_secret("second")["password"]), "orders") == "TOPIC_AUTHORIZATION_FAILED"

    ns.apply(clusters.manifest("open", replicas=1, image="unknown", **DISKS))
    user(ns, "nobody", cluster="open").reaches("AuthenticationDisabled", "spec.authentication")


def test_a_role_gives_its_members_rights(ns):
    operator = start_operator(ns)
    for spec in ({"members": ["alice"]}, {"members": ["User:*"]}, {"roleName": "Role:a"}, {"roleName": ".."}):
        with pytest.raises(ApiError, match="should match|neither"):
            ns.create(manifest("KlammRole", "bad", **spec))
    role = Resource(ns, "KlammRole", "shop", members=["User:alice", "Group:sales"], acls=[WRITE], quotas={"producerByteRate": 1_000_000})
    start_cluster(ns)
    user(ns, "alice").ready()
    alice = login(ns, "alice", ns.read_secret("alice")["password"])
    role.ready()
    assert produce(alice, "orders") == "ok"
    assert [(quota["user"], quota["produce"]) for quota in as_admin(ns, "quotas")["quotas"]] == [("Role:shop", 1e6)]
    Resource(ns, "KlammRole", "second", roleName="shop").reaches("Conflict", "shop already manages shop").delete()

    for name in ("shop", "other"):
        as_admin(ns, f"roles/{name}/members", "POST", ["User:bob"])
    role.change(members=["Group:sales"]).ready()
    assert as_admin(ns, "roles/shop")["members"] == ["Group:sales"]
    assert produce(alice, "orders") == "TOPIC_AUTHORIZATION_FAILED"

    operator.kill()
    role.delete()
    operator.start()
    await_event(ns, "demo", "RoleDeleted", "shop")
    assert [each["name"] for each in as_admin(ns, "roles")["roles"]] == ["other"]
    assert as_admin(ns, "quotas")["quotas"] == []


def test_a_revoked_user_returns_to_the_roles_that_list_it(ns):
    """The operator never resyncs here, so the deletion of the password must trigger the repair."""
    start_operator(ns)
    start_cluster(ns)
    names = ("alice", "bob")
    Resource(ns, "KlammRole", "shop", members=[f"User:{name}" for name in names], acls=[WRITE]).ready()
    alice, bob = (user(ns, name).ready() for name in names)
    as_admin(ns, "roles/by-hand/members", "POST", ["User:alice", "User:bob", "User:carol"])

    alice.change(authentication="External").ready()
    await_event(ns, "shop", "DriftRepaired", "added User:alice")
    bob.delete()
    await_event(ns, "shop", "DriftRepaired", "added User:bob")
    assert as_admin(ns, "roles/shop")["members"] == ["User:alice", "User:bob"]
    assert as_admin(ns, "roles/by-hand")["members"] == ["User:carol"]


def test_reports_a_deny_rule_that_can_never_match(ns):
    start_operator(ns)
    start_cluster(ns)
    deny = {**WRITE, "name": "orders,payroll", "permission": "Deny"}
    alice = user(ns, "alice", acls=[{**WRITE, "name": "*"}, deny]).reaches("Refused", "the cluster refuses the spec")
    assert held_by(ns, "alice") == (False, [], {})
    alice.change(acls=[WRITE]).ready()


def test_the_api_server_refuses_bad_users(ns):
    ns.operator(start=False)
    own = {"secretKeyRef": {"name": "a", "key": "b"}}
    for name, spec, expected in [
        ("klamm-admin", {}, "operator's own user"),
        ("a", {"userName": "klamm-admin"}, "operator's own user"),
        ("a", {"userName": "*"}, "one user's name"),
        ("a", {"userName": "User:a"}, "without the prefix"),
        ("a", {"userName": "a\nb"}, "should match"),
        ("a", {"authentication": "External", "password": own}, "has no password"),
        ("a", {"password": {**own, "rotation": "1"}}, "for a generated password"),
        ("a", {"password": {"secretName": "A/b"}}, "should match"),
        ("a", {"acls": [{"resource": "Topic", "operations": ["Read"]}]}, "needs a name"),
        ("a", {"acls": [{**WRITE, "resource": "Cluster"}]}, "takes neither name"),
        ("a", {"acls": [{**WRITE, "name": "orders*"}]}, "patternType: Prefixed"),
        ("a", {"acls": [{**WRITE, "host": "127.0.0.0/8"}]}, "one IP address"),
        ("a", {"acls": [{**WRITE, "resource": "Group"}]}, "operations on a Group"),
        ("a", {"acls": [{**WRITE, "operations": []}]}, "at least 1 items"),
        ("a", {"quotas": {"producerByteRate": 0}}, "greater than or equal to 1"),
    ]:
        with pytest.raises(ApiError, match=expected):
            ns.create(manifest("KlammUser", name, **spec))
    with pytest.raises(ApiError, match="can't be renamed"):
        user(ns, "a").change(userName="b")
