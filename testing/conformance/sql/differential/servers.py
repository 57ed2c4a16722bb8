"""The two servers, each in a temporary folder and on loopback, and connections that return errors as values."""

import contextlib
import subprocess
import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

import psycopg
from harness import Broker
from klamm_harness import Postgres, temporary

from .results import Result, parse_value

KLAMM_TIMEOUT_SECONDS = 60
POSTGRES_SETTINGS = ["fsync=off", "timezone=UTC", "jit=off", "statement_timeout=3s", "log_min_messages=fatal"]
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


@contextlib.contextmanager
def start_postgres() -> Iterator[str]:
    """Yields the URL. Text is sorted by its bytes, and has Unicode's upper and lower case."""
    with contextlib.ExitStack() as stack:
        yield Postgres(stack, *POSTGRES_SETTINGS, superuser="oracle", ctype="C.UTF-8").url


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
    with contextlib.ExitStack() as stack:
        broker = Broker(temporary(stack), "sql.priority=normal", stack=stack)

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
