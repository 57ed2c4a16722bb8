"""Deleting a user's last password revokes the user, by whichever tool. An administrator always remains."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.admin import AdminClient, ScramMechanism, UserScramCredentialDeletion
from klamm_harness import DEADLINE_S, eventually
from logins import connection_to
from readers import Caller, Console, Disconnected, Grpc, Kafka, Unauthenticated
from secured import ADMIN, SECRET, TOPIC, add_user, allow, command_as, login_of, password_of, unique
from wire import exchange

MECHANISMS = [ScramMechanism.SCRAM_SHA_256, ScramMechanism.SCRAM_SHA_512]
ADMINISTRATION = ["alter cluster", "describe cluster"]


def delete_credential(broker, login, user, mechanism):
    name, password = login.split(":")
    admin = AdminClient(broker.client() | {"sasl.username": name, "sasl.password": password, "log_level": 0})
    admin.alter_user_scram_credentials([UserScramCredentialDeletion(user, mechanism)])[user].result(DEADLINE_S)


def by_kafka_api(broker, user):
    for mechanism in MECHANISMS:
        delete_credential(broker, ADMIN, user, mechanism)


def by_command(broker, user):
    broker.klamm("user", "delete", user)


def by_rest(broker, user):
    broker.call("DELETE", f"/api/v1/users/{user}")


def by_console(broker, user):
    with Console(broker.http, Caller("admin")) as console:
        console.send(console.session, "DELETE", f"/api/v1/users/{user}")


def by_prune(broker, user):
    broker.klamm("apply", "-", "--set", user, "--prune", "--allow-empty")


def apply_user(broker, user):
    """The user gets the rights of a reader."""
    resources = [("Topic", TOPIC), ("Group", "readers")]
    spec = {"acls": [{"resource": kind, "name": name, "operations": ["Read"]} for kind, name in resources]}
    resource = {"apiVersion": "klamm.io/v1alpha1", "kind": "KlammUser", "metadata": {"name": user}, "spec": spec}
    broker.klamm("apply", "-", "--set", user, lines=json.dumps(resource))


def users(broker):
    return [line.split()[0] for line in broker.klamm("user", "list").splitlines()[1:]]


def publish(broker):
    """Returns the record's offset."""
    broker.call("POST", f"/api/v1/topics/{TOPIC}/records", {"records": [{"value": SECRET}]})
    return broker.call("GET", f"/api/v1/topics/{TOPIC}/partitions/0/records?limit=1")["end"] - 1


def open_readers(start, broker, user):
    """A Kafka connection, a console session and a gRPC stream that have read the newest record."""
    offset = publish(broker)
    addresses = {Kafka: broker.address, Console: broker.http, Grpc: broker.configs["grpc"]}
    readers = [start.stack.enter_context(kind(address, Caller(user), offset=offset)) for kind, address in addresses.items()]
    assert all(SECRET in reader.read() for reader in readers)
    return readers


@pytest.mark.parametrize("delete", [by_command, by_rest, by_console, by_kafka_api, by_prune])
def test_deletion_revokes(start, broker, delete):
    user, role = unique("eve"), unique("staff")
    if delete is by_prune:
        apply_user(broker, user)
    else:
        broker.klamm("role", "add", role, user)
        allow(broker, user, f"read topic:{TOPIC}", "read group:readers")
    broker.call("PUT", f"/api/v1/users/{user}", {"password": password_of(user)})
    readers = open_readers(start, broker, user)
    with connection_to(broker, Caller(user)) as connection:
        token = exchange(connection, "CreateDelegationToken", 1, {"max_lifetime_ms": -1})["token_id"]

    delete(broker, user)
    publish(broker)

    for reader in readers:
        with pytest.raises((Unauthenticated, Disconnected) if isinstance(reader, Kafka) else Unauthenticated):
            reader.read()
    assert user not in users(broker)
    assert f"User:{user}" not in str(broker.call("GET", "/api/v1/roles"))
    with connection_to(broker, Caller("admin")) as connection:
        assert token not in [each["token_id"] for each in exchange(connection, "DescribeDelegationToken", 1, {"owners": None})["tokens"]]


def test_acls_and_quotas_stay(broker):
    user = add_user(broker, "eve", f"read topic:{TOPIC}")
    broker.klamm("quota", "set", "--user", user, "--produce", "1000")
    by_command(broker, user)
    assert f"User:{user}" in broker.klamm("acl", "list").split() and user in broker.klamm("quota", "list").split()


def test_user_with_a_remaining_password_is_not_revoked(start, broker):
    user = add_user(broker, "eve", f"read topic:{TOPIC}", "read group:readers")
    [kafka, _, grpc] = open_readers(start, broker, user)
    delete_credential(broker, ADMIN, user, ScramMechanism.SCRAM_SHA_512)
    publish(broker)
    assert kafka.read() == grpc.read() == SECRET


@pytest.mark.parametrize("change", ["acl allow {} read topic:orders", "role add others {}"])
def test_prune_keeps_a_user_on_whom_somebody_else_relies(broker, change):
    apply_user(broker, user := unique("eve"))
    broker.call("PUT", f"/api/v1/users/{user}", {"password": password_of(user)})
    broker.klamm(*change.format(user).split())
    by_prune(broker, user)
    assert user in users(broker)


def test_prune_keeps_a_user_that_the_set_did_not_create(broker):
    user = add_user(broker, "eve")
    apply_user(broker, user)
    by_prune(broker, user)
    assert user in users(broker)


def test_deletion_pauses_the_users_export(broker):
    topic = unique("orders")
    user = add_user(broker, "eve", f"all topic:{topic}")
    assert command_as(broker, login_of(user), "topic", "create", topic, "-c", "klamm.iceberg.mode=append").returncode == 0

    def state():
        return broker.call("GET", f"/api/v1/iceberg/tables/{topic}")["state"]

    eventually(state, "running")
    by_rest(broker, user)
    eventually(state, "paused")


@pytest.mark.parametrize("verb", ["delete", "revoke"])
def test_command_refuses_the_callers_own_name(broker, verb):
    user = add_user(broker, "root", *ADMINISTRATION)
    assert command_as(broker, login_of(user), "user", verb, user).returncode == 1
    assert broker.request("GET", "/api/v1/users", login=login_of(user))[0] == 200


def test_rest_refuses_the_callers_own_name(broker):
    user = add_user(broker, "root", *ADMINISTRATION)
    assert 400 <= broker.request("DELETE", f"/api/v1/users/{user}", login=login_of(user))[0] < 500
    assert broker.request("GET", "/api/v1/users", login=login_of(user))[0] == 200


def test_kafka_api_refuses_the_callers_last_password(broker):
    user = add_user(broker, "root", *ADMINISTRATION)
    delete_credential(broker, login_of(user), user, ScramMechanism.SCRAM_SHA_512)
    with pytest.raises(KafkaException) as refusal:
        delete_credential(broker, login_of(user), user, ScramMechanism.SCRAM_SHA_256)
    assert refusal.value.args[0].code() == KafkaError.POLICY_VIOLATION
    assert user in users(broker)


def test_one_of_two_administrators_who_delete_each_other_remains(broker):
    first, second = pair = [add_user(broker, "root", *ADMINISTRATION) for _ in range(2)]

    def delete(connection, user):
        deletions = [{"name": user, "mechanism": mechanism} for mechanism in (1, 2)]
        with suppress(ConnectionError):
            exchange(connection, "AlterUserScramCredentials", 0, {"deletions": deletions})

    # Both have logged in before either request is sent.
    with connection_to(broker, Caller(first)) as one, connection_to(broker, Caller(second)) as other, ThreadPoolExecutor() as pool:
        list(pool.map(delete, [one, other], [second, first]))
    assert len(set(pair) & set(users(broker))) == 1
