"""Six readers of Iceberg tables. Each returns rows as dictionaries, and gets its tables from the broker's catalog."""

import os
import sys
from contextlib import ExitStack, closing
from dataclasses import dataclass
from typing import Any, Protocol

import duckdb
import pyarrow
from klamm_harness import CACHE, PASSWORD, claim_port, spawn, temporary, wait_for, wait_for_line
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.types import ListType, StringType, StructType, TimestampType

Row = dict[str, Any]
JAVA_HOME = CACHE / "trino/lib/jvm"


@dataclass(frozen=True)
class Access:
    """The catalog's URL, the user if it needs a login, and MinIO's address if the tables are there."""

    url: str
    user: str | None = None
    minio: str | None = None

    def properties(self) -> dict[str, str]:
        """The catalog properties of pyiceberg and of Iceberg's Java library."""
        properties = {"uri": self.url}
        if self.user:
            properties |= {"credential": f"{self.user}:{PASSWORD}", "oauth2-server-uri": f"{self.url}/v1/oauth/tokens"}
        if self.minio:
            properties |= {"s3.endpoint": f"http://{self.minio}", "s3.region": "us-east-1", "client.region": "us-east-1"}
            properties |= {"s3.access-key-id": "klamm", "s3.secret-access-key": PASSWORD, "s3.path-style-access": "true"}
        return properties


class Reader(Protocol):
    def rows(self, namespace: str, table: str, where: str) -> list[Row]:
        """`where` is SQL, which may end with a literal such as TIMESTAMP '2020-01-01 00:00:00+00:00'."""


class PyIceberg:
    def __init__(self, access: Access) -> None:
        self.catalog = RestCatalog("klamm", **access.properties())

    def scan(self, namespace: str, table: str, where: str) -> Any:
        before, _, timestamp = where.partition("TIMESTAMP ")
        return self.catalog.load_table((namespace, table)).scan(before + timestamp.replace(" ", "T"))

    def rows(self, namespace: str, table: str, where: str) -> list[Row]:
        return list(self.scan(namespace, table, where).to_arrow().to_pylist(maps_as_pydicts="strict"))


def connect_duckdb() -> Any:
    """A connection with the installed extensions. It downloads none, even for INSTALL."""
    folder = str(CACHE / "iceberg/extensions")
    config = {"extension_directory": folder, "custom_extension_repository": folder, "autoinstall_known_extensions": False}
    return duckdb.connect(config=config).execute("LOAD avro; LOAD httpfs; LOAD iceberg")


class DuckDb:
    def __init__(self, access: Access) -> None:
        self.connection = connect_duckdb()
        if access.minio:
            self.connection.execute(f"""CREATE SECRET (TYPE s3, KEY_ID 'klamm', SECRET '{PASSWORD}', REGION 'us-east-1',
                ENDPOINT '{access.minio}', URL_STYLE 'path', USE_SSL false)""")
        login = f"CLIENT_ID '{access.user}', CLIENT_SECRET '{PASSWORD}'" if access.user else "AUTHORIZATION_TYPE 'none'"
        self.connection.execute(f"ATTACH '' AS klamm (TYPE iceberg, ENDPOINT '{access.url}', {login}, ACCESS_DELEGATION_MODE 'none')")

    def rows(self, namespace: str, table: str, where: str) -> list[Row]:
        result = self.connection.sql(f'SELECT * FROM klamm.{namespace}."{table}" WHERE {where.replace("TIMESTAMP", "TIMESTAMPTZ")}')
        return [dict(zip(result.columns, row, strict=True)) for row in result.fetchall()]

    def count(self, namespace: str, table: str) -> int:
        return int(self.connection.sql(f'SELECT count(*) FROM klamm.{namespace}."{table}"').fetchall()[0][0])


def query_clickhouse(sql: str) -> list[Row]:
    """Strings are bytes, because ClickHouse has one type for both."""
    import chdb

    result = chdb.query(f"{sql} SETTINGS output_format_arrow_string_as_string = 0", "Arrow")
    return list(pyarrow.ipc.open_file(result.bytes()).read_all().to_pylist())


class ClickHouse:
    """Reads a table's folder in MinIO. It needs `setup lakes`."""

    def __init__(self, access: Access) -> None:
        self.catalog, self.minio = PyIceberg(access).catalog, access.minio

    def source(self, table: Any) -> str:
        return f"icebergS3('{table.location().replace('s3://', f'http://{self.minio}/')}', 'klamm', '{PASSWORD}')"

    def rows(self, namespace: str, table: str, where: str) -> list[Row]:
        loaded = self.catalog.load_table((namespace, table))
        rows = query_clickhouse(f"SELECT * FROM {self.source(loaded)} WHERE {where}")
        return [self.typed(row, loaded.schema().as_struct()) for row in rows]

    def count(self, namespace: str, table: str) -> int:
        return int(query_clickhouse(f"SELECT count() AS total FROM {self.source(self.catalog.load_table((namespace, table)))}")[0]["total"])

    def typed(self, value: Any, kind: Any) -> Any:
        """Restores the distinctions that ClickHouse's types lack: text or bytes, and a timestamp with or without a zone."""
        match kind:
            case _ if value is None:
                return None
            case StructType():
                return {field.name: self.typed(value[field.name], field.field_type) for field in kind.fields}
            case ListType():
                return [self.typed(each, kind.element_type) for each in value]
            case StringType():
                return value.decode()
            case TimestampType():
                return value.replace(tzinfo=None)
        return value


class Polars:
    """Uses polars' own reader of data and delete files, on tables in MinIO. It needs `setup lakes`."""

    def __init__(self, access: Access) -> None:
        self.catalog = PyIceberg(access).catalog
        self.options = {"aws_endpoint_url": f"http://{access.minio}", "aws_allow_http": "true", "aws_region": "us-east-1"}
        self.options |= {"aws_access_key_id": "klamm", "aws_secret_access_key": PASSWORD}

    def scan(self, namespace: str, table: str) -> Any:
        import polars

        return polars.scan_iceberg(self.catalog.load_table((namespace, table)), storage_options=self.options, reader_override="native")

    def rows(self, namespace: str, table: str, where: str) -> list[Row]:
        return list(self.scan(namespace, table).sql(f"SELECT * FROM self WHERE {where}").collect().to_dicts())

    def count(self, namespace: str, table: str) -> int:
        return int(self.scan(namespace, table).sql("SELECT count(*) FROM self").collect().item())


class Spark:
    def __init__(self, access: Access, stack: ExitStack) -> None:
        sys.path.extend(map(str, CACHE.glob("spark/lib/python*/site-packages")))
        os.environ.update(JAVA_HOME=str(JAVA_HOME), SPARK_LOCAL_IP="127.0.0.1")
        from pyspark.sql import SparkSession

        catalog = access.properties() | {"type": "rest", "cache-enabled": "false"}
        settings = {f"spark.sql.catalog.klamm.{key}": value for key, value in catalog.items()} | {
            "spark.sql.catalog.klamm": "org.apache.iceberg.spark.SparkCatalog",
            "spark.sql.warehouse.dir": str(temporary(stack)),
            "spark.ui.enabled": "false",
            "spark.driver.extraJavaOptions": "-XX:TieredStopAtLevel=1",
        }
        self.session = stack.enter_context(SparkSession.builder.master("local[1]").config(map=settings).getOrCreate())

    def rows(self, namespace: str, table: str, where: str) -> list[Row]:
        return [row.asDict(True) for row in self.session.sql(f"SELECT * FROM klamm.{namespace}.`{table}` WHERE {where}").collect()]


class Trino:
    def __init__(self, access: Access, stack: ExitStack) -> None:
        import trino

        folder, port, home = temporary(stack), claim_port(stack), CACHE / "trino/opt/trino-server"
        catalog = ["connector.name=iceberg", "iceberg.catalog.type=rest", f"iceberg.rest-catalog.uri={access.url}"]
        if access.user:
            catalog += ["iceberg.rest-catalog.security=OAUTH2", f"iceberg.rest-catalog.oauth2.credential={access.user}:{PASSWORD}"]
        if access.minio:
            catalog += ["fs.native-s3.enabled=true", f"s3.endpoint=http://{access.minio}", "s3.region=us-east-1"]
            catalog += ["s3.path-style-access=true", "s3.aws-access-key=klamm", f"s3.aws-secret-key={PASSWORD}"]
        server = ["node.environment=test", "node.bind-ip=127.0.0.1", "node.internal-address=127.0.0.1"]
        server += [f"http-server.http.port={port}", f"discovery.uri=http://127.0.0.1:{port}"]
        (folder / "etc/catalog").mkdir(parents=True)
        (folder / "etc/catalog/klamm.properties").write_text("\n".join(catalog))
        (folder / "etc/config.properties").write_text("\n".join(server))
        (folder / "plugin").mkdir()
        (folder / "plugin/iceberg").symlink_to(home / "plugin/iceberg")
        options = ["-Xmx2G", "-XX:+UseG1GC", "-XX:TieredStopAtLevel=1", "-Djdk.attach.allowAttachSelf=true"]
        options += ["-Dconfig=etc/config.properties", "-cp", f"{home}/lib/*"]
        command = [f"{JAVA_HOME}/bin/java", *options, "io.trino.server.TrinoServer"]
        log = folder / "trino.log"
        process = spawn(stack, command, log, AWS_EC2_METADATA_DISABLED="true")
        wait_for_line(process, log, "SERVER STARTED", 400)
        self.connection = stack.enter_context(closing(trino.dbapi.connect("127.0.0.1", port, user="test", timezone="UTC")))

        def has_node() -> object:
            try:
                return self.connection.cursor().execute("SELECT 1 FROM system.runtime.nodes WHERE state = 'active'").fetchall()
            except trino.exceptions.TrinoQueryError:
                return False

        # It announces itself as a worker only after its start.
        wait_for("Trino has a node", has_node)

    def rows(self, namespace: str, table: str, where: str) -> list[Row]:
        cursor = self.connection.cursor().execute(f'SELECT * FROM klamm.{namespace}."{table}" WHERE {where}')
        return [dict(zip((column.name for column in cursor.description), self.named(row), strict=True)) for row in cursor.fetchall()]

    def named(self, value: Any) -> Any:
        """Converts the client's tuples for structs to dictionaries."""
        if hasattr(value, "_names"):
            value = dict(zip(value._names, value, strict=True))
        if isinstance(value, dict):
            return {key: self.named(each) for key, each in value.items()}
        return list(map(self.named, value)) if isinstance(value, list) else value
