"""An Iceberg table in each mode, and an error table. Rows are read from the tables' files. Format level 3."""

import io
import json
from typing import Any

import fastavro
import schemas
from cluster import WORKING_DIRECTORY, Cluster
from confluent_kafka import OFFSET_END
from klamm_harness import S3, wait_for

from clients import BEGIN_MS, create_topic, delete_records, new_producer, send

MODES = ["append", "upsert"]
SCHEMA = schemas.avro_record("Stock", [{"name": "item", "type": "string"}])
# The records of each round, and of the test, as KEY=ITEM. One without an item is a tombstone.
CHANGES = {"snapshot": " ".join(f"{key}={key}1" for key in "abcdefghij"), "tail": "a=a2 b= k=k1", "new": "a=a3 c=c2 d= b=b2"}
# The values of `content` and `status` in Iceberg's manifests.
DATA, POSITION_DELETES = 0, 1
REMOVED = 2


def read_file(cluster: Cluster, url: str) -> io.BytesIO:
    if isinstance(cluster.server, S3):
        return io.BytesIO(cluster.server.request("GET", url.removeprefix("s3://klamm/")))
    return io.BytesIO((cluster.folder / url.removeprefix(f"file://{WORKING_DIRECTORY}/")).read_bytes())


def load(cluster: Cluster, namespace: str, mode: str) -> Any:
    return schemas.call(cluster, "GET", f"/iceberg/v1/namespaces/{namespace}/tables/lake-{mode}")["metadata"]


def current_files(cluster: Cluster, table: Any, content: int) -> list[str]:
    (snapshot,) = (each for each in table["snapshots"] if each["snapshot-id"] == table["current-snapshot-id"])
    manifests = fastavro.reader(read_file(cluster, snapshot["manifest-list"]))
    entries = [entry for each in manifests for entry in fastavro.reader(read_file(cluster, each["manifest_path"]))]
    return [each["data_file"]["file_path"] for each in entries if each["status"] != REMOVED and each["data_file"]["content"] == content]


def rows(cluster: Cluster, table: Any) -> list[list[Any]]:
    """The offset, key and item of each current row. A table without a schema has the column `key`, and no item."""
    # The other suites that use the workload have no tables, and no pyarrow.
    from pyarrow.parquet import ParquetFile

    def rows_by_position(content: int) -> dict[tuple[str, int], Any]:
        files = {url: ParquetFile(read_file(cluster, url)).read(use_threads=False) for url in current_files(cluster, table, content)}
        return {(url, position): row for url, file in files.items() for position, row in enumerate(file.to_pylist())}

    deleted = {(row["file_path"], row["pos"]) for row in rows_by_position(POSITION_DELETES).values()}
    current = [row for position, row in rows_by_position(DATA).items() if position not in deleted]
    return sorted([row["kafka_offset"], (row.get("kafka_key") or row["key"]).decode(), row.get("item")] for row in current)


def changes(name: str) -> list[tuple[str, str | None]]:
    return [(pair[0], pair[2:] or None) for pair in CHANGES[name].split()]


def wait_for_rows(cluster: Cluster, mode: str, expected: list[tuple[str, str | None]]) -> None:
    def has_rows() -> bool:
        return [(key, item) for _, key, item in rows(cluster, load(cluster, "topics", mode))] == expected

    wait_for(f"the table lake-{mode} has the rows {expected}", has_rows)


def export(cluster: Cluster, name: str) -> None:
    """Sends a round's changes and a malformed record to each topic, and checks that the tables have all rounds so far exactly once."""
    schema_id, producer = schemas.register(cluster, "lake-append-value", SCHEMA), new_producer(cluster, linger_ms=1000)
    records = [(key, item and schemas.framed(schema_id, bytes([2 * len(item)]) + item.encode())) for key, item in changes(name)]
    records.append(("malformed", schemas.framed(schema_id, b"\x7e")))
    for mode in MODES:
        send(producer, f"lake-{mode}", [{"key": key, "value": value, "timestamp": BEGIN_MS} for key, value in records])
    rounds = list(CHANGES)[: list(CHANGES).index(name) + 1]

    def is_exported() -> bool:
        statuses = [each for each in json.loads(cluster.klamm("iceberg", "status", "-o", "json")) if each["topic"].startswith("lake-")]
        return [(each["lag"], each["gap_offsets"], each["error_rows"]) for each in statuses] == [(0, 0, len(rounds))] * len(MODES)

    wait_for("both topics are exported", is_exported)
    history = [change for each in rounds for change in changes(each)]
    wait_for_rows(cluster, "append", history)
    wait_for_rows(cluster, "upsert", [(key, item) for key, item in history if item and dict(history)[key] == item])


def write(cluster: Cluster, name: str) -> None:
    """The topics lose the first round's records, so a table that was silently rebuilt would lack rows."""
    for mode in MODES:
        if name == "snapshot":
            schemas.register(cluster, f"lake-{mode}-value", SCHEMA)
            create_topic(cluster, f"lake-{mode}", config={"klamm.iceberg.mode": mode, "klamm.iceberg.commit.interval.ms": "200"})
        else:
            delete_records(cluster, f"lake-{mode}", 0, OFFSET_END)
    export(cluster, name)
    if name == "tail":
        assert current_files(cluster, load(cluster, "topics", "upsert"), POSITION_DELETES), "the table of upserts has no delete file"


def report(cluster: Cluster) -> dict[str, Any]:
    """Files and snapshots are left out, because maintenance replaces them as a fixture ages."""
    found = {}
    for namespace in ("topics", "errors"):
        for mode in MODES:
            table = load(cluster, namespace, mode)
            (schema,) = (each for each in table["schemas"] if each["schema-id"] == table["current-schema-id"])
            columns = {column["name"]: column["id"] for column in schema["fields"]}
            found[f"iceberg {namespace}.lake-{mode}"] = {"uuid": table["table-uuid"], "columns": columns, "rows": rows(cluster, table)}
    return found


def use(cluster: Cluster) -> None:
    """The exports resume, and replace and delete rows in the release's files."""
    export(cluster, "new")
