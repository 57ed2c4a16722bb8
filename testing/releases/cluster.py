"""The backends, and the brokers of one binary over one of them."""

import http.client
import json
import subprocess
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any

import psycopg
from confluent_kafka.admin import AdminClient
from fixtures import below, prefixed
from klamm_harness import (
    DEADLINE_S,
    ENVIRONMENT,
    KLAMM,
    PASSWORD,
    S3,
    S3_CREDENTIALS,
    BrokerProcess,
    check_logs,
    claim_address,
    run,
    start_together,
    temporary,
    wait_for,
)
from servers import Postgres, Redis, Server

# The format level that each release writes. 0.1.0 has no transactions, compaction, forks, users, ACLs, quotas or SQL.
LEVELS = {"4549bc0": 0, "d0f5763": 1, "e625685": 2, "5e9e82f": 3, "7b56b36": 4}
NEWEST_LEVEL = 5
# Today's binary migrates the stores of lower levels to this one.
OLDEST_SERVED_LEVEL = 4
# Members that have left stay in their groups for so long after each start.
SESSION_TIMEOUT_MS = 1_800_000
CENTURY_MS = 100 * 365 * 86_400_000
AUDIT_TOPIC = "_audit"
# Iceberg tables store absolute paths. This one is the same wherever a fixture is unpacked.
WORKING_DIRECTORY = "/proc/self/cwd"


@dataclass(frozen=True)
class Backend:
    server: type[Server] | None = None
    # {} stands for the server's URL.
    settings: dict[str, str] = field(default_factory=dict)
    # How many brokers replicate with Raft.
    replicas: int = 0
    has_sql: bool = False
    # The fixture has backups of the cluster in place of its store.
    is_backup: bool = False
    # The format level of the first release that has it.
    level: int = 1
    # The next fields apply from format level 3 on. Each zone has one broker.
    zones: tuple[str, ...] = ()
    has_audit_topic: bool = False
    has_iceberg: bool = False
    has_bundles: bool = False
    has_retained_entries: bool = False
    is_encrypted: bool = False
    # These need format level 4. The journal store is in front of the server.
    journal: type[Server] | None = None
    has_second_directories: bool = False
    # 0.1.4 can't restore a backup with caps, so they have a backup of their own, without the workload.
    has_only_caps: bool = False


BACKENDS = {
    "folder": Backend(has_sql=True, level=0, has_audit_topic=True, has_iceberg=True),
    "disks": Backend(settings={"store": "file:disks/1,file:disks/2"}, level=2),
    "raft": Backend(replicas=3, has_audit_topic=True),
    "raft5": Backend(replicas=5, level=2),
    "raft-disks": Backend(replicas=3, level=4, has_second_directories=True),
    "tiered": Backend(S3, {"store": "tiered+{}", "log.local.retention.ms": "1", "remote.log.manager.task.interval.ms": "500"}, replicas=1),
    "objects": Backend(S3, {"store": "{}"}, has_sql=True, has_iceberg=True, has_bundles=True, has_retained_entries=True),
    "zones": Backend(S3, {"store": "{}"}, level=3, zones=("east", "west"), has_audit_topic=True, has_bundles=True),
    "postgres": Backend(Postgres, {"store": "{}"}),
    "redis": Backend(Redis, {"store": "{}"}),
    "journal-postgres": Backend(S3, {"store": "{}"}, level=4, journal=Postgres),
    "journal-redis": Backend(S3, {"store": "{}"}, level=4, journal=Redis),
    "slatedb": Backend(S3, {"store": "{}", "store.index": "slatedb+{}"}, has_bundles=True),
    "backup": Backend(is_backup=True, level=2),
    "backup-sql": Backend(has_sql=True, is_backup=True, level=2),
    "backup-encrypted": Backend(is_backup=True, level=3, is_encrypted=True),
    "backup-caps": Backend(is_backup=True, level=4, has_only_caps=True),
}

COMMON_SETTINGS = {
    # Nothing expires, however old a fixture is.
    "log.retention.ms": "-1",
    "offsets.retention.minutes": "2147483647",
    "auto.create.topics.enable": "false",
    "group.initial.rebalance.delay.ms": "0",
    "klamm.journal.file.bytes": "1MiB",
    "offset.metadata.max.bytes": "32000",
}
LATER_SETTINGS = {"http": "", "sql.priority": "normal", "super.users": "User:ANONYMOUS;User:analyst"}
LEVEL_2_SETTINGS = {"group.consumer.max.session.timeout.ms": str(SESSION_TIMEOUT_MS), "group.consumer.min.heartbeat.interval.ms": "200"}


def level_of(commit: str) -> int:
    return LEVELS.get(commit, NEWEST_LEVEL)


def second_directory(index: int) -> str:
    return f"disks/{index + 1}-second"


class Cluster:
    """Brokers with relative data directories and free ports. They get only the keys of releases up to the format level `level`."""

    def __init__(self, stack: ExitStack, binary: Path, backend: Backend, level: int, host: str, ports: range) -> None:
        self.stack, self.binary, self.backend, self.level = stack, binary.resolve(), backend, level
        self.host, self.ports = host, ports
        self.folder = temporary(stack)
        self.server = backend.server(stack) if backend.server else None
        self.journal = backend.journal(stack) if backend.journal else None
        self.brokers: list[BrokerProcess] = []

        def addresses() -> list[str]:
            return [claim_address(stack, host, ports) for _ in range(max(backend.replicas, len(backend.zones), 1))]

        self.plain, self.sasl, self.peers, self.postgres, self.http = (addresses() for _ in range(5))
        # One connection, so that the broker verifies the password once. It connects with the first request.
        self.registry = stack.enter_context(closing(http.client.HTTPConnection(self.http[0], timeout=DEADLINE_S)))

    @cached_property
    def source(self) -> Cluster:
        """The single broker that this cluster's mirrors copy. It is started on its own."""
        return Cluster(self.stack, self.binary, Backend(), self.level, self.host, self.ports)

    def settings(self, index: int, compacts: bool) -> dict[str, str]:
        settings = COMMON_SETTINGS | {"data": f"disks/{index + 1}", "listen": self.plain[index]}
        if self.level == 0:
            return settings
        settings |= LATER_SETTINGS | {"node.id": str(index + 1), "log.cleaner.backoff.ms": "500" if compacts else "86400000"}
        settings |= {"listen": f"PLAINTEXT://{self.plain[index]},SASL_PLAINTEXT://{self.sasl[index]}"}
        settings |= {"cluster.brokers": ",".join(self.peers)} if self.backend.replicas else {"peer.listen": self.peers[index]}
        settings |= LEVEL_2_SETTINGS | {"http": self.http[index]} if self.level >= 2 else {}
        settings |= self.level_3_settings(index) if self.level >= 3 else {}
        settings |= {"store.journal": self.journal.url} if self.journal else {}
        settings |= {"cluster.data.dirs": second_directory(index)} if self.backend.has_second_directories else {}
        settings |= {"postgres": self.postgres[index]} if self.backend.has_sql else {"sql.enable": "false"}
        return settings | {key: value.format(self.server and self.server.url) for key, value in self.backend.settings.items()}

    def level_3_settings(self, index: int) -> dict[str, str]:
        settings = {"group.streams.max.session.timeout.ms": str(SESSION_TIMEOUT_MS)}
        if self.backend.zones:
            settings["broker.rack"] = self.backend.zones[index]
        if self.backend.has_audit_topic:
            settings["audit.topic"] = AUDIT_TOPIC
        if self.backend.has_iceberg and not self.server:
            settings["iceberg.store"] = f"{WORKING_DIRECTORY}/disks/1/iceberg"
        return settings

    def prepare(self, compacts: bool = False) -> None:
        """Configures the brokers, without starting them."""
        environment = ENVIRONMENT | S3_CREDENTIALS
        logs = [self.folder / f"klamm-{index + 1}.log" for index in range(len(self.plain))]
        self.brokers = [
            BrokerProcess(self.stack, log, self.settings(index, compacts), binary=self.binary, environment=environment)
            for index, log in enumerate(logs)
        ]

    def start(self, compacts: bool = False) -> None:
        self.prepare(compacts)
        start_together(self.brokers)
        # librdkafka's admin client can hang or crash while coordinators move (its issues 4605 and 5040).
        if self.binary == KLAMM and len(self.brokers) > 1:
            wait_for("the cluster is healthy", self.is_healthy)
        self.admin = AdminClient(self.client())
        wait_for("all brokers are listed", lambda: set(self.plain) == self.listed())

    def is_healthy(self) -> bool:
        try:
            self.klamm("cluster", "status")
        except RuntimeError:
            return False
        return True

    @property
    def processes(self) -> list[subprocess.Popen[bytes]]:
        return [broker.process for broker in self.brokers]

    def listed(self) -> set[str]:
        return {f"{broker.host}:{broker.port}" for broker in self.admin.list_topics(timeout=DEADLINE_S).brokers.values()}

    def kill(self) -> None:
        """kill -9, so the journals keep their tails."""
        del self.admin
        for process in self.processes:
            process.kill()
        for process in self.processes:
            process.wait()

    def stop(self) -> None:
        """SIGTERM for a single broker, at which SlateDB writes its tables. Several would wait to hand their shards to each other."""
        if len(self.plain) == 1:
            self.processes[0].terminate()
            self.processes[0].wait(DEADLINE_S)
        self.kill()

    def logs(self) -> dict[str, str]:
        return {log.name: log.read_text() for log in sorted(self.folder.glob("*.log"))}

    def check_logs(self) -> None:
        check_logs(self.folder.glob("*.log"))

    def client(self, **settings: object) -> dict[str, object]:
        """The configuration of a librdkafka client. In keywords, underscores stand for dots."""
        common = {"bootstrap.servers": ",".join(self.plain), "log_level": 0, "reconnect.backoff.max.ms": 200, "retry.backoff.max.ms": 200}
        return common | {key.replace("_", "."): value for key, value in settings.items()}

    def klamm(self, *words: str) -> str:
        return run(self.binary, "-b", self.plain[0], *words)

    def group_config(self, group: str) -> dict[str, Any]:
        """The keys that are set for the group."""
        return {row["key"]: row["value"] for row in json.loads(self.klamm("group", "config", "show", group, "-o", "json")) if row["set"]}

    def sql(self, *statements: str, user: str = "analyst") -> list[Any]:
        """The rows of the last statement, as dictionaries."""
        with psycopg.connect(f"postgres://{user}:{PASSWORD}@{self.postgres[0]}/klamm", autocommit=True) as connection:
            cursor = connection.cursor(row_factory=psycopg.rows.dict_row)
            for statement in statements:
                cursor.execute(statement)
            return list(cursor) if cursor.description else []

    def dump(self) -> dict[str, bytes]:
        """The files of the brokers' disks or of the backups, and those that the servers export."""
        top = "backups" if self.backend.is_backup else "disks"
        files = {str(path.relative_to(self.folder)): path.read_bytes() for path in self.folder.glob(f"{top}/**/*") if path.is_file()}
        files |= {f"{path.relative_to(self.folder)}/": b"" for path in self.folder.glob(f"{top}/**")}
        files |= prefixed("journal/", self.journal.dump() if self.journal else {})
        return files | prefixed("server/", self.server.dump() if self.server else {})

    def load(self, files: dict[str, bytes]) -> None:
        for name in sorted(name for name in files if name.startswith(("disks/", "backups/"))):
            if name.endswith("/"):
                (self.folder / name).mkdir()
            else:
                (self.folder / name).write_bytes(files[name])
        if self.server:
            self.server.load(below("server/", files))
        if self.journal:
            self.journal.load(below("journal/", files))
