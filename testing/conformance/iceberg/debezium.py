"""Change events of a real PostgreSQL, written by Debezium in Kafka Connect. It needs `setup debezium postgres`."""

import json
import uuid
from collections.abc import Mapping
from contextlib import ExitStack
from typing import Any, Literal
from urllib.parse import urlparse

import psycopg
from klamm_harness import CACHE, DEADLINE_S, claim_address, spawn, temporary, wait_for, wait_until_ready
from servers import Postgres

# "json" has the schema in each record, which is Connect's default.
Converter = Literal["json", "schemaless-json", "avro"]
# A short-lived JVM starts faster without the optimizing compiler.
JAVA = ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Duser.timezone=UTC"]


class Database(Postgres):
    """An empty PostgreSQL with logical decoding."""

    def __init__(self, stack: ExitStack) -> None:
        super().__init__(stack, "wal_level=logical", "fsync=off")
        self.connection = stack.enter_context(psycopg.connect(self.url, autocommit=True))

    def execute(self, sql: str) -> list[tuple[Any, ...]]:
        """Runs the statements in one transaction. Returns the rows of the first, if it has any."""
        cursor = self.connection.execute(sql)
        return list(cursor) if cursor.description else []


def converter_settings(converter: Converter, registry: str | None) -> dict[str, str]:
    json_converter = {"converter": "org.apache.kafka.connect.json.JsonConverter"}
    match converter:
        case "json":
            settings = json_converter
        case "schemaless-json":
            settings = json_converter | {"converter.schemas.enable": "false"}
        case "avro":
            assert registry, "Avro needs the URL of a schema registry"
            settings = {"converter": "AvroConverter", "converter.schema.registry.url": registry}
    return {f"{part}.{name}": value for part in ("key", "value") for name, value in settings.items()}


class Debezium:
    """A standalone worker with one connector, which captures all tables. The constructor returns once the snapshot is read.

    Connect creates no topics: create them first, or let the broker create them. `settings` override those of the connector.
    Connectors can share a database if their prefixes differ.
    """

    def __init__(
        self,
        stack: ExitStack,
        database: Database,
        bootstrap: str,
        converter: Converter = "json",
        *,
        registry: str | None = None,
        prefix: str = "db",
        settings: Mapping[str, str] | None = None,
    ) -> None:
        folder, url, slot = temporary(stack), urlparse(database.url), f"debezium_{uuid.uuid4().hex}"
        self.database, self.slot, self.prefix, self.log = database, slot, prefix, folder / "connect.log"
        worker = {
            "bootstrap.servers": bootstrap,
            "listeners": f"http://{claim_address(stack)}",
            "offset.storage.file.filename": "offsets",
            "offset.flush.interval.ms": "500",
            "plugin.discovery": "service_load",  # scanning the class path takes many seconds
            **converter_settings("json", None),
        }
        connector = {
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
            "database.hostname": str(url.hostname),
            "database.port": str(url.port),
            "database.user": str(url.username),
            "database.dbname": url.path.removeprefix("/"),
            "plugin.name": "pgoutput",
            "slot.name": slot,
            "topic.prefix": prefix,
            "skipped.operations": "none",  # the default skips TRUNCATE
            **converter_settings(converter, registry),
            **(settings or {}),
        }
        (folder / "worker.properties").write_text("".join(f"{name}={value}\n" for name, value in worker.items()))
        (folder / "connector.json").write_text(json.dumps({"name": prefix, "config": connector}))
        main = ["org.apache.kafka.connect.cli.ConnectStandalone", "worker.properties", "connector.json"]
        self.process = spawn(stack, [*JAVA, "-cp", (CACHE / "debezium/classpath").read_text().strip(), *main], self.log)
        wait_until_ready(self.process, self.log, lambda: "Processing messages" in self.check(), 2 * DEADLINE_S)

    def topic(self, table: str, schema: str = "public") -> str:
        return f"{self.prefix}.{schema}.{table}"

    def wait_until_written(self) -> None:
        """Waits until the brokers have acknowledged the events of all committed changes. It needs the topic PREFIX.message."""
        [(end,)] = self.database.execute("SELECT pg_current_wal_insert_lsn()::text")

        def is_confirmed() -> bool:
            self.check()
            # Connect confirms the position of an event once it and all earlier ones are acknowledged, so there must be later events.
            self.database.execute("SELECT pg_logical_emit_message(true, 'test', '')")
            return (self.slot,) in self.database.execute(f"SELECT slot_name FROM pg_replication_slots WHERE confirmed_flush_lsn > '{end}'")

        wait_for(f"the connector {self.prefix} has written all events", is_confirmed, 2 * DEADLINE_S, 0.5)

    def check(self) -> str:
        """Returns the log, and fails if the worker or its task has stopped. Call it while waiting for records."""
        log = self.log.read_text()
        failure = log.find("Task threw an uncaught and unrecoverable exception")
        assert failure < 0, log[failure : failure + 8000]
        assert self.process.poll() is None, log[-4000:]
        return log
