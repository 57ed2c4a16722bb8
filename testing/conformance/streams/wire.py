"""Kafka's protocol, encoded by the message schemas in Kafka's own client jar. Fields have snake_case names. Tagged fields are skipped."""

import enum
import functools
import io
import json
import re
import socket
import struct
import zipfile
from typing import Any

from klamm_harness import CACHE, DEADLINE_S

Message = dict[str, Any]

CLASSPATH = (CACHE / "java/classpath").read_text().strip()
CLIENT_ID = "streams-tests"
FORMATS = {"bool": "?", "int8": "b", "int16": ">h", "uint16": ">H", "int32": ">i", "int64": ">q", "float64": ">d", "uuid": "16s"}


class Error(enum.IntEnum):
    UNKNOWN_SERVER_ERROR = -1
    COORDINATOR_LOAD_IN_PROGRESS = 14
    COORDINATOR_NOT_AVAILABLE = 15
    NOT_COORDINATOR = 16
    ILLEGAL_GENERATION = 22
    INCONSISTENT_GROUP_PROTOCOL = 23
    INVALID_GROUP_ID = 24
    UNKNOWN_MEMBER_ID = 25
    TOPIC_AUTHORIZATION_FAILED = 29
    GROUP_AUTHORIZATION_FAILED = 30
    UNSUPPORTED_VERSION = 35
    INVALID_CONFIG = 40
    INVALID_REQUEST = 42
    NON_EMPTY_GROUP = 68
    GROUP_ID_NOT_FOUND = 69
    GROUP_MAX_SIZE_REACHED = 81
    FENCED_INSTANCE_ID = 82
    GROUP_SUBSCRIBED_TO_TOPIC = 86
    FENCED_MEMBER_EPOCH = 110
    UNRELEASED_INSTANCE_ID = 111
    STALE_MEMBER_EPOCH = 113
    STREAMS_INVALID_TOPOLOGY = 130


def error_of(message: Message) -> tuple[int, str | None]:
    return message["error_code"], message["error_message"]


def first_error(value: object) -> int:
    """Returns the first error code at any depth of a response, or 0."""
    if isinstance(value, dict):
        return value.get("error_code") or first_error(list(value.values()))
    return next(filter(None, map(first_error, value)), 0) if isinstance(value, list) else 0


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def read_varint(data: io.BytesIO) -> int:
    (byte,) = data.read(1)
    return byte if byte < 128 else byte & 127 | read_varint(data) << 7


def default_of(field: Message) -> object:
    kind, default = field["type"], field.get("default")
    if default is None:
        return [] if kind.startswith("[]") else {"string": "", "bytes": b"", "uuid": b""}.get(kind, 0 if kind in FORMATS else {})
    return json.loads(default) if isinstance(default, str) and default else default


class Codec:
    """One version of a request or a response."""

    def __init__(self, name: str, version: int) -> None:
        with zipfile.ZipFile(next(jar for jar in CLASSPATH.split(":") if "/kafka-clients-" in jar)) as jar:
            schema = json.loads(re.sub(r"(?m)^\s*//.*", "", jar.read(f"common/message/{name}.json").decode()))
        self.name, self.version, self.key = name, version, schema["apiKey"]
        self.is_flexible = self.covers(schema["flexibleVersions"])
        self.structs: dict[str, dict[str, Message]] = {}
        for each in [schema, *schema.get("commonStructs", [])]:
            self.register(each["name"], each["fields"])

    def covers(self, versions: str) -> bool:
        bounds = versions.replace("+", "-32767").split("-")
        return versions != "none" and int(bounds[0]) <= self.version <= int(bounds[-1])

    def register(self, name: str, fields: list[Message]) -> None:
        self.structs[name] = {}
        for field in fields:
            if self.covers(field["versions"]) and "tag" not in field:
                field["nullable"] = self.covers(field.get("nullableVersions", "none"))
                self.structs[name][re.sub(r"\B([A-Z])", r"_\1", field["name"]).lower()] = field
                if "fields" in field:
                    self.register(field["type"].removeprefix("[]"), field["fields"])

    def encode(self, kind: str, value: Any, nullable: bool = False) -> bytes:
        if kind in FORMATS:
            return struct.pack(FORMATS[kind], value)
        if kind in self.structs:
            if value is None:
                return b"\xff"
            fields = self.structs[kind]
            assert value.keys() <= fields.keys(), f"{kind} has only {list(fields)}"
            parts = (self.encode(field["type"], value.get(name, default_of(field)), field["nullable"]) for name, field in fields.items())
            return b"\1" * nullable + b"".join(parts) + b"\0" * self.is_flexible
        value = value.encode() if isinstance(value, str) else value
        length = -1 if value is None else len(value)
        prefix = varint(length + 1) if self.is_flexible else self.encode("int16" if kind == "string" else "int32", length)
        return prefix + (value if isinstance(value, bytes) else b"".join(self.encode(kind[2:], each) for each in value or []))

    def decode(self, kind: str, data: io.BytesIO, nullable: bool = False) -> Any:
        if kind in FORMATS:
            return struct.unpack(FORMATS[kind], data.read(struct.calcsize(FORMATS[kind])))[0]
        if kind in self.structs:
            if nullable and self.decode("int8", data) < 0:
                return None
            message = {name: self.decode(field["type"], data, field["nullable"]) for name, field in self.structs[kind].items()}
            self.skip_tags(data)
            return message
        length = read_varint(data) - 1 if self.is_flexible else self.decode("int16" if kind == "string" else "int32", data)
        if length < 0:
            assert nullable, f"{self.name} has a null {kind}"
            return None
        if kind.startswith("[]"):
            return [self.decode(kind[2:], data) for _ in range(length)]
        return data.read(length).decode() if kind == "string" else data.read(length)

    def skip_tags(self, data: io.BytesIO) -> None:
        for _ in range(read_varint(data) if self.is_flexible else 0):
            read_varint(data)
            data.read(read_varint(data))


codec = functools.cache(Codec)


def exchange(connection: socket.socket, api: str, version: int, fields: Message) -> Message:
    request, response = codec(f"{api}Request", version), codec(f"{api}Response", version)
    header = struct.pack(">hhih", request.key, version, 0, len(CLIENT_ID)) + CLIENT_ID.encode() + b"\0" * request.is_flexible
    frame = header + request.encode(request.name, fields)
    connection.sendall(len(frame).to_bytes(4) + frame)
    with connection.makefile("rb") as reader:
        data = io.BytesIO(reader.read(int.from_bytes(reader.read(4))))
    if not data.read(4):
        raise ConnectionError(f"the broker closed the connection after {api} v{version}")
    response.skip_tags(data)
    message: Message = response.decode(response.name, data)
    assert not data.read(), f"{response.name} has trailing bytes"
    return message


def call(address: str, api: str, version: int, user: str | None = None, **fields: object) -> Message:
    """Sends a request on a new connection. A user logs in with PLAIN, and the password is the user's name."""
    host, port = address.split(":")
    with socket.create_connection((host, int(port)), DEADLINE_S) as connection:
        if user:
            assert not first_error(exchange(connection, "SaslHandshake", 1, {"mechanism": "PLAIN"}))
            assert not first_error(exchange(connection, "SaslAuthenticate", 1, {"auth_bytes": f"\0{user}\0{user}"}))
        return exchange(connection, api, version, fields)
