"""Klamm's tools refuse a deny rule that can't take effect. Kafka's API accepts it, as Kafka does."""

import json

import pytest
from confluent_kafka.admin import AclBinding, AclOperation, AclPermissionType, AdminClient, ResourcePatternType, ResourceType
from klamm_harness import DEADLINE_S
from secured import ADMIN, SECRET, TOPIC, add_user, command_as, login_of

RULE = {"principal": "User:nobody", "operation": "read", "resource": "topic:eu-payroll", "host": "*"}
DEFECTS = {
    "suffix": {"resource": "topic:*-payroll"},
    "list-of-topics": {"resource": "topic:eu-payroll,us-payroll"},
    "list-of-users": {"principal": "User:eve,bob"},
    "principal-type": {"principal": "user:eve"},
    "host-name": {"host": "localhost"},
    "operation-of-another-type": {"operation": "write", "resource": "group:billing"},
    "super-user": {"principal": "User:admin"},
    "group-without-a-claim": {"principal": "Group:staff"},
    "unspecified-address": {"host": "0.0.0.0/32"},
    "long-topic": {"resource": "topic:" + "x" * 250},
}
each_defect = pytest.mark.parametrize("defect", DEFECTS.values(), ids=DEFECTS)


def acl_command(broker, permission, rule):
    return command_as(broker, ADMIN, "acl", permission, rule["principal"], rule["operation"], rule["resource"], "--host", rule["host"])


@each_defect
def test_command_refuses(broker, defect):
    before = broker.call("GET", "/api/v1/acls")
    assert acl_command(broker, "deny", RULE | defect).returncode == 1
    assert broker.call("GET", "/api/v1/acls") == before


@each_defect
def test_rest_refuses_the_whole_request(broker, defect):
    before = broker.call("GET", "/api/v1/acls")
    status, _ = broker.request("POST", "/api/v1/acls", [rule | {"permission": "deny"} for rule in [RULE, RULE | defect]])
    assert status in (400, 422)
    assert broker.call("GET", "/api/v1/acls") == before


def test_apply_refuses_a_rule_for_a_super_user(broker):
    spec = {"acls": [{"resource": "Topic", "name": "eu-payroll", "operations": ["Read"], "permission": "Deny"}]}
    resource = {"apiVersion": "klamm.io/v1alpha1", "kind": "KlammUser", "metadata": {"name": "admin"}, "spec": spec}
    done = command_as(broker, ADMIN, "apply", "-", lines=json.dumps(resource))
    assert done.returncode == 1 and "super user" in done.stderr


def test_sound_rule_denies(broker):
    user = add_user(broker, "eve", "read topic:*")
    assert SECRET in command_as(broker, login_of(user), "consume", TOPIC, "-e").stdout
    assert acl_command(broker, "deny", RULE | {"principal": user, "resource": "topic:pay*", "host": "127.0.0.0/8"}).returncode == 0
    assert command_as(broker, login_of(user), "consume", TOPIC, "-e").returncode == 1


def test_allow_rule_gets_only_a_warning(broker):
    done = acl_command(broker, "allow", RULE | DEFECTS["suffix"])
    assert done.returncode == 0 and "warning" in done.stderr


@pytest.mark.parametrize(("topic", "principal"), [("*-by-kafka", "User:nobody"), ("by-kafka", "User:admin")])
def test_kafka_api_accepts(broker, topic, principal):
    acl = AclBinding(ResourceType.TOPIC, topic, ResourcePatternType.LITERAL, principal, "*", AclOperation.READ, AclPermissionType.DENY)
    admin = AdminClient(broker.client())
    admin.create_acls([acl])[acl].result(DEADLINE_S)
    assert f"topic:{topic}" in broker.klamm("acl", "list", "--user", principal).split()
