"""Sequences of DDL, DML and transactions. Each has its own tables, and each step is chosen from what PostgreSQL's catalog has by then."""

import itertools
from collections.abc import Iterator
from dataclasses import dataclass, field

from .lockstep import Role, Step
from .queries import Shape
from .rng import Rng
from .schema import Column, Table
from .servers import Session
from .tree import Node, Type, render, syntax
from .values import SQL_NAMES
from .writes import Writes

# Each step is run before the next one is made.
type Steps = Iterator[Step]

CATALOG = """
SELECT c.relname::text, c.relkind::text, a.attname::text, format_type(a.atttypid, a.atttypmod), coalesce(a.attnum = ANY (p.conkey), false)
FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid LEFT JOIN pg_constraint p ON p.conrelid = c.oid AND p.contype = 'p'
WHERE c.relname ~ '^{prefix}' AND c.relkind IN ('r', 'v') AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''
ORDER BY c.relname, a.attnum
"""
SPELLINGS = {"integer": "int", "character varying": "varchar", " without time zone": "", " with time zone": "tz"}
TYPES = {name: type for type, name in SQL_NAMES.items()} | {"smallint": Type.INT, "varchar": Type.TEXT}
DML = {"insert": 6, "insert select": 3, "update": 6, "delete": 3.5, "truncate": 0.5, "narrowing": 0.7, "query": 2}
DDL = {"create": 0.7, "create as": 1.2, "view": 1.5, "add column": 1.2, "rename": 0.8, "rename column": 0.3, "drop": 0.8, "misuse": 1}
BEGINS = {"BEGIN": 10, "START TRANSACTION": 1, "BEGIN READ ONLY": 1, "BEGIN ISOLATION LEVEL REPEATABLE READ": 0.5}


def read_catalog(postgres: Session, prefix: str) -> tuple[list[Table], list[Table]]:
    """The tables and the views, without generated columns."""
    rows = [[str(value and value.content) for value in row] for row in postgres.must(CATALOG.format(prefix=prefix)).rows]
    found: dict[str, list[Table]] = {"r": [], "v": []}
    for (name, kind), group in itertools.groupby(rows, lambda row: (row[0], row[1])):
        columns, key = [], []
        for _, _, column, declaration, is_key in group:
            for long, short in SPELLINGS.items():
                declaration = declaration.replace(long, short)
            columns.append(Column(column, TYPES[declaration.partition("(")[0]], declaration))
            key += [column] * (is_key == "t")
        found[kind].append(Table(name, tuple(columns), primary_key=tuple(key)))
    return found["r"], found["v"]


def check(name: str, is_on_second_connection: bool = False) -> Step:
    return Step(Role.CHECK, syntax(f"SELECT * FROM {name}"), is_on_second_connection)


def insertion(statement: Node) -> Step:
    return Step(Role.WRITE if "DO UPDATE" in render(statement)[0] else Role.PLAIN_WRITE, statement)


def control(sql: str) -> Step:
    return Step(Role.CONTROL, syntax(sql))


@dataclass
class Sequence:
    rng: Rng
    # Of the names of its tables and views.
    prefix: str
    sources: list[Table]
    postgres: Session
    tables: list[Table] = field(default_factory=list)
    views: list[Table] = field(default_factory=list)
    # All names that it has used, also those that no longer exist.
    names: list[str] = field(default_factory=list)
    # The open transaction has a lock that blocks readers in PostgreSQL.
    blocks_readers: bool = False

    def refresh(self) -> None:
        if self.postgres.transaction_status != "INERROR":
            self.tables, self.views = read_catalog(self.postgres, self.prefix)

    def new_name(self, kind: str) -> str:
        """Now and then a name that was dropped, renamed or rolled back."""
        free = [name for name in self.names if name not in [each.name for each in self.tables + self.views]]
        if free and self.rng.chance(0.4):
            return self.rng.choice(free)
        self.names.append(f"{self.prefix}{kind}{len(self.names) + 1}")
        return self.names[-1]

    def writes(self, may_bind: bool = False) -> Writes:
        return Writes(self.rng, self.sources, self.tables + self.views, may_bind and self.rng.chance(0.15))

    def checks(self, names: list[str]) -> Steps:
        for name in names:
            # Reading a missing table would fail the transaction.
            exists = any(each.name == name for each in self.tables + self.views)
            if self.postgres.transaction_status == "IDLE" or (self.postgres.transaction_status == "INTRANS" and exists):
                yield check(name)

    def dml(self) -> Steps:
        rng, table, writes = self.rng, self.rng.choice(self.tables), self.writes(may_bind=True)
        match rng.weighted(DML):
            case "insert":
                yield insertion(writes.insert_values(table, rng.one_of(1, 1, 2, 3, 5)))
            case "narrowing":
                yield Step(Role.PLAIN_WRITE, writes.narrowing(table))
            case "insert select":
                yield Step(Role.WRITE, writes.insert_select(table))
            case "update":
                yield Step(Role.WRITE, writes.update(table))
            case "delete":
                yield Step(Role.WRITE, writes.delete(table))
            case "truncate":
                self.blocks_readers = True
                yield Step(Role.WRITE, syntax(f"TRUNCATE {rng.one_of('', 'TABLE ')}{table.name}"))
            case _:
                shape = Shape(rng.one_of("", "aggregate", "join"), is_outermost=True, first_table=rng.choice(self.tables + self.views))
                yield Step(Role.READ, writes.queries().query(shape).node)
                return
        yield from self.checks([table.name])

    def ddl_statement(self, kind: str) -> tuple[Node, list[str]]:
        """The statement, and the names to read afterwards."""
        rng, writes = self.rng, self.writes()
        if kind in ("create", "create as", "view"):
            name = self.new_name("v" if kind == "view" else "t")
            return {"create": writes.create_table, "create as": writes.create_table_as, "view": writes.create_view}[kind](name), [name]
        table, views = rng.choice(self.tables), [view.name for view in self.views]
        match kind:
            case "add column":
                return writes.add_column(table), [table.name, *views]
            case "rename column":
                return writes.rename_column(table), [table.name, *views]
            case "rename":
                name = self.new_name("t")
                return syntax(f"ALTER TABLE {table.name} RENAME TO {name}"), [name, table.name, *views]
            case "drop" if views and rng.chance(0.6):
                name = rng.choice(views)
                return syntax(f"DROP VIEW {rng.one_of('', 'IF EXISTS ')}{name}{' CASCADE' * (len(views) > 1)}"), views
            case "drop":
                return syntax(f"DROP TABLE {rng.one_of('', 'IF EXISTS ')}{table.name}{' CASCADE' * bool(views)}"), [table.name, *views]
            case _:
                name = rng.choice(views) if views and rng.chance(0.3) else table.name
                misuses = [f"DROP TABLE IF EXISTS {name}", f"TRUNCATE {name}"] if name in views else [f"DROP VIEW IF EXISTS {name}"] * 2
                misuses += [f"CREATE OR REPLACE VIEW {name} AS SELECT 1 AS id"] * 2 * (name not in views)
                misuses += [f"CREATE TABLE {name} (id int)", f"CREATE TABLE IF NOT EXISTS {name} AS SELECT 1 AS id"]
                misuses += [f"ALTER TABLE {other.name} RENAME TO {name}" for other in self.tables[:2] if other.name != name]
                return syntax(rng.choice(misuses)), [name]

    def ddl(self, kind: str) -> Steps:
        statement, names = self.ddl_statement(kind)
        self.blocks_readers = True
        yield Step(Role.WRITE, statement)
        self.refresh()
        yield from self.checks(names)

    def change(self, ddl_share: float) -> Steps:
        if not self.tables:
            return self.ddl("create")
        return self.ddl(self.rng.weighted(DDL)) if self.rng.chance(ddl_share) else self.dml()

    def transaction(self) -> Steps:
        rng, savepoints = self.rng, list[str]()
        committed = [table.name for table in self.tables]
        # Half of the transactions write one table, which is the most common use.
        only = rng.choice(committed) if committed and rng.chance(0.5) else None
        self.blocks_readers = False
        yield control(rng.weighted(BEGINS))
        for number in range(rng.randint(1, 6)):
            if self.postgres.transaction_status == "INERROR":
                if savepoints and rng.chance(0.8):
                    yield control(f"ROLLBACK TO SAVEPOINT {savepoints[-1]}")
                    self.refresh()
                    continue
                if rng.chance(0.4):
                    yield from self.change(0)
                break
            weights = {"change": 10, "savepoint": 1.5, "error": 0.5 * bool(number), "rewind": 5 * bool(savepoints)}
            match rng.weighted(weights | {"second": 3 * bool(number and committed and not self.blocks_readers)}):
                case "change":
                    self.tables = [table for table in self.tables if only in (None, table.name)]
                    yield from self.change(0 if only else 0.25)
                case "savepoint":
                    savepoints.append(rng.one_of("p", "q"))
                    yield control(f"SAVEPOINT {savepoints[-1]}")
                    yield from self.change(0 if only else 0.25)
                case "rewind":
                    name, is_released = rng.choice(savepoints), rng.chance(0.25)
                    newest = len(savepoints) - savepoints[::-1].index(name)
                    del savepoints[newest - is_released :]
                    yield control(f"{'RELEASE' if is_released else 'ROLLBACK TO'} {rng.one_of('', 'SAVEPOINT ')}{name}")
                    self.refresh()
                    yield from self.checks([table.name for table in self.tables])
                case "error":
                    yield Step(Role.READ, syntax(f"SELECT * FROM {self.prefix}missing"))
                case _:
                    yield Step(Role.READ, syntax(f"SELECT * FROM {only or rng.choice(committed)}"), is_on_second_connection=True)
        ending = rng.weighted({"COMMIT": 5, "ROLLBACK": 3, "": 1})
        yield control(ending) if ending else Step(Role.DISCONNECT, syntax(""))
        self.refresh()
        is_on_second_connection = rng.chance(0.5)
        for name in self.names:
            yield check(name, is_on_second_connection)

    def steps(self, has_transactions: bool) -> Steps:
        for _ in range(self.rng.one_of(1, 1, 2)):
            yield from self.ddl("create as" if self.rng.chance(0.2) else "create")
        for table in self.tables:
            yield insertion(self.writes().insert_values(table, self.rng.randint(3, 8)))
            yield check(table.name)
        for _ in range(self.rng.randint(2, 4) if has_transactions else self.rng.randint(5, 10)):
            yield from self.transaction() if has_transactions and self.rng.chance(0.75) else self.change(0.3)
