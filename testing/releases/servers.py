"""Empty PostgreSQL and Redis servers. Like the harness's S3, each exports its data as files that other versions of it can import."""

import os
import re
import shutil
import signal
import socket
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Protocol

import psycopg
from klamm_harness import CACHE, DEADLINE_S, claim_port, run, spawn, temporary, wait_for_line, wait_until_ready


class Server(Protocol):
    url: str

    def __init__(self, stack: ExitStack) -> None: ...

    def dump(self) -> dict[str, bytes]: ...

    def load(self, files: dict[str, bytes]) -> None: ...


class Postgres:
    """The schema is SQL from pg_dump. Each table is a file in the binary format of COPY."""

    def __init__(self, stack: ExitStack, *configs: str) -> None:
        """Each configuration is NAME=VALUE."""
        folder, port = temporary(stack), claim_port(stack)
        self.url = f"postgres://klamm@127.0.0.1:{port}/postgres"
        installed = Path("/usr/lib/postgresql").glob("*/bin/postgres")
        # For a user who is not root, testing/conformance/setup unpacks the programs into the cache.
        self.programs = max(installed, key=lambda path: int(path.parts[-3]), default=CACHE / "bin/postgres").parent
        user = []
        if os.getuid() == 0:  # PostgreSQL refuses to run as root
            shutil.chown(folder, "postgres")
            user = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]
        run(*user, self.programs / "initdb", "--username=klamm", "--auth=trust", "-EUTF8", "--locale=C", "--no-sync", folder / "data")
        settings = ["-Ddata", f"-p{port}", "-clisten_addresses=127.0.0.1", "-cunix_socket_directories=", *(f"-c{each}" for each in configs)]
        process = spawn(stack, [*user, self.programs / "postgres", *settings], folder / "postgres.log")
        # Unlike SIGKILL, this also ends its children and frees its shared memory.
        stack.callback(process.wait)
        stack.callback(process.send_signal, signal.SIGQUIT)
        wait_until_ready(process, folder / "postgres.log", self.is_ready)

    def is_ready(self) -> bool:
        try:
            psycopg.connect(self.url).close()
        except psycopg.OperationalError:
            return False
        return True

    def dump(self) -> dict[str, bytes]:
        schema = run(self.programs / "pg_dump", "--schema=klamm", "--schema-only", "--no-owner", self.url)
        # Session settings and psql's commands depend on the server's version.
        files = {"schema.sql": re.sub(r"^(--|SET |SELECT |\\).*\n", "", schema, flags=re.MULTILINE).encode()}
        with psycopg.connect(self.url) as connection:
            connection.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
            for (table,) in connection.execute("SELECT tablename FROM pg_tables WHERE schemaname = 'klamm'").fetchall():
                with connection.cursor().copy(f"COPY klamm.{table} TO STDOUT (FORMAT binary)") as copy:
                    files[f"{table}.copy"] = b"".join(copy)
        return files

    def load(self, files: dict[str, bytes]) -> None:
        with psycopg.connect(self.url) as connection:
            connection.execute(files["schema.sql"])
            for name in files.keys() - {"schema.sql"}:
                with connection.cursor().copy(f"COPY klamm.{name.removesuffix('.copy')} FROM STDIN (FORMAT binary)") as copy:
                    copy.write(files[name])


class Redis:
    """One file has the commands that create all keys, in RESP. An RDB file would not load into an older server."""

    def __init__(self, stack: ExitStack) -> None:
        folder, port = temporary(stack), claim_port(stack)
        self.url, log = f"redis://127.0.0.1:{port}/0", folder / "redis.log"
        settings = ["--bind", "127.0.0.1", "--port", str(port), "--appendonly", "yes", "--appendfsync", "always", "--save", ""]
        process = spawn(stack, [shutil.which("valkey-server") or "redis-server", *settings], log)
        wait_for_line(process, log, "Ready to accept connections")
        self.socket = stack.enter_context(socket.create_connection(("127.0.0.1", port), DEADLINE_S))
        self.replies = stack.enter_context(self.socket.makefile("rb"))

    @staticmethod
    def encode(*words: bytes) -> bytes:
        return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)

    def reply(self) -> Any:
        kind, text = self.replies.read(1), self.replies.readline().rstrip()
        if kind == b"*":
            return [self.reply() for _ in range(int(text))]
        if kind == b"$":
            return self.replies.read(int(text) + 2)[:-2]
        if kind not in (b"+", b":"):
            raise OSError(f"Redis replied {kind + text!r}")
        return text

    def call(self, *words: bytes) -> Any:
        self.socket.sendall(self.encode(*words))
        return self.reply()

    def dump(self) -> dict[str, bytes]:
        commands = []
        for key in sorted(self.call(b"KEYS", b"*")):
            match self.call(b"TYPE", key):
                case b"string":
                    commands.append(self.encode(b"SET", key, self.call(b"GET", key)))
                case b"hash":
                    commands.append(self.encode(b"HSET", key, *self.call(b"HGETALL", key)))
                case b"zset":
                    commands.append(self.encode(b"ZADD", key, *reversed(self.call(b"ZRANGE", key, b"0", b"-1", b"WITHSCORES"))))
                case other:
                    raise ValueError(f"{key!r} is a {other!r}: teach servers.py to export it")
        return {"commands.resp": b"".join(commands)}

    def load(self, files: dict[str, bytes]) -> None:
        self.socket.sendall(files["commands.resp"] + self.encode(b"ECHO", b"loaded"))
        while self.reply() != b"loaded":
            pass
