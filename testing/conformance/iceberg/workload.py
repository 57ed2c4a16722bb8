"""Seeded random changes of a PostgreSQL table. The statements depend only on the seed and the number of steps.

Left out, because the events don't describe them (docs/use/iceberg-upserts.md): columns with defaults, renamed columns, large values
of types without a placeholder, and a change of the primary key that leaves a large value unchanged.
"""

import json
import struct
import uuid
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from functools import partial
from random import Random
from typing import Any

import psycopg
from debezium import Database
from readers import Row

KEYS = 1500
# Half of the changes go to so few keys. The other rows outlive schema changes.
HOT_KEYS = 30
# With STORAGE EXTERNAL, PostgreSQL moves a value of this size out of its row (TOAST).
LARGE_BYTES = 2400
EPOCH = datetime(1970, 1, 1)
Step = Callable[[], None]


def integer(bits: int) -> Callable[[Random], int]:
    limit = 1 << (bits - 1)
    return lambda rng: rng.choice([0, -limit, limit - 1, *(rng.randrange(-limit, limit) for _ in range(7))])


def decimal(digits: int, scale: int) -> Callable[[Random], Decimal]:
    return lambda rng: Decimal(f"{rng.choice([1, -1]) * rng.randrange(10 ** rng.choice([1, digits, digits]))}e-{scale}")


def text(rng: Random) -> str:
    return "".join(rng.choices("abc XYZ09'\"\\\n\tßé日🙂", k=rng.randrange(12)))


def double(rng: Random) -> float:
    return rng.choice([float("nan"), float("inf"), float("-inf"), *(rng.uniform(-1, 1) * 10 ** rng.randint(-9, 18) for _ in range(20))])


def to_float32(value: Any) -> float:
    return float(struct.unpack("f", struct.pack("f", float(value)))[0])


def timestamp(rng: Random) -> datetime:
    """From 1906 to 2096. PostgreSQL rounds it to the column's precision."""
    return EPOCH + timedelta(microseconds=rng.randrange(-2 * 10**15, 4 * 10**15))


def unchanged(value: Any) -> Any:
    return value


@dataclass(frozen=True)
class Kind:
    """A type of PostgreSQL."""

    generate: Callable[[Random], Any]
    # Its type in Iceberg. `read_as` is the PostgreSQL type that gives the same Python values as that.
    iceberg: str
    read_as: str | None = None
    # Maps the JSON of Klamm's SQL, and a value of `read_as`, to one form.
    parse: Callable[[Any], Any] = unchanged
    generate_large: Callable[[Random], Any] | None = None


def parser(parse: Callable[[str], Any]) -> Callable[[Any], Any]:
    return lambda value: parse(value) if isinstance(value, str) else value


KINDS = {
    "boolean": Kind(lambda rng: rng.random() < 0.5, "boolean"),
    "smallint": Kind(integer(16), "int"),
    "int": Kind(integer(32), "int"),
    "bigint": Kind(integer(64), "long"),
    "real": Kind(double, "float", "float8", to_float32),
    "float8": Kind(double, "double", parse=float),
    "numeric(8,2)": Kind(decimal(8, 2), "decimal(8, 2)"),
    "numeric(16,2)": Kind(decimal(16, 2), "decimal(16, 2)"),
    "numeric(30,2)": Kind(decimal(30, 2), "decimal(30, 2)"),
    "numeric": Kind(lambda rng: decimal(20, rng.randrange(9))(rng), "string", "text", Decimal),
    "varchar(20)": Kind(text, "string"),
    "text": Kind(text, "string", generate_large=lambda rng: rng.randbytes(LARGE_BYTES // 2).hex() + text(rng)),
    "bytea": Kind(
        lambda rng: rng.randbytes(rng.randrange(12)),
        "binary",
        parse=parser(bytes.fromhex),
        generate_large=lambda rng: rng.randbytes(LARGE_BYTES),
    ),
    "uuid": Kind(lambda rng: uuid.UUID(int=rng.getrandbits(128)), "string", "text"),
    "jsonb": Kind(
        lambda rng: json.dumps(rng.choice([{"a": [text(rng), None]}, rng.randrange(100), text(rng)])),
        "string",
        "text",
        generate_large=lambda rng: json.dumps({"large": rng.randbytes(LARGE_BYTES // 2).hex()}),
    ),
    "mood": Kind(lambda rng: rng.choice(["sad", "happy"]), "string", "text"),
    "date": Kind(lambda rng: timestamp(rng).date(), "date", parse=parser(date.fromisoformat)),
    "time": Kind(lambda rng: timestamp(rng).time(), "string", "text", time.fromisoformat),
    "timestamp(0)": Kind(timestamp, "timestamp", parse=parser(datetime.fromisoformat)),
    "timestamp(3)": Kind(timestamp, "timestamp", parse=parser(datetime.fromisoformat)),
    "timestamp(6)": Kind(timestamp, "timestamp", parse=parser(datetime.fromisoformat)),
    "timestamptz": Kind(lambda rng: timestamp(rng).replace(tzinfo=UTC), "timestamptz", parse=parser(datetime.fromisoformat)),
    "int[]": Kind(
        lambda rng: [rng.choice([None, rng.randrange(1000), -1]) for _ in range(rng.randrange(4))],
        "list<int>",
        generate_large=lambda rng: [rng.getrandbits(31) for _ in range(LARGE_BYTES // 4)],
    ),
    "text[]": Kind(
        lambda rng: [rng.choice([None, text(rng), text(rng)]) for _ in range(rng.randrange(4))],
        "list<string>",
        generate_large=lambda rng: [rng.randbytes(LARGE_BYTES // 6).hex() for _ in range(3)],
    ),
}
# The types that a column passes through. The first step comes before the last truncation, and the second after it.
WIDENINGS = {
    "amount": ["smallint", "int", "bigint"],
    "price": ["numeric(8,2)", "numeric(16,2)", "numeric(30,2)"],
    "seen": ["timestamp(0)", "timestamp(3)", "timestamp(6)"],
}


def create_types(database: Database) -> None:
    database.execute("CREATE TYPE mood AS ENUM ('sad', 'happy')")


class Workload:
    """A table with a column of each kind, and `steps` transactions on it."""

    def __init__(self, database: Database, table: str, seed: int, steps: int) -> None:
        self.connection, self.table, self.rng = database.connection, table, Random(f"{seed} {table}")
        self.keys: set[int] = set()
        self.key_type = "int"
        self.columns = {f"c{index}_{kind.partition('(')[0].replace('[]', 's')}": kind for index, kind in enumerate(KINDS)}
        self.columns |= {name: kinds[0] for name, kinds in WIDENINGS.items()} | {"spare_0": "text", "spare_1": "int"}
        self.history: list[str] = []
        self.execute(f"CREATE TABLE {table} (id int PRIMARY KEY, {', '.join(map(' '.join, self.columns.items()))})")
        for name, kind in self.columns.items():
            if KINDS[kind].generate_large:
                self.execute(f"ALTER TABLE {table} ALTER {name} SET STORAGE EXTERNAL")
        for _ in range(50):  # for the snapshot
            self.write(self.random_key())
        self.plan = self.make_plan(steps)

    def make_plan(self, steps: int) -> list[Step]:
        """The last truncation is in the middle, so that the final rows have been through each kind of schema change."""

        def half(index: int, *more: Step) -> list[Step]:
            plan: list[Step] = [*more, self.add_column, self.add_column, partial(self.drop_column, f"spare_{index}")]
            plan += [partial(self.widen, name, kinds[index + 1]) for name, kinds in WIDENINGS.items()]
            plan += [self.transaction] * (steps * 2 // 5)
            self.rng.shuffle(plan)
            margin: list[Step] = [self.transaction] * (steps // 20)
            return margin + plan + margin

        return [*half(0, self.truncate, self.truncate), self.truncate, *half(1, self.widen_key)]

    def execute(self, sql: str, *parameters: Any) -> None:
        self.connection.execute(sql, parameters or None)

    def alter(self, change: str) -> None:
        self.history.append(change)
        self.execute(f"ALTER TABLE {self.table} {change}")

    def add_column(self) -> None:
        name = f"added_{len(self.history)}"
        self.columns[name] = self.rng.choice(list(KINDS))
        self.alter(f"ADD {name} {self.columns[name]}")

    def drop_column(self, name: str) -> None:
        del self.columns[name]
        self.alter(f"DROP {name}")

    def widen(self, name: str, kind: str) -> None:
        self.columns[name] = kind
        self.alter(f"ALTER {name} TYPE {kind}")

    def widen_key(self) -> None:
        """The keys' bytes change, so Connect's producer moves most keys to another partition."""
        self.key_type = "bigint"
        self.alter("ALTER id TYPE bigint")

    def truncate(self) -> None:
        """The rows before and after it are in the same transaction."""
        self.history.append("TRUNCATE")
        with self.connection.transaction():
            self.transaction()
            self.execute(f"TRUNCATE {self.table}")
            self.keys.clear()
            self.transaction()

    def random_key(self) -> int:
        key = self.rng.randrange(self.rng.choice([HOT_KEYS, KEYS]))
        return key + 2**40 if self.key_type == "bigint" and self.rng.random() < 0.1 else key

    def random_value(self, name: str) -> Any:
        kind, draw = KINDS[self.columns[name]], self.rng.random()
        return None if draw < 0.1 else kind.generate_large(self.rng) if kind.generate_large and draw > 0.8 else kind.generate(self.rng)

    def update(self, names: list[str], condition: str, *more: str) -> None:
        assignments = [*(f"{name} = %s::{self.columns[name]}" for name in names), *more]
        self.execute(f"UPDATE {self.table} SET {', '.join(assignments)} WHERE {condition}", *map(self.random_value, names))

    def write(self, key: int) -> None:
        """Inserts the key's row, or updates a few of its columns."""
        if key in self.keys:
            self.update(self.rng.sample(list(self.columns), 3), f"id = {key}")
        else:
            names, values = ", ".join(self.columns), ", ".join(f"%s::{kind}" for kind in self.columns.values())
            self.execute(f"INSERT INTO {self.table} (id, {names}) VALUES ({key}, {values})", *map(self.random_value, self.columns))
            self.keys.add(key)

    def transaction(self) -> None:
        with self.connection.transaction():
            for _ in range(self.rng.randint(1, 3)):
                self.change()

    def change(self) -> None:
        key, draw = self.random_key(), self.rng.random()
        if draw < 0.65 or not self.keys:
            self.write(key)
            return
        existing = key if key in self.keys else self.rng.choice(sorted(self.keys))
        if draw < 0.8:
            self.write(existing)
        elif draw < 0.93:
            self.execute(f"DELETE FROM {self.table} WHERE id = {existing}")
            self.keys.remove(existing)
        elif draw < 0.96 and key not in self.keys:
            self.update([name for name, kind in self.columns.items() if KINDS[kind].generate_large], f"id = {existing}", f"id = {key}")
            self.keys ^= {existing, key}
        elif draw < 0.98:
            self.update([self.rng.choice(list(self.columns))], f"mod(id, 40) = {key % 40}")
        else:
            with self.connection.transaction():
                self.update(list(self.columns), f"id = {existing}")
                raise psycopg.Rollback

    def types(self) -> dict[str, Kind]:
        return {name: KINDS[kind] for name, kind in ({"id": self.key_type} | self.columns).items()}

    def rows(self) -> list[Row]:
        """The table's rows, as PostgreSQL returns them."""
        columns = ", ".join(f"{name}::{kind.read_as}" if kind.read_as else name for name, kind in self.types().items())
        return list(self.connection.cursor(row_factory=psycopg.rows.dict_row).execute(f"SELECT {columns} FROM {self.table}"))
