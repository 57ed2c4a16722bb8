"""An exported topic. `check` derives its tables from a read_committed consumer's records, and compares them with each reader's rows."""

import io
import json
import math
import re
import struct
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import cached_property
from typing import Any

import fastavro
from klamm_harness import poll
from lake import Lake
from readers import PyIceberg, Row

# mypy takes the folder clients/ at the root for this module of testing/releases.
from clients import create_topic, new_producer, read, results, send, set_topic_config, topics  # type: ignore[attr-defined]

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
COMPACTION = {"cleanup.policy": "compact", "segment.ms": "100", "max.compaction.lag.ms": "100", "min.cleanable.dirty.ratio": "0"}
Encoder = Callable[[Any], bytes]


class Rejected(Exception):
    """The record belongs in the error table."""


@dataclass(eq=False)
class Text:
    """Equals all strings and bytes that parse to the value."""

    value: object
    parse: Callable[[Any], object] = json.loads

    def __eq__(self, text: object) -> bool:
        return isinstance(text, str | bytes) and self.parse(text) == self.value


def reject(value: object) -> Row:
    raise Rejected


def record(name: str = "Row", /, **fields: Any) -> Row:
    """An Avro schema. A field is a type, or a tuple of a type and aliases."""
    tuples = {field: kind if isinstance(kind, tuple) else (kind,) for field, kind in fields.items()}
    members = [{"name": field, "type": kind, "aliases": aliases} for field, (kind, *aliases) in tuples.items()]
    return {"type": "record", "name": name, "fields": members}


def normalized(value: Any) -> Any:
    """Removes the differences between the readers' Python types. A null field equals a missing one."""
    match value:
        case dict():
            return {key: normalized(each) for key, each in value.items() if each is not None}
        case list():
            return [normalized(each) for each in value]
        case datetime() if value.tzinfo is None:
            return value.replace(tzinfo=UTC)
        case float() if math.isnan(value):
            return "NaN"
    return value


def without_empty_fields(value: Any) -> Any:
    """pyiceberg reads a null list or map of structs as an empty one. The other readers check that difference."""
    if isinstance(value, dict):
        return {key: without_empty_fields(each) for key, each in value.items() if each not in ([], {})}
    return list(map(without_empty_fields, value)) if isinstance(value, list) else value


def position(row: Row) -> tuple[int, int]:
    return row["kafka_partition"], row["kafka_offset"]


def assert_same_rows(actual: list[Row], expected: list[Row], source: str) -> None:
    found, wanted = set(map(position, actual)), set(map(position, expected))
    missing, extra, duplicates = sorted(wanted - found), sorted(found - wanted), len(actual) - len(found)
    assert (missing[:20], extra[:20], duplicates) == ([], [], 0), f"{source}: missing, extra and duplicated rows"
    for left, right in zip(*(normalized(sorted(rows, key=position)) for rows in (actual, expected)), strict=True):
        differences = {name: (left.get(name), right.get(name)) for name in left | right if left.get(name) != right.get(name)}
        assert not differences, f"{source} at {position(left)}, as (table, topic): {differences}"


class Topic:
    def __init__(self, lake: Lake, name: str) -> None:
        self.lake, self.name, self.mode = lake, name, "append"
        # By the first five bytes of a value. A decoder returns the value's columns, or None for a deletion.
        self.decoders: dict[bytes, Callable[[bytes], Row | None]] = {}

    def create(self, mode: str = "append", partitions: int = 1, config: dict[str, str] | None = None, **settings: object) -> Topic:
        """The keywords are the settings below `klamm.iceberg`, with underscores for dots."""
        self.mode = mode
        settings = {"mode": mode, "commit_interval_ms": 200} | settings
        own = {f"klamm.iceberg.{key.replace('_', '.')}": str(value) for key, value in settings.items()}
        create_topic(self.lake, self.name, partitions, own | (config or {}))
        return self

    def configure(self, **settings: object) -> None:
        self.mode = str(settings.get("mode", self.mode))
        for key, value in settings.items():
            set_topic_config(self.lake, self.name, f"klamm.iceberg.{key.replace('_', '.')}", str(value))
        self.status()  # a broker applies the settings before it responds

    def continue_after_pause(self, reason: str) -> None:
        """Accepts what the export has paused for."""
        assert reason in self.wait(state="paused")["message"]
        self.configure(incompatible_schema="add-column")

    def switch_off(self) -> None:
        self.configure(mode="off")
        catalog = self.lake.pyiceberg.catalog
        poll("the table leaves the catalog", lambda: catalog.list_tables("topics"), lambda tables: ("topics", self.name) not in tables)

    def delete(self) -> None:
        """Deletes the topic if it exists, even if its table lacks records."""
        self.__dict__.pop("producer", None)
        if self.name in topics(self.lake):
            set_topic_config(self.lake, self.name, "klamm.iceberg.mode", "off")
            results(self.lake.admin.delete_topics([self.name]))

    def register(self, kind: str, schema: str, decode: Callable[[bytes], Row | None], part: str = "value") -> bytes:
        """Returns the prefix of the schema's records."""
        subject = f"{self.name}-{part}"
        poll("the registry responds", lambda: self.lake.call("PUT", f"/config/{subject}", json={"compatibility": "NONE"}), bool)
        response = self.lake.call("POST", f"/subjects/{subject}/versions", json={"schemaType": kind, "schema": schema})
        assert response.ok, response.text
        prefix = struct.pack(">bi", 0, response.json()["id"])
        self.decoders[prefix] = decode
        return prefix

    def avro(self, schema: Any, columns: Callable[[Any], Row | None] = dict, part: str = "value") -> Encoder:
        """Registers a schema. `columns` maps a decoded value to its expected columns."""
        parsed = fastavro.parse_schema(schema)
        prefix = self.register("AVRO", json.dumps(schema), lambda data: columns(fastavro.schemaless_reader(io.BytesIO(data), parsed)), part)

        def encode(value: Any) -> bytes:
            buffer = io.BytesIO()
            fastavro.schemaless_writer(buffer, parsed, value)
            return prefix + buffer.getvalue()

        return encode

    @cached_property
    def producer(self) -> Any:
        return new_producer(self.lake)

    def send(self, records: Iterable[bytes | Row], partition: int = 0) -> None:
        """A record is a value, or the keyword arguments of `produce`."""
        send(self.producer, self.name, (each if isinstance(each, dict) else {"value": each} for each in records), partition)

    def commit(self, records: Iterable[bytes | Row], partition: int = 0) -> Row:
        self.send(records, partition)
        return self.caught_up()

    def status(self, broker: int = 1) -> Row:
        return dict(self.lake.call("GET", f"/api/v1/iceberg/tables/{self.name}", broker).json())

    def wait(self, **fields: object) -> Row:
        """Returns the first status that has these fields."""
        return dict(poll(f"{self.name} has {fields}", self.status, lambda status: fields.items() <= status.items()))

    def caught_up(self) -> Row:
        return self.wait(state="running", lag=0, mode=self.mode)

    def wait_for_metric(self, name: str, value: int) -> None:
        pattern = re.compile(rf'^klamm_iceberg_{name}\{{.*"{self.name}".*\}} (\S+)', re.MULTILINE)
        poll(f"{name} is {value}", lambda: list(map(float, pattern.findall(self.lake.call("GET", "/metrics").text))), [value].__eq__)

    def table(self, namespace: str = "topics") -> Any:
        return self.lake.pyiceberg.catalog.load_table((namespace, self.name))

    def data_files(self, where: str = "true") -> set[str]:
        """The files that a query must read."""
        return {task.file.file_path for task in self.lake.pyiceberg.scan("topics", self.name, where).plan_files()}

    def compact(self, records: list[bytes | Row]) -> None:
        """Commits the records repeatedly, until all current data files are rewritten."""
        old = self.data_files()
        poll("the files are merged", lambda: self.commit(records) and old & self.data_files(), lambda left: not left)

    def messages(self) -> list[Any]:
        partitions = [(self.name, index) for index in range(topics(self.lake)[self.name])]
        return [message for messages in read(self.lake, partitions).values() for message in messages]

    def columns(self, key: bytes | None, value: bytes | None) -> Row | None:
        """The expected columns of a record's key and value, or None if it deletes its key."""
        if self.mode == "upsert" and key is None:
            raise Rejected
        if self.mode == "upsert" and value is None:
            return None
        if not self.decoders:
            return {"key": key, "value": value}
        fields = {} if value is None else self.decoders.get(value[:5], reject)(value[5:])
        key_fields = self.decoders[key[:5]](key[5:]) if key and key[:5] in self.decoders else None
        return None if fields is None else fields | {"kafka_key": key, "kafka_key_fields": key_fields}

    def expected(self, messages: list[Any]) -> tuple[list[Row], list[Row]]:
        """The rows of the table and of the error table."""
        latest, errors = {}, []
        for message in messages:
            common = {
                "kafka_partition": message.partition(),
                "kafka_offset": message.offset(),
                "kafka_timestamp": EPOCH + timedelta(milliseconds=message.timestamp()[1]),
                "kafka_headers": [{"key": key, "value": value} for key, value in message.headers() or []],
            }
            identity = message.key() if self.mode == "upsert" else position(common)
            try:
                latest[identity, message.partition()] = (identity, common, self.columns(message.key(), message.value()))
            except (Rejected, EOFError):
                errors.append(common | {"kafka_key": message.key(), "value": message.value()})
        # The offset decides within a partition, and the timestamp between partitions.
        winners = {each[0]: each for each in sorted(latest.values(), key=lambda each: each[1]["kafka_timestamp"])}
        return [common | columns for _, common, columns in winners.values() if columns is not None], errors

    def compare(self, expected: list[Row], where: str = "true", namespace: str = "topics") -> None:
        for reader in self.lake.readers:
            actual = reader.rows(namespace, self.name, where)
            assert namespace == "topics" or all(row.pop("error") for row in actual)
            actual, wanted = without_empty_fields([actual, expected]) if isinstance(reader, PyIceberg) else (actual, expected)
            assert_same_rows(actual, wanted, f"{type(reader).__name__} on {namespace}.{self.name} where {where}")

    def expect(self, rows: list[Row], errors: Sequence[int] = (), warnings: Sequence[str] = ()) -> None:
        """Compares the table with literal rows, in the order of partition and offset. Of the `kafka_` columns, only those they name count.

        `errors` are the offsets in the error table, and `warnings` a part of each warning.
        """
        status, named = self.caught_up(), {name for row in rows for name in row}
        found = self.lake.pyiceberg.rows("errors", self.name, "true") if status["error_rows"] else []
        assert sorted(row["kafka_offset"] for row in found) == list(errors), [row["error"] for row in found]
        for reader in self.lake.readers:
            ordered = sorted(reader.rows("topics", self.name, "true"), key=position)
            actual = [{name: row[name] for name in row if name in named or not name.startswith("kafka_")} for row in ordered]
            actual, wanted = without_empty_fields([actual, rows]) if isinstance(reader, PyIceberg) else (actual, rows)
            assert normalized(actual) == normalized(wanted), type(reader).__name__
        assert (status["rows"], status["error_rows"]) == (len(rows), len(errors))
        self.check_warnings(warnings)

    def check_warnings(self, parts: Sequence[str]) -> None:
        messages = [warning["message"] for warning in self.status()["warnings"]]
        assert len(messages) == len(parts) and all(part in message for part, message in zip(parts, messages, strict=True)), messages

    def check(self, messages: list[Any] | None = None, errors: int | None = 0, warnings: Sequence[str] = ()) -> list[Row]:
        """Compares both tables with the messages, by default the topic's current ones, and returns the rows."""
        rows, error_rows = self.expected(self.messages() if messages is None else messages)
        assert errors in (None, len(error_rows))
        status = self.caught_up()
        if status["error_rows"] != len(error_rows):
            print("reasons:", {row["error"] for row in self.lake.pyiceberg.rows("errors", self.name, "true")})
        self.compare(rows)
        if error_rows:
            self.compare(error_rows, namespace="errors")
        self.wait(rows=len(rows), error_rows=len(error_rows))
        self.check_warnings(warnings)
        return rows

    def file_problems(self) -> list[str]:
        """Compares the stored files with those of the current snapshots."""
        tables, referenced = [self.table(), self.table("errors")], set()
        for table in tables:
            if len(table.snapshots()) > 1:
                return [f"{table.name()} has {len(table.snapshots())} snapshots"]
            for snapshot in table.snapshots():
                referenced.add(snapshot.manifest_list)
                try:
                    for manifest in snapshot.manifests(table.io):
                        referenced.add(manifest.manifest_path)
                        referenced.update(entry.data_file.file_path for entry in manifest.fetch_manifest_entry(table.io))
                except OSError as error:  # the snapshot may have expired since the table was loaded
                    return [str(error)]
            referenced.add(f"{table.location()}/metadata/version-hint.text")
        stored = {url for table in tables for url in self.lake.files(table.location())}
        versions = {url for url in stored if re.search(r"/metadata/v\d+\.metadata\.json$", url)}
        problems = [f"{len(versions)} metadata files"] if len(versions) > 30 * len(tables) else []
        return problems + [f"{'leaked' if url in stored else 'missing'} {url}" for url in (stored - versions) ^ referenced]

    def check_files(self) -> None:
        """Expires all replaced snapshots, and checks that no file is leaked or missing."""
        self.caught_up()
        self.configure(snapshot_retention_ms=0)
        poll("only the current files are stored", self.file_problems, lambda problems: not problems)
        self.configure(snapshot_retention_ms=3_600_000)
