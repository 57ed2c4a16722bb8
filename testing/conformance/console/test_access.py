"""Users, roles, ACLs, quotas, and "may this user do that?"."""

import urllib.parse

import pytest
from confluent_kafka import Consumer, KafkaError, Producer
from confluent_kafka.admin import AclBinding, AdminClient
from harness import MARKUP, segment
from klamm_harness import DEADLINE_S, eventually, wait_for
from playwright.sync_api import expect

CHECK = "/api/v1/acls/check"


def rule(user, permission, operation, resource, host="*"):
    return {"principal": f"User:{user}", "permission": permission, "operation": operation, "resource": resource, "host": host}


def rules_of(broker, user):
    return broker.call("GET", "/api/v1/acls?principal=" + segment(f"User:{user}"))["acls"]


def check(broker, user, operation, resource, **more):
    result = broker.call("POST", CHECK, {"principal": f"User:{user}", "operation": operation, "resource": resource, **more})
    return result["allowed"], result["reason"], result["rules"]


def fill(console, fields):
    for label, text in fields.items():
        console.field(label).fill(text)


def submit(console, action):
    console.click(action)
    expect(console.page.locator("dialog[open]")).to_have_count(0)


def may_produce(config, topic):
    producer, errors = Producer(config), []
    producer.produce(topic, b"x", on_delivery=lambda error, _: errors.append(error and error.code()))
    producer.flush(DEADLINE_S)
    assert errors in ([None], [KafkaError.TOPIC_AUTHORIZATION_FAILED])
    return errors == [None]


def may_consume(config, topic, group):
    consumer = Consumer({**config, "group.id": group, "group.protocol": "consumer", "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    [message] = wait_for("a record or an error arrives", lambda: consumer.consume(1, 0.1))
    consumer.close()
    assert not message.error() or "authorization failed" in message.error().str().lower()
    return not message.error()


@pytest.fixture
def cluster(secured):
    """`secured`, and afterwards without the rules that name `access-`."""
    yield secured
    secured.call("DELETE", "/api/v1/acls", secured.call("GET", "/api/v1/acls?search=access-&limit=1000")["acls"])


def test_users(secured, visit):
    name, password = f"access-{MARKUP}", f"P@$$ {MARKUP}"
    console = visit(secured, "access?search=ACCESS-<img", "admin")
    console.sees("No user matches.")
    console.click("Create user")
    fill(console, {"Name": "viewer", "Password": password, "Repeat the password": "other"})
    console.click("Create")
    console.sees("The two passwords differ.")
    fill(console, {"Repeat the password": password})
    console.click("Create")
    console.sees("The user viewer exists already.")
    fill(console, {"Name": name})
    submit(console, "Create")
    eventually(lambda: [row[:2] for row in console.rows("Users")], [[name, "SCRAM-SHA-256, SCRAM-SHA-512"]])
    console.audit("access-users")

    def logs_in(password):
        return secured.request("GET", "/subjects", login=f"{name}:{password}")[0] == 200

    assert logs_in(password)
    console.click(f"Change the password of {name}")
    fill(console, {"Password": "second", "Repeat the password": "second"})
    submit(console, "Change")
    assert (logs_in(password), logs_in("second")) == (False, True)
    for link, text in [("ACLs", f"Only the rules that name User:{name}"), ("Quotas", "No quota matches.")]:
        console.page.get_by_role("table", name="Users").get_by_role("link", name=link).click()
        console.sees(text)
        console.page.go_back()
    console.click(f"Delete {name}")
    console.confirm(name, "Delete")
    console.sees("No user matches.")
    assert not logs_in("second")


def test_rules_and_verdicts_agree_with_real_clients(cluster, visit):
    user = "access-app"
    cluster.call("PUT", f"/api/v1/users/{user}", {"password": "secret"})
    config = cluster.client(**{"sasl.username": user, "sasl.password": "secret"})
    for topic in ["access-sales-eu", "access-sales-secret", "access-other"]:
        cluster.call("POST", "/api/v1/topics", {"name": topic})
    console = visit(cluster, f"access/acls?search={user}", "admin")
    console.click("Add rules")
    fill(console, {"Principal": user, "Topic": "access-sales-*", "Host": "example.com"})
    console.click("Add")
    console.sees("The host must be one IP address")
    fill(console, {"Host": ""})
    submit(console, "Add")
    console.click("Add rules")
    console.click("Consume in a group")
    fill(console, {"Principal": f"User:{user}", "Topic": "access-sales-eu", "Group": "access-billing", "Host": "127.0.0.1"})
    submit(console, "Add")
    console.click("Add rules")
    console.click("Single operations")
    fill(console, {"Principal": user, "Name": "access-sales-secret"})
    console.field("Permission").select_option("deny")
    console.field("Write").check()
    console.audit("access-add-rules")
    submit(console, "Add")
    write, deny = rule(user, "allow", "write", "topic:access-sales-*"), rule(user, "deny", "write", "topic:access-sales-secret")
    read, join = (rule(user, "allow", "read", each, "127.0.0.1") for each in ["topic:access-sales-eu", "group:access-billing"])
    assert sorted(rules_of(cluster, user), key=str) == sorted([write, deny, read, join], key=str)
    eventually(lambda: len(console.rows("Rules")), 4)
    console.audit("access-acls")

    for topic, verdict in [
        ("access-sales-eu", (True, "allow_rule", [write])),
        ("access-sales-secret", (False, "deny_rule", [deny, write])),
        ("access-other", (False, "no_rule", [])),
    ]:
        assert check(cluster, user, "write", f"topic:{topic}") == verdict
        assert may_produce(config, topic) == verdict[0]
    assert check(cluster, user, "read", "topic:access-sales-eu") == (True, "allow_rule", [read])
    for group, verdict in [("access-billing", (True, "allow_rule", [join])), ("access-audit", (False, "no_rule", []))]:
        assert check(cluster, user, "read", f"group:{group}") == verdict
        assert may_consume(config, "access-sales-eu", group) == verdict[0]
    assert check(cluster, user, "read", "group:access-billing", host="::ffff:127.0.0.1")[0]
    assert check(cluster, user, "read", "group:access-billing", host="10.0.0.7") == (False, "no_rule", [])
    assert check(cluster, "admin", "write", "topic:access-other") == (True, "super_user", [])
    assert may_produce(cluster.client(), "access-other")

    console.open("access/check")
    fill(console, {"Principal": user, "Name": "access-sales-secret"})
    console.field("Operation").select_option("write")
    console.click("Check")
    console.sees("A rule denies it")
    assert [row[1:3] for row in console.rows("Matching rules")] == [["Deny", "Write"], ["Allow", "Write"]]
    console.audit("access-check")
    console.field("Operation").select_option("describe")
    console.click("Check")
    console.sees("A rule allows Write, which implies Describe.")
    console.page.go_back()
    console.sees("A rule denies it")
    expect(console.field("Operation")).to_have_value("write")


def test_a_rule_is_removed_alone_and_markup_stays_text(cluster, visit):
    user = f"CN=access-{MARKUP},O=Example"
    for_everyone = rule("*", "allow", "read", f"group:access-{MARKUP}")
    own = rule(user, "allow", "read", f"group:access-{MARKUP}")
    cluster.call("POST", "/api/v1/acls", [own, for_everyone])
    question = {"principal": own["principal"], "resource": own["resource"]}
    console = visit(cluster, f"access/check?{urllib.parse.urlencode(question)}", "admin")
    eventually(lambda: len(console.rows("Matching rules")), 2)
    console.check()
    console.page.get_by_role("link", name="Rules of this user").click()
    console.click(f"Remove: allow User:{user} to read {own['resource']}")
    console.confirm(f"User:{user}", "Remove")
    console.sees("No rule matches.")
    assert check(cluster, user, "read", own["resource"]) == (True, "allow_rule", [for_everyone])
    console.click("Add rules")
    console.click("View the whole cluster")
    submit(console, "Add")
    eventually(lambda: len(console.rows("Rules")), 6)
    allowed = [check(cluster, user, *each)[0] for each in [("describe", "cluster"), ("describe", "topic:any"), ("read", "topic:any")]]
    assert allowed == [True, True, False]
    cluster.call("POST", "/api/v1/acls", [rule(user, "allow", "create", "cluster")])
    console.open(f"access/check?principal={segment(own['principal'])}&operation=create&resource=topic:any")
    console.page.get_by_role("link", name="Check the cluster").click()
    console.sees("has the right Create on the cluster")


def test_a_role_gives_its_rules_to_users_and_groups(cluster, visit):
    role, group = "access-billing", f"CN={MARKUP},O=Example"
    console = visit(cluster, "access/roles?search=access-", "admin")
    console.sees("No role matches.")
    console.click("Create role")
    fill(console, {"Name": "access billing", "Members": "access-erin"})
    console.click("Create")
    expect(console.dialog.get_by_role("alert")).to_be_visible()
    fill(console, {"Name": role})
    submit(console, "Create")
    console.click("Add members")
    fill(console, {"Members": f"Group:{group}\n\n User:access-frank "})
    submit(console, "Add")
    console.click("Add rules")
    fill(console, {"Topic": "access-billing.*"})
    submit(console, "Add")
    console.click("Remove User:access-frank")
    console.confirm("User:access-frank", "Remove")
    members = [f"Group:{group}", "User:access-erin"]
    eventually(lambda: [[row[0] for row in console.rows(table)] for table in ["Members", "Rules"]], [members, [f"Role:{role}"]])
    console.audit("access-role")
    verdicts = [check(cluster, user, "write", "topic:access-billing.eu")[0] for user in ["access-erin", "access-frank"]]
    assert verdicts == [True, False]

    console.open("access/acls")
    console.click("Add rules")
    console.click("Single operations")
    fill(console, {"Principal": "Group:access-interns", "Name": "access-billing.eu"})
    console.field("Permission").select_option("deny")
    console.field("Write").check()
    submit(console, "Add")
    console.open("access/check?principal=User:access-frank&operation=write&resource=topic:access-billing.eu")
    console.sees("No rule allows it.")
    for groups, rules in [
        (group, [[f"Role:{role}", "Allow", "Decides"]]),
        (f"{group}\naccess-interns", [["Group:access-interns", "Deny", "Decides"], [f"Role:{role}", "Allow", ""]]),
    ]:
        fill(console, {"Groups of the user": groups})
        console.click("Check")
        eventually(lambda: [[row[0], row[1], row[-1]] for row in console.rows("Matching rules")], rules)
        console.sees(f"Roles: {role}")

    console.open("access/roles?search=access-")
    eventually(lambda: console.rows("Roles"), [[role, ", ".join(members), "1"]])
    console.click("Create role")
    fill(console, {"Name": role, "Members": "access-frank"})
    console.click("Create")
    console.sees(f"The role {role} exists already.")
    submit(console, "Cancel")
    console.page.get_by_role("link", name=role).click()
    console.click("Delete role")
    console.confirm(role, "Delete")
    expect(console.page.get_by_label("Search roles")).to_be_visible()
    assert cluster.request("GET", f"/api/v1/roles/{role}")[0] == 404


def test_quotas_and_a_cluster_without_an_authorizer(broker, visit):
    client = f"access-{MARKUP}"
    console = visit(broker, "access/quotas?search=access-")

    def limits():
        quotas = broker.call("GET", "/api/v1/quotas?search=access-")["quotas"]
        return [(each["produce"], each["fetch"], each["requests"]) for each in quotas]

    console.click("Set quota")
    console.click("User and client id")
    fill(console, {"User": "access-app", "Client id": client, "Produce": "fast", "Fetch": "1000001", "Request time": "12.5"})
    console.field("Fetch unit").select_option(label="B/s")
    console.click("Save")
    console.sees("Produce must be a number from 0 up")
    fill(console, {"Produce": "1.5"})
    console.audit("access-set-quota")
    submit(console, "Save")
    assert limits() == [(1.5 * 2**20, 1000001, 12.5)]
    eventually(lambda: [row[1:4] for row in console.rows("Quotas")], [["1.5 MiB/s", "977 KiB/s", "12.5% of a core"]])
    console.audit("access-quotas")
    console.click("Set quota")
    console.click("User and client id")
    fill(console, {"User": "access-app", "Client id": client, "Produce": "1"})
    console.click("Save")
    console.sees("already. Edit it in the list.")
    submit(console, "Cancel")
    console.click(f"Edit the quota of user access-app, client id {client}")
    fill(console, {"Request time": ""})
    submit(console, "Save")
    assert limits() == [(1.5 * 2**20, 1000001, None)]
    console.click(f"Remove the quota of user access-app, client id {client}")
    console.confirm("access-app", "Remove")
    console.sees("No quota matches.")
    assert limits() == []

    for tab in ["acls", "roles"]:
        console.open(f"access/{tab}")
        expect(console.page.locator(f".tabs [aria-current][href$={tab}]")).to_be_visible()
        console.sees("This cluster has no authorizer.")
    console.open("access/check?principal=User:anyone&operation=delete&resource=topic:orders")
    console.sees("so every client may.")
    assert check(broker, "anyone", "clusteraction", "cluster") == (True, "no_authorizer", [])


def test_users_without_rights_see_why(secured, visit):
    console = visit(secured, "access/quotas", "viewer")
    console.sees("Not allowed")
    console.open("access/acls")
    console.click("Add rules")
    fill(console, {"Principal": "viewer", "Topic": "*"})
    console.click("Add")
    expect(console.dialog.get_by_text("Not allowed").first).to_be_visible()
    assert check(secured, "viewer", "write", "topic:access-any")[:2] == (False, "no_rule")
    question = {"principal": "User:admin", "operation": "read", "resource": "cluster"}
    assert [secured.request("POST", CHECK, question, f"{user}:{user}-secret")[0] for user in ["viewer", "guest"]] == [200, 401]
    for field, value in [("principal", "admin"), ("operation", "all"), ("resource", "topic:a*"), ("resource", "topic:*"), ("host", "*")]:
        status, problem = secured.request("POST", CHECK, question | {field: value})
        assert status == 400 and f"not a valid {field}" in problem["error"]


def test_everyone_is_allowed_where_no_rule_is(start):
    broker = start("authorization=acls", "allow.everyone.if.no.acl.found=true", "super.users=User:root")
    broker.call("POST", "/api/v1/acls", [rule("guest", "deny", "all", "topic:ruled")])
    assert check(broker, "ANONYMOUS", "write", "topic:free") == (True, "allow_everyone", [])
    assert check(broker, "ANONYMOUS", "write", "topic:ruled") == (False, "no_rule", [])
    assert check(broker, "root", "write", "topic:ruled") == (True, "super_user", [])
    assert [may_produce(broker.client(), topic) for topic in ["free", "ruled"]] == [True, False]


def test_a_literal_name_with_a_star_is_no_prefix(secured):
    admin = AdminClient(secured.client())
    for pattern, name in [("literal", "star-*"), ("prefixed", "star-")]:
        [created] = admin.create_acls([AclBinding("group", name, pattern, "User:star", "*", "read", "allow")]).values()
        created.result()
    prefix = rule("star", "allow", "read", "group:star-*")
    literal = prefix | {"literal": True}
    assert sorted(rules_of(secured, "star"), key=len) == [prefix, literal]
    secured.call("DELETE", "/api/v1/acls", [literal])
    assert rules_of(secured, "star") == [prefix]
    secured.call("DELETE", "/api/v1/acls", [prefix])


def test_teams_show_their_use_and_their_caps(cluster, visit):
    grant = {"principal": "Role:access-shop", "permission": "allow", "operation": "all", "resource": "topic:access-shop.*"}
    cluster.call("POST", "/api/v1/acls", [grant])
    cluster.call("PUT", "/api/v1/teams/access-shop/caps", {"partitions": 1500, "classes": ["memory"]})
    console = visit(cluster, "access/teams?search=access-", "admin")
    console.sees("0 of 1,500")
    console.sees("memory")
    cluster.call("PUT", "/api/v1/teams/access-shop/caps", {})
