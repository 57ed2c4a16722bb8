"""The two servers, each in a temporary folder and on loopback, and connections that return errors as values."""

import contextlib
import glob
import os
import shutil
import signal
import subprocess
import tempfile
import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import psycopg
from harness import CACHE, CLEAN, Broker, claim_port
from klamm_harness import eventually

from .results import Result, parse_value

KLAMM_TIMEOUT_SECONDS = 60
POSTGRES_SETTINGS = ["fsync=off", "timezone=UTC", "jit=off", "statement_timeout=3s", "log_min_messages=fatal", "unix_socket_directories="]
CONNECTION_LOST = "08006"


@dataclass(frozen=True)
class Failure:
    sqlstate: str
    message: str


class Session:
    """A connection without implicit transactions, which connects again after it is closed or lost."""

    def __init__(self, url: Callable[[], str], on_timeout: Callable[[], None] | None = None) -> None:
        self.url, self.on_timeout = url, on_timeout
        self.connection: psycopg.Connection | None = None

    def close(self) -> None:
        if self.connection:
            self.connection.close()
        self.connection = None

    @property
    def transaction_status(self) -> str:
        """IDLE, INTRANS or INERROR."""
        return str(self.connection.info.transaction_status.name) if self.connection else "IDLE"

    def run(self, sql: str, parameters: Sequence[object] = ()) -> Result | Failure:
        if not self.connection:
            self.connection = psycopg.connect(self.url(), autocommit=True, prepare_threshold=None, cursor_factory=psycopg.RawCursor)
        watchdog = threading.Timer(KLAMM_TIMEOUT_SECONDS, self.on_timeout) if self.on_timeout else None
        if watchdog:
            watchdog.start()
        try:
            cursor = self.connection.execute(sql, parameters or None)
        except psycopg.Error as error:
            if self.connection.broken:
                self.close()
                return Failure(CONNECTION_LOST, f"the connection was lost, or there was no response in {KLAMM_TIMEOUT_SECONDS} s")
            return Failure(error.sqlstate or "", error.diag.message_primary or str(error))
        finally:
            if watchdog:
                watchdog.cancel()
        # psycopg's own types would lose an interval's months, and can't hold every date.
        raw = cursor.pgresult
        assert raw is not None
        oids = [raw.ftype(at) for at in range(raw.nfields)]
        rows = [
            tuple(None if (cell := raw.get_value(row, at)) is None else parse_value(oid, cell.decode()) for at, oid in enumerate(oids))
            for row in range(raw.ntuples)
        ]
        return Result([(raw.fname(at) or b"").decode() for at in range(raw.nfields)], rows, cursor.statusmessage or "")

    def must(self, sql: str) -> Result:
        result = self.run(sql)
        if isinstance(result, Failure):
            raise RuntimeError(f"{sql}: {result.message}")
        return result


def postgres_programs() -> Path:
    installed = glob.glob("/usr/lib/postgresql/*/bin/initdb")
    initdb = max(installed, default=None) or shutil.which("initdb", path=f"{os.environ['PATH']}:{CACHE}/bin")
    if not initdb:
        raise RuntimeError("PostgreSQL is missing: run `testing/conformance/setup postgres`")
    return Path(initdb).parent


@contextlib.contextmanager
def start_postgres() -> Iterator[str]:
    """Yields the URL. Text is sorted by its bytes, and has Unicode's upper and lower case."""
    programs = postgres_programs()
    user = "postgres" if os.getuid() == 0 else None  # PostgreSQL does not run as root.
    with tempfile.TemporaryDirectory(prefix="klamm-sql-") as folder, claim_port() as claim:
        if user:
            shutil.chown(folder, user)
        port = claim.getsockname()[1]
        options = ["--no-sync", "--auth=trust", "--encoding=UTF8", "--locale=C", "--lc-ctype=C.UTF-8", "--username=oracle"]
        subprocess.run([programs / "initdb", *options, "data"], check=True, user=user, cwd=folder, env=CLEAN, stdout=subprocess.DEVNULL)
        settings = [f"--{setting}" for setting in [*POSTGRES_SETTINGS, "listen_addresses=127.0.0.1", f"port={port}"]]
        command = [str(programs / "postgres"), "-D", "data", *settings]
        with subprocess.Popen(command, user=user, cwd=folder, env=CLEAN, stderr=subprocess.DEVNULL) as server:
            try:
                url = f"postgresql://oracle@127.0.0.1:{port}/postgres"
                eventually(lambda: psycopg.pq.PGconn.ping(url.encode()), psycopg.pq.Ping.OK)
                yield url
            finally:
                server.send_signal(signal.SIGINT)  # A fast shutdown, which does not wait for clients.


@dataclass(frozen=True)
class Pair:
    """A session on each server."""

    klamm: Session
    postgres: Session

    def close(self) -> None:
        self.klamm.close()
        self.postgres.close()


@dataclass(frozen=True)
class Servers:
    broker: Broker
    main: Pair
    # Reads beside the main session's transaction.
    second: Pair


@contextlib.contextmanager
def empty_servers(postgres_url: str) -> Iterator[Servers]:
    """A new broker, and an emptied PostgreSQL."""
    with tempfile.TemporaryDirectory(prefix="klamm-sql-") as folder:
        broker = Broker(Path(folder), "sql.priority=normal")

        def klamm_url() -> str:
            with contextlib.suppress(subprocess.TimeoutExpired):
                broker.process.wait(0.05)  # A broker that crashes closes its connections before it exits.
                broker.start()
            return str(broker.url())

        main = Pair(Session(klamm_url, broker.kill), Session(lambda: postgres_url))
        # The second session would wait forever for a table that the main one has locked.
        second = Pair(Session(klamm_url, broker.kill), Session(lambda: f"{postgres_url}?options=-clock_timeout%3D20"))
        try:
            main.postgres.must("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
            yield Servers(broker, main, second)
        finally:
            main.close()
            second.close()
            broker.kill()
            broker.claim.close()
