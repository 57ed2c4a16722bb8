"""A seed's tables and topics, with their rows. A column's name implies its type, so that any two tables can be joined with USING."""

import re
from dataclasses import dataclass

from .rng import Rng
from .tree import Type
from .values import NUMBERS, POOLS, quote

PARTITIONS = 3
DECLARATIONS = {
    "id": (Type.INT, ["int"]),
    "k": (Type.INT, ["int"]),
    "s": (Type.TEXT, ["text"]),
    "i2": (Type.INT, ["smallint"]),
    "i4": (Type.INT, ["int"]),
    "i8": (Type.BIGINT, ["bigint"]),
    "n": (Type.DECIMAL, ["numeric(8,2)", "numeric(10,3)", "numeric(12,2)"]),
    "m": (Type.DECIMAL, ["numeric(5,0)", "numeric(6,1)", "numeric(18,4)", "numeric(20,6)"]),
    "r": (Type.REAL, ["real"]),
    "f": (Type.DOUBLE, ["double precision"]),
    "b": (Type.BOOL, ["boolean"]),
    "v": (Type.TEXT, ["varchar(3)", "varchar(5)", "varchar(20)"]),
    "d": (Type.DATE, ["date"]),
    "ts": (Type.TIMESTAMP, ["timestamp"]),
    "tz": (Type.TIMESTAMPTZ, ["timestamptz"]),
}
# Every table has these: a row number, a small join key and a text.
COMMON = ["id", "k", "s"]
# Few columns have these, because most arithmetic on them is an error in PostgreSQL.
EXTREMES = {"i2": ["32767", "-32768"], "i4": ["2147483647", "-2147483648"], "i8": ["9007199254740993", "9223372036854775807"]}


@dataclass(frozen=True)
class Column:
    name: str
    type: Type
    declaration: str = ""

    def pool(self) -> list[str]:
        """Values that fit the column."""
        if self.name == "k":
            return ["0", "1", "2", "3", "4"]
        if self.declaration.startswith("varchar("):
            return [text for text in POOLS[Type.TEXT] if len(text) <= int(self.declaration[8:-1])]
        return POOLS[self.type]

    def literal(self, text: str) -> str:
        return text if self.type in (*NUMBERS, Type.BOOL) else quote(text)


@dataclass(frozen=True)
class Table:
    """Anything that FROM can name."""

    name: str
    columns: tuple[Column, ...]
    # `id` is unique and never NULL.
    has_key: bool = False
    primary_key: tuple[str, ...] = ()


@dataclass(frozen=True)
class Schema:
    tables: list[Table]
    klamm_setup: list[str]
    postgres_setup: list[str]


def declare(rng: Rng, name: str) -> Column:
    type, declarations = DECLARATIONS[name]
    return Column(name, type, rng.choice(declarations))


def random_columns(rng: Rng, further_count: int) -> tuple[Column, ...]:
    further = rng.sample([name for name in DECLARATIONS if name not in COMMON], further_count)
    return tuple(declare(rng, name) for name in COMMON + further)


def random_cells(rng: Rng, column: Column, count: int) -> list[str]:
    if column.name == "id":
        return [str(number) for number in rng.sample(range(1, count + 1), count)]
    pool = column.pool()
    pool = rng.sample(pool, min(len(pool), rng.one_of(3, 6, 12, 30)))
    if rng.chance(0.1):
        pool += EXTREMES.get(column.name, [])
    null_share = rng.weighted({0.0: 4, 0.15: 12, 0.4: 4, 1.0: 0.3})
    return ["NULL" if rng.chance(null_share) else column.literal(rng.choice(pool)) for _ in range(count)]


def random_batches(rng: Rng, columns: tuple[Column, ...], count: int) -> list[list[str]]:
    """The rows of each INSERT, without parentheses."""
    rows = [list(row) for row in zip(*(random_cells(rng, column, count) for column in columns), strict=True)]
    for row in rows:
        if rng.chance(0.12):
            row[1:] = rng.choice(rows)[1:]
    if rng.chance(0.5):
        # Files with narrow ranges of one column are the ones that statistics can skip.
        at = rng.randrange(len(columns))
        rows.sort(key=lambda row: (len(row[at]), row[at]))
    size = max(1, -(-count // rng.randint(3, 5)))
    return [[", ".join(row) for row in rows[start : start + size]] for start in range(0, count, size)]


def random_schema(seed: int) -> Schema:
    rng = Rng(f"schema {seed}")
    schema = Schema([], [], [])
    counts = [rng.randint(16, 30), rng.randint(6, 14), rng.one_of(0, 1, 3, 5, 7), rng.randint(10, 24), rng.randint(3, 9)]
    for name, count in zip(["t1", "t2", "t3", "topic1", "topic2"], counts, strict=True):
        is_topic = name.startswith("topic")
        columns = random_columns(rng, rng.randint(8, 12))
        schema.tables.append(Table(name, columns, has_key=True))
        create = f"CREATE TABLE {name} ({', '.join(f'{column.name} {column.declaration}' for column in columns)})"
        if is_topic:
            create = re.sub(r"varchar\(\d+\)", "varchar", create)
        schema.postgres_setup.append(create)
        schema.klamm_setup.append(f"{create} WITH (format = 'json', partitions = {PARTITIONS})" if is_topic else create)
        for number, rows in enumerate(random_batches(rng, columns, count)):
            insert = f"INSERT INTO {name} VALUES {', '.join(f'({row})' for row in rows)}"
            schema.postgres_setup.append(insert)
            if is_topic:
                names = ", ".join(column.name for column in columns)
                insert = f"INSERT INTO {name} ({names}, _partition) VALUES {', '.join(f'({row}, {number % PARTITIONS})' for row in rows)}"
            schema.klamm_setup.append(insert)
    return schema
