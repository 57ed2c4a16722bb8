"""Revoked users, and the owners of mirrors, exports, views and forks. Format level 4.

Each round has two users. The owner of the work `halted` is revoked after it has started that work. The owner of the work `active` is
revoked first, gets a new password, and then starts its work, which therefore stores the time of that revocation. A backup has no
revocations, so it gets no halted work.
"""

import json
from typing import Any

import iceberg_tables
import schemas
import sql_objects
from cluster import Cluster
from klamm_harness import PASSWORD, poll, run, wait_for

from clients import HALTED, create_topic, new_producer, send, set_topic_config, topics, values

ACTIVE = "active"
USERS = {HALTED: "carol", ACTIVE: "dave"}


class Work:
    """The background work of one user. Its input is the topic `PREFIX_input`, and the topic `PREFIX_mirror` of the mirrors' source."""

    def __init__(self, cluster: Cluster, state: str, name: str) -> None:
        self.cluster, self.prefix, self.user = cluster, f"{state}_{name}", f"{USERS[state]}-{name}"
        self.input, self.mirror, self.view = (f"{self.prefix}_{kind}" for kind in ("input", "mirror", "view"))
        backend = cluster.backend
        self.has_mirror, self.has_export, self.has_view = not backend.is_backup, backend.has_iceberg, backend.has_sql

    def klamm(self, user: str, *words: str) -> None:
        run(self.cluster.binary, "-b", self.cluster.sasl[0], "--as", f"{user}:{PASSWORD}", *words)

    def create_user(self) -> None:
        self.cluster.klamm("user", "set", self.user, "--password", PASSWORD)
        self.cluster.klamm("acl", "allow", self.user, "all", f"topic:{self.prefix}_*")
        self.cluster.klamm("role", "add", "operators", self.user)

    def start(self) -> None:
        create_topic(self.cluster, self.input)
        if self.has_mirror:
            create_topic(self.cluster.source, self.mirror)
        self.send("first")
        self.start_mirror_and_export(self.user)
        if self.has_view:
            options = f"topic = '{self.prefix}_output', partitions = 1"
            self.cluster.sql(f"CREATE MATERIALIZED VIEW {self.view} WITH ({options}) AS SELECT item FROM {self.input}", user=self.user)
        self.wait_for_results("first")

    def start_mirror_and_export(self, user: str) -> None:
        if self.has_mirror:
            source = self.cluster.source
            (source.folder / "password").write_text(PASSWORD)
            login = ["--from-user=analyst", "--from-mechanism=SCRAM-SHA-256", f"--from-password-file={source.folder / 'password'}"]
            selection = [f"--name={self.mirror}", f"--topics={self.mirror}", "--skip=groups,acls,quotas,schemas", "--sync-interval=2s"]
            self.klamm(user, "mirror", "start", f"--from={source.sasl[0]}", *login, *selection)
        if self.has_export:
            config = {"mode": "append", "commit.interval.ms": "200"} | self.table_choices()
            self.klamm(user, "topic", "alter", self.input, *(f"-cklamm.iceberg.{key}={value}" for key, value in config.items()))

    def table_choices(self) -> dict[str, str]:
        """The topic configurations `klamm.iceberg.*` of format level 4."""
        return {"namespace": "shop", "table": self.prefix, "partition.column": "kafka_partition", "generation": "2"}

    def send(self, item: str) -> None:
        record = {"key": item, "value": json.dumps({"item": item})}
        send(new_producer(self.cluster), self.input, [record])
        if self.has_mirror:
            send(new_producer(self.cluster.source), self.mirror, [record])

    def table(self) -> Any:
        """Iceberg's metadata, or None while the table does not exist."""
        return schemas.request(self.cluster, "GET", f"/iceberg/v1/namespaces/shop/tables/{self.prefix}")[1].get("metadata")

    def results(self) -> dict[str, list[str]]:
        """The items that each kind of work has processed."""
        found = {}
        if self.has_mirror:
            copied = values(self.cluster, self.mirror) if self.mirror in topics(self.cluster) else []
            found["mirror"] = [json.loads(value or b"")["item"] for value in copied]
        if self.has_export:
            table = self.table()
            found["export"] = [key for _, key, _ in iceberg_tables.rows(self.cluster, table)] if table and table.get("snapshots") else []
        if self.has_view:
            found["view"] = [item for (item,) in sql_objects.rows(self.cluster, f"SELECT item FROM {self.view}")]
        return found

    def wait_for_results(self, *items: str) -> None:
        poll(f"the work {self.prefix} has {items}", self.results, lambda found: all(each == list(items) for each in found.values()))

    def errors(self) -> list[str | None]:
        """The reason why each kind of work is paused."""
        found = []
        if self.has_mirror:
            mirrors = json.loads(self.cluster.klamm("mirror", "status", "-o", "json"))
            found += [each["error"] for each in mirrors if each["name"] == self.mirror]
        if self.has_export:
            exports = json.loads(self.cluster.klamm("iceberg", "status", "-o", "json"))
            found += [each["message"] for each in exports if each["topic"] == self.input]
        if self.has_view:
            found += [each["error"] for each in self.cluster.sql("SHOW QUERIES") if each["name"] == self.view]
        return found

    def wait_until_halted(self) -> None:
        def is_halted(errors: list[str | None]) -> bool:
            count = self.has_mirror + self.has_export + self.has_view
            return len(errors) == count and all(error and self.user in error and "revoked" in error for error in errors)

        poll(f"the work {self.prefix} names its revoked owner", self.errors, is_halted, pause_s_max=0.2)


def write(cluster: Cluster, name: str) -> None:
    halted, active = Work(cluster, HALTED, name), Work(cluster, ACTIVE, name)
    cluster.klamm("acl", "allow", "Role:operators", "alter,describe", "cluster")
    halted.create_user()
    if not cluster.backend.is_backup:
        halted.start()
    active.create_user()
    for work in (halted, active):
        cluster.klamm("user", "revoke", work.user)
    active.create_user()
    active.start()
    create_topic(cluster, f"{active.prefix}_keys", config={"cleanup.policy": "compact"})
    send(new_producer(cluster), f"{active.prefix}_keys", [{"key": "key", "value": "forked"}])
    active.klamm(active.user, "topic", "fork", f"{active.prefix}_keys", f"{active.prefix}_fork")
    if not cluster.backend.is_backup:
        halted.wait_until_halted()
        halted.send("second")


def patterns(cluster: Cluster, name: str) -> dict[str, str]:
    """The change Revoke has the tag 12 (cluster/src/codec/security.rs). An owner is `ADDRESS[@REVOKED_MS] PRINCIPAL`."""
    found = {f"the revocation of {user}-{name}": rf"\x0c\0\0\0.User:{user}-{name}\0\0\x01" for user in USERS.values()}
    owners = {HALTED: rf"127[\d.]+ User:carol-{name}", ACTIVE: rf"127[\d.]+@\d{{13}} User:dave-{name}"}
    for state, owner in owners.items():
        found[f"the owner of {state}_{name}_mirror"] = rf'"owner":"{owner}"'
        if cluster.backend.has_iceberg:
            found[f"the owner of the export of {state}_{name}_input"] = rf"klamm\.iceberg\.owner.{{4,5}}{owner}"
        if cluster.backend.has_sql:
            found[f"the owner of {state}_{name}_view"] = rf'"stored_owner": ?"{owner}"'
    return found | {f"the owner of active_{name}_fork": rf"klamm\.fork\.owner.{{4}}{owners[ACTIVE]}.{{4}}klamm\.fork\.root"}


def report(cluster: Cluster, name: str) -> dict[str, Any]:
    """The users, their roles, the mirrors and their records are in other reports. No client can list owners or revocations."""
    found: dict[str, Any] = {}
    for state in [ACTIVE] if cluster.backend.is_backup else USERS:
        work = Work(cluster, state, name)
        results = work.results()
        if work.has_view:
            found[f"sql {work.view}"] = results["view"]
        if work.has_export:
            table = work.table()
            (spec,) = (each for each in table["partition-specs"] if each["spec-id"] == table["default-spec-id"])
            found[f"iceberg shop.{work.prefix}"] = {"uuid": table["table-uuid"], "partitions": spec["fields"], "keys": results["export"]}
    return found


def use(cluster: Cluster, name: str) -> None:
    """The active work goes on. The halted work waits until another user takes it over."""
    halted, active = Work(cluster, HALTED, name), Work(cluster, ACTIVE, name)
    active.send("second")
    active.wait_for_results("first", "second")
    if cluster.backend.is_backup:
        return
    halted.wait_until_halted()
    halted.wait_for_results("first")
    halted.start_mirror_and_export("analyst")
    if halted.has_view:
        cluster.sql(f"RESUME {halted.view}")
    halted.wait_for_results("first", "second")


def revoke_again(cluster: Cluster, name: str) -> None:
    """The active work stops, and the fork no longer holds back the compaction of its source. The brokers must run their cleaners."""
    active = Work(cluster, ACTIVE, name)
    cluster.klamm("user", "revoke", active.user)
    active.wait_until_halted()
    source = f"{active.prefix}_keys"
    set_topic_config(cluster, source, "max.compaction.lag.ms", "100")
    send(new_producer(cluster), source, [{"key": "key", "value": "new"}])
    wait_for("the fork's source is compacted", lambda: values(cluster, source) == [b"new"])
    assert values(cluster, f"{active.prefix}_fork") == [b"forked"]
