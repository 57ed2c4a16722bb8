"""Today's binary opens the stores that releases wrote, reports what they reported, and goes on with them."""

import json
import re
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from dataclasses import replace
from pathlib import Path

import audit
import backups
import bundles
import caps
import consumer_groups
import fixtures
import iceberg_tables
import journal_store
import migration
import mirrors
import owners
import parts
import pytest
import replica_directories
import replication
import retry_backoff
import roles
import schemas
import share_groups
import sql_objects
import streams_groups
from cluster import BACKENDS, OLDEST_SERVED_LEVEL, Cluster, level_of
from confluent_kafka import Consumer, KafkaError, TopicPartition
from fixtures import Fixture
from klamm_harness import DEADLINE_S, KLAMM, PORTS, claim_given_address, wait_for
from report import Report, report
from workload import ROUNDS, send_orders

from clients import create_topic, new_producer, retried, send, set_topic_config, static_member, unstable, values, write_as

LISTED = [(commit, backend) for commit, backends in fixtures.releases().items() for backend in backends]


def test_every_release_in_the_changelog_is_listed() -> None:
    changelog = (Path(__file__).parents[2] / "CHANGELOG.md").read_text()
    released = re.findall(r"^## .*\(commit (\w{7})\w*\)", changelog, re.MULTILINE)
    assert sorted(fixtures.releases()) == sorted(released), "run testing/releases/add COMMIT"


def test_every_listed_backend_has_a_fixture() -> None:
    assert sorted(fixtures.HOME.glob("fixtures/*/*")) == sorted(fixtures.path(*each) for each in LISTED), "run testing/releases/add COMMIT"


def cases() -> Iterator[object]:
    """A store with SQL is opened twice: by the default binary, which leaves SQL out, and by one with SQL."""
    for commit, backend in LISTED:
        if BACKENDS[backend].has_only_caps:
            continue
        has_sql, name = BACKENDS[backend].has_sql, f"{commit}-{backend}"
        if not (has_sql and BACKENDS[backend].is_backup):
            yield pytest.param(commit, backend, False, id=name, marks=[pytest.mark.optional] if backend == "slatedb" else [])
        if has_sql:
            yield pytest.param(commit, backend, True, id=f"{name}-with-sql", marks=pytest.mark.optional)


@pytest.fixture
def cluster(commit: str, backend: str, with_sql: bool) -> Iterator[Cluster]:
    with ExitStack() as stack:
        # Today's binary opens the folder of 0.1.0 at level 1.
        cluster = Cluster(stack, KLAMM, replace(BACKENDS[backend], has_sql=with_sql), max(level_of(commit), 1), "127.0.0.1", PORTS)
        yield cluster
        cluster.check_logs()


def assert_contains(found: Report, expected: Report) -> None:
    """A later report may have more entries, such as the topics of a new feature."""
    assert {key: found.get(key) for key in expected} == expected


def abort_open_transactions(cluster: Cluster, fixture: Fixture) -> None:
    """They time out. Their ids are used again, and the new transactions commit nothing of the old ones."""
    pending = [f"pending-{name}" for name in ROUNDS]
    for topic in pending:
        assert b"open" not in values(cluster, topic)
    seconds = max(fixture.timeouts_at - time.time(), 0) + DEADLINE_S
    wait_for("the open transactions time out", lambda: not unstable(cluster, pending), seconds)
    for name, topic in zip(ROUNDS, pending, strict=True):
        producer = new_producer(cluster, transactional_id=f"writer-{name}")
        producer.init_transactions(DEADLINE_S)
        producer.begin_transaction()
        send(producer, topic, [{"value": "new"}])
        producer.commit_transaction(DEADLINE_S)
    wait_for("the markers are written", lambda: not unstable(cluster, pending))


def check_transactions(cluster: Cluster) -> None:
    for name in ROUNDS:
        assert values(cluster, f"pending-{name}") == [b"committed", b"committed", b"plain", b"new"]
        with closing(Consumer(cluster.client(group_id=f"pipeline-{name}", isolation_level="read_committed"))) as consumer:
            # That of the last committed transaction. The request would wait for one that is still pending.
            assert retried(consumer.committed, [TopicPartition(f"events-{name}", 0)], DEADLINE_S)[0].offset == 3


def check_logins_and_acls(cluster: Cluster) -> None:
    for name, other, mechanism in zip(ROUNDS, reversed(ROUNDS), ["SCRAM-SHA-256", "SCRAM-SHA-512"], strict=True):
        assert write_as(cluster, f"alice-{name}", mechanism, f"events-{other}") is None
        assert write_as(cluster, f"alice-{name}", mechanism, f"events-{name}") == KafkaError.TOPIC_AUTHORIZATION_FAILED


def resume_group(cluster: Cluster, name: str) -> None:
    """The stored member comes back, and reads on from its committed offset."""
    with closing(static_member(cluster, f"billing-{name}", f"events-{name}")) as member:
        while (message := member.poll(DEADLINE_S)).partition() != 0:
            assert not message.error()
        assert message.offset() == 7
        retried(member.commit, message, asynchronous=False)


def append(cluster: Cluster, topics: list[str]) -> None:
    """A producer id that was given out twice would make these records duplicates."""
    for topic in topics:
        before = values(cluster, topic)
        send(new_producer(cluster), topic, [{"value": f"new in {topic}"}])
        assert values(cluster, topic) == [*before, f"new in {topic}".encode()]


def finish_window(cluster: Cluster) -> None:
    """The second minute has lamps for 5 and 7 and a pen for 2 in the stored state. The order in the third minute closes it."""
    cluster.sql("INSERT OR REPLACE INTO customers (id, name, score) VALUES (1, 'Frieda', 3)")
    assert cluster.sql("SELECT name FROM best ORDER BY name") == [{"name": "Frieda"}, {"name": "Olga"}]
    send_orders(cluster, [(90, "lamp", 7), (100, "lamp", 13), (130, "desk", 90)])
    columns = ["item", "n", "total", "mean", "prices"]
    expected = [["lamp", 2, 40, 20, 2], ["lamp", 4, 32, 8, 3], ["pen", 1, 2, 2, 1]]
    for rows in [lambda: list(map(json.loads, values(cluster, "revenue-by-minute"))), lambda: cluster.sql("SELECT * FROM revenue")]:
        wait_for("the view emits the second minute", lambda rows=rows: len(rows()) >= len(expected))
        assert sorted([row[column] for column in columns] for row in rows()) == expected


def compact_again(cluster: Cluster) -> None:
    """The cleaner rewrites a segment that the release has compacted."""
    set_topic_config(cluster, "compacted", "max.compaction.lag.ms", "100")
    send(new_producer(cluster), "compacted", [{"key": "c", "value": "c2"}])
    wait_for("the topic is compacted", lambda: values(cluster, "compacted") == [b"d1", None, b"a3", b"c2"])


def use_level_2(cluster: Cluster) -> None:
    for name in ROUNDS:
        schemas.use(cluster, name)
        consumer_groups.use(cluster, name)
        share_groups.use(cluster, name)
        if cluster.backend.is_backup:
            append(cluster, [f"mirrored-{name}"])
        else:
            mirrors.use(cluster, name)
        if cluster.backend.replicas == 5:
            replication.use(cluster, name)
    if cluster.backend.has_sql:
        sql_objects.use(cluster)


def use_level_3(cluster: Cluster) -> None:
    for name in ROUNDS:
        roles.use(cluster, name)
        streams_groups.use(cluster, name)
        schemas.use_strict(cluster, name)
        if cluster.backend.zones:
            bundles.send_from_each_zone(cluster, name)
    if cluster.backend.has_audit_topic:
        audit.use(cluster)
    if cluster.backend.has_iceberg:
        iceberg_tables.use(cluster)
    if cluster.backend.has_sql:
        sql_objects.use_upserts(cluster)


def use_level_4(cluster: Cluster) -> None:
    for name in ROUNDS:
        if not cluster.backend.is_backup:
            caps.use(cluster, name)
        retry_backoff.use(cluster, name)
        owners.use(cluster, name)
    if cluster.journal:
        journal_store.use(cluster)


def finish_level_4(cluster: Cluster) -> None:
    """These steps remove records, stop work or lose a directory, so they follow the last comparison of reports."""
    if not cluster.backend.is_backup:
        parts.use(cluster)
    for name in ROUNDS:
        owners.revoke_again(cluster, name)
    if cluster.backend.has_second_directories:
        replica_directories.check_opened(cluster)
        replica_directories.lose_directory(cluster)


def open_fixture(cluster: Cluster, fixture: Fixture, level: int, is_interrupted: bool = False) -> Report:
    """Starts the brokers on the fixture's store, or restores its backup. Returns what they report."""
    cluster.load(fixture.files)
    if is_interrupted:
        migration.interrupt(cluster)
    if cluster.backend.is_backup:
        verified = backups.verify(cluster)
        cluster.start()
        backups.restore(cluster)
        return report(cluster, level) | {"backups": verified}
    if level >= 2:
        cluster.source.sasl = [mirrors.source_address(fixture.report)]
        claim_given_address(cluster.stack, cluster.source.sasl[0])
        cluster.source.load(fixtures.below("source/", fixture.files))
        cluster.source.start()
    cluster.start()
    return report(cluster, level)


@pytest.mark.parametrize(("commit", "backend", "with_sql"), list(cases()))
def test_store_opens_whole(commit: str, backend: str, cluster: Cluster) -> None:
    fixture, level = Fixture.unpack(fixtures.path(commit, backend).read_bytes()), level_of(commit)
    expected = {key: value for key, value in fixture.report.items() if cluster.backend.has_sql or not key.startswith("sql ")}
    assert_contains(open_fixture(cluster, fixture, level), expected)

    bundles.set_interval(cluster, bundles.SHORT_INTERVAL_MS)
    create_topic(cluster, "new")
    append(cluster, ["new", *(f"{topic}-{name}" for topic in (["events", "fork"] if level >= 1 else ["events"]) for name in ROUNDS)])
    for name in ROUNDS:
        resume_group(cluster, name)
    if level >= 2:
        use_level_2(cluster)
    if level >= 3:
        use_level_3(cluster)
    if level >= 4:
        use_level_4(cluster)
    if level >= 1:
        check_logins_and_acls(cluster)
        if cluster.backend.has_sql:
            finish_window(cluster)
        abort_open_transactions(cluster, fixture)
        check_transactions(cluster)

    before = report(cluster, level)
    for key, records in fixture.report.items():
        if key.startswith("records "):
            assert before[key][: len(records)] == records
    cluster.kill()
    cluster.start(compacts=True)
    assert report(cluster, level) == before
    if not cluster.backend.is_backup:
        # Beyond the migration, only an operator raises the format level.
        upgrade = cluster.klamm("cluster", "upgrade", "--dry-run", "--level", str(max(level, OLDEST_SERVED_LEVEL)), "-o", "json")
        assert json.loads(upgrade)["result"] == "unchanged"
    if level >= 1:
        check_transactions(cluster)
        compact_again(cluster)
    if level >= 3 and cluster.backend.has_retained_entries:
        bundles.delete_large(cluster)
    if level >= 4:
        finish_level_4(cluster)


@pytest.mark.parametrize(("commit", "backend", "with_sql"), [(*each, False) for each in LISTED if BACKENDS[each[1]].has_only_caps])
def test_backup_with_caps_is_restored(commit: str, backend: str, cluster: Cluster) -> None:
    fixture = Fixture.unpack(fixtures.path(commit, backend).read_bytes())
    cluster.load(fixture.files)
    assert backups.verify(cluster)
    cluster.start()
    cluster.klamm("restore", *backups.location(cluster))
    assert_contains(caps.report(cluster), fixture.report)
    for name in ROUNDS:
        caps.use(cluster, name)


@pytest.mark.parametrize(("commit", "backend", "with_sql"), [("e625685", "objects", False)])
def test_migrated_store_has_the_default_put_budget(commit: str, backend: str, cluster: Cluster) -> None:
    fixture, level = Fixture.unpack(fixtures.path(commit, backend).read_bytes()), level_of(commit)
    topics = [f"events-{name}" for name in ROUNDS]

    def append_and_list_bundles() -> list[str]:
        # A shard's first entry is direct in any case.
        append(cluster, topics * 2)
        return [key for key in cluster.server.keys() if "/blob/bundles/" in key]

    open_fixture(cluster, fixture, level)
    abort_open_transactions(cluster, fixture)
    wait_for("a bundle is written", append_and_list_bundles)
    before = report(cluster, level)
    for key, records in fixture.report.items():
        if key.startswith("records "):
            assert before[key][: len(records)] == records
    cluster.kill()
    cluster.start()
    assert report(cluster, level) == before
    append(cluster, topics)


@pytest.mark.parametrize(
    ("commit", "backend", "with_sql"),
    [(commit, backend, False) for commit, backend in LISTED if commit in {"d0f5763", "5e9e82f"} and backend in migration.BACKENDS],
)
def test_migration_survives_kills(commit: str, backend: str, cluster: Cluster) -> None:
    fixture = Fixture.unpack(fixtures.path(commit, backend).read_bytes())
    expected = {key: value for key, value in fixture.report.items() if not key.startswith("sql ")}
    assert_contains(open_fixture(cluster, fixture, level_of(commit), is_interrupted=True), expected)
    append(cluster, [f"events-{name}" for name in ROUNDS])
    assert json.loads(cluster.klamm("cluster", "upgrade", "-o", "json"))["previous_level"] == OLDEST_SERVED_LEVEL


@pytest.mark.parametrize(("commit", "backend", "with_sql"), [("d0f5763", "objects", False), ("d0f5763", "raft", False)])
def test_migration_is_refused_while_an_old_broker_runs(commit: str, backend: str, cluster: Cluster) -> None:
    fixture = Fixture.unpack(fixtures.path(commit, backend).read_bytes())
    cluster.load(fixture.files)
    cluster.prepare()
    broker = cluster.brokers[0]
    with migration.old_brokers(fixture):
        broker.start(wait=False)
        assert broker.process.wait(DEADLINE_S) == 1
    assert "stop all brokers" in broker.log(), broker.log()
    assert migration.LOG_LINE not in broker.log()
    cluster.start()
    assert_contains(report(cluster, level_of(commit)), {key: value for key, value in fixture.report.items() if not key.startswith("sql ")})
