"""Background work has its owner's rights. Work that began without ACLs has those of User:ANONYMOUS, until somebody takes it over."""

from contextlib import closing

import pytest
from confluent_kafka import AcknowledgeType, ShareConsumer
from klamm_harness import DEADLINE_S, Launcher, eventually, poll, wait_for
from secured import ADMIN, FIRST_USER, add_user, allow, avro_record, avro_schema, command_as, login_of, unique, values

EXPORT = ["-c", "klamm.iceberg.mode=append", "-c", "klamm.iceberg.commit.interval.ms=100"]
DEAD_LETTERS = ["errors.deadletterqueue.topic.name=dlq.jobs", "errors.deadletterqueue.copy.record.enable=true"]
HIDDEN_FIELD = "takeover_bid"


def start_mirror(broker, source):
    broker.klamm("mirror", "start", "--from", source.address, "--topics", "news", "--skip", "groups,acls,quotas,schemas")


@pytest.fixture(scope="module")
def brokers(tmp_path_factory):
    """A broker that started exports, a mirror and dead letters before it had logins, and the mirror's source."""
    with Launcher(tmp_path_factory.mktemp("ownerless")) as start:
        source, broker = start(), start()
        source.klamm("produce", "news", lines="before\n")
        start_mirror(broker, source)
        for topic in ["orders", "public", "shop.early"]:
            broker.klamm("topic", "create", topic, *EXPORT)
        broker.klamm("topic", "create", "dlq.jobs", "-c", "errors.deadletterqueue.group.enable=true")
        broker.klamm("group", "config", "set", "workers", "share.auto.offset.reset=earliest", *DEAD_LETTERS)
        eventually(lambda: broker.request("GET", "/api/v1/topics/news/partitions/0/records")[1].get("end"), 1)
        broker.configs |= dict([FIRST_USER.split("=")], listen=f"SASL_PLAINTEXT://{broker.address}")
        broker.login = ADMIN
        broker.restart()
        yield broker, source


@pytest.fixture
def secured(brokers):
    return brokers[0]


def export(broker, topic):
    return broker.call("GET", f"/api/v1/iceberg/tables/{topic}")


def wait_until_paused(broker, topic):
    status = poll(f"the export of {topic} pauses", lambda: export(broker, topic), lambda status: status["state"] == "paused")
    assert status["message"] and status["rows"] == 0


def test_export_pauses_until_it_is_taken_over(secured):
    secured.klamm("produce", "orders", lines="order\n")
    wait_until_paused(secured, "orders")
    secured.klamm("topic", "alter", "orders", "-c", "klamm.iceberg.mode=append")
    eventually(lambda: export(secured, "orders")["rows"], 1)


def test_export_runs_with_the_rights_of_anonymous(secured):
    allow(secured, "ANONYMOUS", "read topic:public")
    secured.klamm("produce", "public", lines="notice\n")
    eventually(lambda: export(secured, "public")["rows"], 1)


def test_mirror_pauses_until_it_is_taken_over(brokers):
    broker, source = brokers
    source.klamm("produce", "news", lines="after\n")
    wait_for("the mirror reports why it pauses", lambda: "owner" in (broker.call("GET", "/api/v1/mirrors/default").get("error") or ""))
    assert values(broker, "news") == ["before"]
    start_mirror(broker, source)
    eventually(lambda: values(broker, "news"), ["before", "after"])


def test_dead_letters_wait_until_they_are_taken_over(secured):
    secured.klamm("produce", "jobs", lines="job\n")
    with closing(ShareConsumer(secured.client() | {"group.id": "workers", "share.acknowledgement.mode": "explicit"})) as consumer:
        consumer.subscribe(["jobs"])
        [job] = wait_for("the job is delivered", lambda: list(consumer.poll(0.1)))
        consumer.acknowledge(job, AcknowledgeType.REJECT)
        assert not any(consumer.commit_sync(DEADLINE_S).values())
        wait_for("the letter waits", lambda: "dead letters wait until their topic is set again" in secured.log())
        assert values(secured, "dlq.jobs") == []
        secured.klamm("group", "config", "set", "workers", *DEAD_LETTERS)
        # The group's next fetch writes the letter.
        wait_for("the letter is written", lambda: not list(consumer.poll(0.1)) and values(secured, "dlq.jobs") == ["job"])


def register(broker, subject, field):
    return broker.call("POST", f"/subjects/{subject}/versions", {"schema": avro_schema(subject.removesuffix("-value"), field)})["id"]


def write(broker, user, topic, *values):
    broker.call("POST", f"/api/v1/topics/{topic}/records", {"records": [{"value": value} for value in values]}, login_of(user))


def table_as(broker, user, topic):
    return str(broker.request("GET", f"/iceberg/v1/namespaces/topics/tables/{topic}", login=login_of(user))[1])


def use_record_names(broker, user, topic):
    done = command_as(broker, login_of(user), "topic", "alter", topic, "-c", "klamm.value.subject.strategy=record")
    assert done.returncode == 0, done.stderr


@pytest.fixture(scope="module")
def shop(brokers):
    """A member of the team shop, and the id of another team's schema."""
    broker = brokers[0]
    broker.klamm("team", "create", "shop", "--member", user := add_user(broker, "eve"))
    hidden = register(broker, "board.Plan", HIDDEN_FIELD)
    assert broker.request("GET", f"/schemas/ids/{hidden}", login=login_of(user))[0] in (403, 404)
    return user, hidden


def test_export_of_an_administrator_shows_a_team_only_its_own_schemas(secured, shop):
    (user, hidden), topic = shop, unique("shop.orders")
    own = register(secured, "shop.Order", "item")
    secured.klamm("topic", "create", topic, *EXPORT, "-c", "klamm.value.subject.strategy=record")
    write(secured, user, topic, avro_record(hidden, "probe"), avro_record(own, "apples"))
    status = poll("both records are exported", lambda: export(secured, topic), lambda status: status["rows"] + status["error_rows"] == 2)
    table = table_as(secured, user, topic)
    assert "item" in table and HIDDEN_FIELD not in table
    assert status["error_rows"] == 1


def test_export_without_an_owner_shows_no_foreign_schema(secured, shop):
    user, hidden = shop
    use_record_names(secured, user, "shop.early")
    allow(secured, "ANONYMOUS", "read topic:shop.early")
    write(secured, user, "shop.early", avro_record(hidden, "probe"))
    poll("the record is exported", lambda: export(secured, "shop.early"), lambda status: status["rows"] + status["error_rows"])
    assert HIDDEN_FIELD not in table_as(secured, user, "shop.early")


def test_export_uses_a_schema_that_a_mere_writer_or_reader_may_not_read(secured, shop):
    _, hidden = shop
    writer, reader = add_user(secured, "writer", "write topic:bids"), add_user(secured, "reader", "read topic:bids")
    secured.klamm("topic", "create", "bids", *EXPORT, "-c", "klamm.value.subject.strategy=record")
    write(secured, writer, "bids", avro_record(hidden, "bid"))
    eventually(lambda: export(secured, "bids")["rows"], 1)
    assert HIDDEN_FIELD in table_as(secured, reader, "bids")
