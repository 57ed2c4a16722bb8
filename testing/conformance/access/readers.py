"""A real client for each interface. Each keeps its connection, session or stream open, and reads SECRET from TOPIC or from its schema."""

import base64
import functools
import importlib
import sys
import time
from abc import ABC, abstractmethod
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc
import httpx2
import psycopg
import requests
from confluent_kafka import Consumer, KafkaError, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient, SchemaRegistryError
from klamm_harness import DEADLINE_S, run, temporary, wait_for
from pyiceberg import exceptions as iceberg
from pyiceberg.catalog.rest import RestCatalog
from secured import TOPIC, login_of, password_of

PROTO = Path(__file__).resolve().parents[3] / "crates/grpc/proto/klamm/v1/broker.proto"


class Refused(Exception):
    """The broker gave the client nothing."""


class Unauthenticated(Refused):
    """The broker does not accept the caller's login."""


class Denied(Refused):
    """The caller lacks a right."""


class Disconnected(Refused):
    """The connection was closed without a reason, or refused for its transport."""


@dataclass(frozen=True)
class Caller:
    """A user with a password, the holder of a token, or with neither an anonymous caller."""

    user: str | None = None
    token: str | None = None

    def authorization(self) -> dict[str, str]:
        if self.user:
            return {"authorization": "Basic " + base64.b64encode(login_of(self.user).encode()).decode()}
        return {"authorization": f"Bearer {self.token}"} if self.token else {}

    def secrets(self) -> list[str]:
        """The credentials, in each form in which a client sends them."""
        return [*self.authorization().values(), *([password_of(self.user)] if self.user else []), *([self.token] if self.token else [])]


class Reader(ExitStack, ABC):
    """Uses TLS if it has a CA file. A stream starts at `offset`."""

    # The broker's key for the port of the interface.
    port = "http"

    def __init__(self, address: str, caller: Caller, ca: str | None = None, offset: int = 0) -> None:
        super().__init__()
        self.address, self.caller, self.ca, self.offset = address, caller, ca, offset
        self.url = f"{'https' if ca else 'http'}://{address}"

    @abstractmethod
    def read(self) -> str:
        """Returns the next response or record, or raises `Refused`. After a refusal, it tries again with the same credentials."""


def refusal_of_status(status: int, text: str) -> Exception:
    return {401: Unauthenticated, 403: Denied}.get(status, AssertionError)(f"{status}: {text}")


class Kafka(Reader):
    port = "listen"
    REFUSALS = {
        KafkaError._AUTHENTICATION: Unauthenticated,
        KafkaError.TOPIC_AUTHORIZATION_FAILED: Denied,
        KafkaError._ALL_BROKERS_DOWN: Disconnected,
    }
    # Further settings of librdkafka.
    settings: dict[str, object] = {}

    def security(self) -> dict[str, object]:
        user, token = self.caller.user, self.caller.token
        config: dict[str, object] = {"security.protocol": ("SASL_" if user or token else "") + ("SSL" if self.ca else "PLAINTEXT")}
        if self.ca:
            config["ssl.ca.location"] = self.ca
        if user:
            # PLAIN sends the password itself.
            config |= {"sasl.mechanism": "PLAIN", "sasl.username": user, "sasl.password": password_of(user)}
        if token:
            # librdkafka would not send a token that it knows to have expired.
            config |= {"sasl.mechanism": "OAUTHBEARER", "oauth_cb": lambda _: (token, time.time() + 3600)}
        return config

    @functools.cached_property
    def consumer(self) -> Any:
        self.errors: list[Any] = []
        config = {"bootstrap.servers": self.address, "group.id": "readers", "enable.auto.commit": False, "fetch.wait.max.ms": 100}
        consumer = Consumer(config | self.security() | self.settings | {"error_cb": self.errors.append, "log_level": 0})
        self.callback(consumer.close)
        consumer.assign([TopicPartition(TOPIC, 0, self.offset)])
        return consumer

    def read(self) -> str:
        try:
            return wait_for("a record or a refusal arrives", self.poll, pause_s_max=0)
        except Refused:
            self.close()
            del self.consumer
            raise

    def poll(self) -> str | None:
        """Like `read`, but returns None if nothing has arrived."""
        if message := self.consumer.poll(0.05):
            if not message.error():
                self.errors.clear()
                return str(message.value().decode())
            self.errors.append(message.error())
        for code, refusal in self.REFUSALS.items():
            if errors := [error for error in self.errors if error.code() == code]:
                raise refusal(errors)
        return None


class Rest(Reader):
    @functools.cached_property
    def session(self) -> Any:
        session = self.enter_context(requests.Session())
        session.verify = self.ca
        self.log_in(session)
        return session

    def log_in(self, session: Any) -> None:
        session.headers.update(self.caller.authorization())

    def send(self, session: Any, method: str, path: str, body: object = None) -> str:
        try:
            response = session.request(method, self.url + path, json=body, timeout=DEADLINE_S)
        except requests.ConnectionError as error:
            raise Disconnected(error) from error
        if not response.ok:
            raise refusal_of_status(response.status_code, response.text)
        return str(response.text)

    def read(self) -> str:
        return self.send(self.session, "GET", f"/api/v1/topics/{TOPIC}/partitions/0/records")


class Console(Rest):
    """REST with the cookie of a session."""

    def log_in(self, session: Any) -> None:
        session.headers["X-Requested-With"] = "klamm"
        if user := self.caller.user:
            self.send(session, "POST", "/api/v1/session", {"user": user, "password": password_of(user)})
        elif self.caller.token:
            self.send(session, "POST", "/api/v1/session", {"token": self.caller.token})


class Sql(Rest):
    def read(self) -> str:
        try:
            return self.send(self.session, "POST", "/api/v1/sql", {"sql": f"SELECT * FROM {TOPIC}"})
        except AssertionError as error:
            # SQL hides the topics that a user may not describe.
            if str(error).startswith("404"):
                raise Denied(error) from error
            raise


class Registry(Reader):
    port = "registry"

    @functools.cached_property
    def client(self) -> Any:
        config: dict[str, object] = {"url": self.url, "max.retries": 0, "timeout": DEADLINE_S, "ssl.ca.location": self.ca or False}
        if user := self.caller.user:
            config["basic.auth.user.info"] = login_of(user)
        if token := self.caller.token:
            config |= {"bearer.auth.credentials.source": "STATIC_TOKEN", "bearer.auth.token": token}
            config |= {"bearer.auth.logical.cluster": "klamm", "bearer.auth.identity.pool.id": "readers"}
        return self.enter_context(SchemaRegistryClient(config))

    def read(self) -> str:
        self.client.clear_caches()
        try:
            return str(self.client.get_latest_version(f"{TOPIC}-value").schema.schema_str)
        except SchemaRegistryError as error:
            raise refusal_of_status(error.http_status_code, error.error_message) from error
        except httpx2.TransportError as error:
            raise Disconnected(error) from error


class Catalog(Reader):
    """Iceberg's REST catalog. pyiceberg exchanges a password for a session's token."""

    @functools.cached_property
    def catalog(self) -> Any:
        properties: dict[str, object] = {"uri": f"{self.url}/iceberg", "ssl": {"cabundle": self.ca}}
        if user := self.caller.user:
            properties |= {"credential": login_of(user), "oauth2-server-uri": f"{self.url}/iceberg/v1/oauth/tokens"}
        if self.caller.token:
            properties["token"] = self.caller.token
        return self.enter_context(RestCatalog("klamm", **properties))

    def read(self) -> str:
        try:
            return str(self.catalog.load_table(("topics", TOPIC)).schema())
        except (iceberg.UnauthorizedError, iceberg.AuthorizationExpiredError, iceberg.OAuthError) as error:
            raise Unauthenticated(error) from error
        except (iceberg.ForbiddenError, iceberg.NoSuchTableError) as error:
            # The catalog hides the tables that a user may not describe.
            raise Denied(error) from error
        except requests.ConnectionError as error:
            raise Disconnected(error) from error


@functools.cache
def grpc_messages() -> Any:
    """The module that protoc generates from the broker's definitions."""
    with ExitStack() as stack:
        folder = temporary(stack)
        run(sys.executable, "-m", "grpc_tools.protoc", f"-I{PROTO.parent}", f"--python_out={folder}", PROTO)
        sys.path.append(str(folder))
        stack.callback(sys.path.remove, str(folder))
        return importlib.import_module("broker_pb2")


class Grpc(Reader):
    port = "grpc"
    REFUSALS = {"UNAUTHENTICATED": Unauthenticated, "PERMISSION_DENIED": Denied, "UNAVAILABLE": Disconnected}

    @functools.cached_property
    def stream(self) -> Any:
        # By default, channels to one address share their connection.
        options, messages = [("grpc.use_local_subchannel_pool", 1)], grpc_messages()
        if self.ca:
            channel = grpc.secure_channel(self.address, grpc.ssl_channel_credentials(Path(self.ca).read_bytes()), options)
        else:
            channel = grpc.insecure_channel(self.address, options)
        consume = self.enter_context(channel).unary_stream(
            "/klamm.v1.BrokerService/Consume", messages.ConsumeRequest.SerializeToString, messages.ConsumeResponse.FromString
        )
        request = messages.ConsumeRequest(topics=[TOPIC], partitions=[0], offset=self.offset)
        return consume(request, metadata=list(self.caller.authorization().items()), timeout=DEADLINE_S)

    def read(self) -> str:
        try:
            return str(next(message for response in self.stream for message in response.messages).value.decode())
        except grpc.RpcError as error:
            del self.stream
            raise self.REFUSALS.get(error.code().name, AssertionError)(error.details()) from error


class Postgres(Reader):
    port = "postgres"

    @functools.cached_property
    def connection(self) -> Any:
        host, port = self.address.split(":")
        user, token = self.caller.user, self.caller.token
        login = {"user": user, "password": password_of(user)} if user else {"user": "$token" if token else "nobody", "password": token}
        tls = {"sslmode": "verify-full", "sslrootcert": self.ca} if self.ca else {"sslmode": "disable"}
        connection = psycopg.connect(host=host, port=port, dbname="klamm", autocommit=True, gssencmode="disable", **login, **tls)
        self.callback(connection.close)
        return connection

    def read(self) -> str:
        try:
            return str(self.connection.execute(f"SELECT * FROM {TOPIC}").fetchall())
        except (psycopg.errors.InsufficientPrivilege, psycopg.errors.UndefinedTable) as error:
            raise Denied(error) from error
        except psycopg.OperationalError as error:
            self.__dict__.pop("connection", None)
            # libpq reports no SQLSTATE for a failed connection.
            is_about_tls = "needs TLS" in str(error) or "does not support SSL" in str(error)
            raise (Disconnected if is_about_tls else Unauthenticated)(error) from error
