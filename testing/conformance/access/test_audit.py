"""Denials beyond those of the matrix are the event `access denied` too, and a right on a prefix does not open the audit topic."""

import pytest
import requests
from klamm_harness import DEADLINE_S
from secured import AUDIT_TOPIC, TOPIC, add_user, avro_schema, command_as, login_of, password_of

REMOVED_EVENTS = ["schema registry request denied", "backup or restore denied"]


def assert_denial(broker, audit, user, resource):
    audit.wait_for_denial(user, resource)
    lines = [line for line in broker.log().splitlines() if f"principal=User:{user} " in line]
    assert any("access denied" in line for line in lines)
    assert not [line for line in lines if any(event in line for event in REMOVED_EVENTS)]


def test_registry_denies_a_change(broker, audit):
    user = add_user(broker, "eve", f"read topic:{TOPIC}")
    assert broker.request("POST", f"/subjects/{TOPIC}-value/versions", {"schema": avro_schema("Pay", "pay")}, login_of(user))[0] == 403
    assert_denial(broker, audit, user, f"topic:{TOPIC}")


def test_registry_denies_a_global_setting(broker, audit):
    user = add_user(broker, "eve")
    assert broker.request("PUT", "/config", {"compatibility": "NONE"}, login_of(user))[0] == 403
    assert_denial(broker, audit, user, "cluster")


@pytest.mark.parametrize("path", ["/api/v1/users", "/metrics"])
def test_cluster_wide_route_denies(broker, audit, path):
    user = add_user(broker, "eve")
    assert requests.get(broker.url + path, auth=(user, password_of(user)), timeout=DEADLINE_S).status_code in (401, 403)
    assert_denial(broker, audit, user, "cluster")


def test_backup_denies(broker, audit, tmp_path):
    user = add_user(broker, "eve")
    assert command_as(broker, login_of(user), "backup", "create", tmp_path / "backup").returncode == 1
    assert_denial(broker, audit, user, "cluster")


def ways_to_the_trail(broker, user):
    """Whether the user reads it by Kafka's protocol, and by REST."""
    by_kafka = command_as(broker, login_of(user), "consume", AUDIT_TOPIC, "-c", "1")
    status, _ = broker.request("GET", f"/api/v1/topics/{AUDIT_TOPIC}/partitions/0/records?limit=1", login=login_of(user))
    return "class_uid" in by_kafka.stdout, status == 200


def test_team_does_not_read_the_trail_under_its_prefix(broker, audit):
    user = add_user(broker, "eve")
    broker.klamm("team", "create", "ops", "--member", user)
    assert command_as(broker, login_of(user), "produce", "ops.deployments", lines="one\n").returncode == 0
    assert ways_to_the_trail(broker, user) == (False, False)
    audit.wait_for_denial(user, f"topic:{AUDIT_TOPIC}")


def test_team_does_not_fork_the_trail(broker, audit):
    user = add_user(broker, "eve", "all topic:ops.*")
    assert command_as(broker, login_of(user), "topic", "fork", AUDIT_TOPIC, "ops.copy").returncode == 1


@pytest.mark.parametrize("rules", [["read topic:ops.*", "describe cluster"], [f"read topic:{AUDIT_TOPIC}"]], ids=["prefix", "name"])
def test_auditor_reads_the_trail(broker, audit, rules):
    assert ways_to_the_trail(broker, add_user(broker, "auditor", *rules)) == (True, True)
