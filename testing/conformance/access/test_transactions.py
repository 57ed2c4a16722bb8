"""Every offered version of AddPartitionsToTxn works for whoever may use it in Kafka. From v4 on, that is whoever has ClusterAction."""

import re

import pytest
from klamm_harness import Launcher, poll
from logins import connection_to
from readers import Caller
from secured import ADMIN, LOGINS, TOPIC, add_user, unique
from wire import Error, exchange

ADD_PARTITIONS_KEY = 24
CLUSTER_AUTHORIZATION_FAILED = 31
CONCURRENT_TRANSACTIONS = 51
RETRIABLE = (Error.COORDINATOR_LOAD_IN_PROGRESS, Error.COORDINATOR_NOT_AVAILABLE, Error.NOT_COORDINATOR, CONCURRENT_TRANSACTIONS)


@pytest.fixture(scope="module")
def open_broker(tmp_path_factory):
    with Launcher(tmp_path_factory.mktemp("open")) as start:
        broker = start()
        broker.klamm("topic", "create", TOPIC)
        yield broker


def error_of(response):
    """The first error code at any depth of a response, or 0. That of a partition is in the field partition_error_code."""
    return next((int(code) for code in re.findall(r"error_code': (-?\d+)", str(response)) if code != "0"), 0)


def request(broker, caller, api, version, **fields):
    with connection_to(broker, caller) as connection:
        return poll(f"{api} ends", lambda: exchange(connection, api, version, fields), lambda reply: error_of(reply) not in RETRIABLE)


def add_partition(broker, owner, caller, version):
    """Returns the error with which the caller adds a partition to a new transaction of the owner, and the transaction's state."""
    name = unique("checkout")
    producer = request(broker, owner, "InitProducerId", 1, transactional_id=name, transaction_timeout_ms=60000)
    transaction = {key: producer[key] for key in ["producer_id", "producer_epoch"]}
    transaction |= {"transactional_id": name, "topics": [{"name": TOPIC, "partitions": [0]}]}
    fields = {"transactions": [transaction]} if version >= 4 else {f"v3_and_below_{key}": value for key, value in transaction.items()}
    response = request(broker, caller, "AddPartitionsToTxn", version, **fields)
    [described] = request(broker, owner, "DescribeTransactions", 0, transactional_ids=[name])["transaction_states"]
    return error_of(response), described["transaction_state"]


def test_every_offered_version_works_without_acls(open_broker):
    [offered] = [api for api in request(open_broker, Caller(), "ApiVersions", 0)["api_keys"] if api["api_key"] == ADD_PARTITIONS_KEY]
    versions = range(offered["min_version"], offered["max_version"] + 1)
    assert 5 in versions
    assert [add_partition(open_broker, Caller(), Caller(), version) for version in versions] == [(0, "Ongoing")] * len(versions)


def test_every_client_has_cluster_action_with_authorization_none(start):
    broker = start(*LOGINS, "authorization=none", "sasl.initial.users=shop:shop-password", login=ADMIN)
    broker.klamm("topic", "create", TOPIC)
    assert add_partition(broker, Caller("shop"), Caller("shop"), 5) == (0, "Ongoing")


@pytest.mark.parametrize("version", [4, 5])
def test_cluster_action_alone_suffices(broker, version):
    caller = Caller(add_user(broker, "proxy", "clusteraction cluster"))
    assert add_partition(broker, Caller("admin"), caller, version) == (0, "Ongoing")


def test_rights_of_a_producer_suffice_up_to_v3(broker):
    caller = Caller(add_user(broker, "shop", f"write topic:{TOPIC}", "write transactionalid:checkout*"))
    refused = (CLUSTER_AUTHORIZATION_FAILED, "Empty")
    assert [add_partition(broker, caller, caller, version) for version in [3, 4, 5]] == [(0, "Ongoing"), refused, refused]
