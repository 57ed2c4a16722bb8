"""Single statements of DDL and DML. They change only the sequence's own tables and views, and may read the seed's."""

from dataclasses import dataclass, replace

from .expressions import Expressions, Scope
from .queries import Queries, Shape
from .relations import Relation, correlation
from .rng import Rng
from .schema import DECLARATIONS, Column, Table, declare, random_columns
from .tree import EMPTY, Node, Type, column, droppable, expression, listed, optional, syntax
from .values import EXACT, MOMENTS, literal, parameter

ID_MAX = 40
# The first word of a declaration, and a literal that does not fit it.
MISFITS = {"smallint": "40000", "int": "3000000000", "numeric": "123456789012345678", "varchar": "'longer than twenty letters'"}
MISFITS |= {"date": "'2023-02-29'", "bigint": "9223372036854775808", "boolean": "'maybe'", "real": "1e39"}


@dataclass(frozen=True)
class Writes:
    rng: Rng
    # The seed's tables, whose `id` is unique.
    sources: list[Table]
    # The sequence's tables and views.
    own: list[Table]
    may_bind: bool = False

    def queries(self) -> Queries:
        return Queries(Expressions(self.rng, self.may_bind), self.sources + self.own * 2, nesting=1)

    # --- DDL ---

    def definition(self, column: Column, constraint_share: float) -> str:
        default = f" DEFAULT {column.literal(self.rng.choice(column.pool()))}"
        constraint = self.rng.one_of(default, default, f" NOT NULL{default}") if self.rng.chance(constraint_share) else ""
        return f"{column.name} {column.declaration}{constraint}"

    def create_table(self, name: str) -> Node:
        rng = self.rng
        _, *columns = random_columns(rng, rng.randint(1, 4))
        key = rng.weighted({"id int PRIMARY KEY": 6, "id int": 3, "id int NOT NULL": 1, "composite": 1})
        definitions = ["id int" if key == "composite" else key, *(self.definition(each, 0.25) for each in columns)]
        definitions += ["g bigint GENERATED ALWAYS AS (k::bigint * 2) STORED"] * rng.chance(0.02)
        definitions += ["PRIMARY KEY (id, k)"] * (key == "composite")
        definitions += ["CHECK (k < 4)"] * rng.chance(0.02)
        return syntax(f"CREATE TABLE {rng.one_of('', '', '', 'IF NOT EXISTS ')}{name} ({', '.join(definitions)})")

    def projection(self) -> Node:
        """A query whose columns have the same declarations on both servers, so that later writes are rounded and checked alike."""
        rng, queries = self.rng, self.queries()
        table = rng.choice(queries.tables)
        relation = queries.relations().table(table)
        scope = queries.scope(relation)
        items = []
        for at, (declared, value) in enumerate(zip(table.columns, relation.columns, strict=True)):
            if at >= 3 and rng.chance(0.15) and "varchar" not in declared.declaration:
                value = queries.make.of_type(declared.type, scope, 1)
                items.append(syntax(f"CAST({{}} AS {declared.declaration}) AS {declared.name}", value))
            elif "varchar" in declared.declaration:
                # A copy of the column has no length in Klamm.
                items.append(syntax(f"CAST({{}} AS text) AS {declared.name}", value))
            elif at < 3 or rng.chance(0.3):
                items.append(value)
        is_whole = rng.chance(0.4) and not any("varchar" in column.declaration for column in table.columns)
        return syntax("SELECT {} FROM {} {}", syntax("*") if is_whole else listed(items), relation.node, self.where(queries, scope))

    def create_table_as(self, name: str) -> Node:
        return syntax(f"CREATE TABLE {self.rng.one_of('', '', '', 'IF NOT EXISTS ')}{name} AS {{}}", self.projection())

    def create_view(self, name: str) -> Node:
        return syntax(f"CREATE {self.rng.one_of('', 'OR REPLACE ')}VIEW {name} AS {{}}", self.projection())

    def unused_column(self, table: Table, type: Type | None = None) -> str | None:
        used = [each.name for each in table.columns]
        names = [name for name, (own, _) in DECLARATIONS.items() if name not in used and type in (None, own)]
        return self.rng.choice(names) if names else None

    def add_column(self, table: Table) -> Node:
        added = declare(self.rng, self.unused_column(table) or "k")
        return syntax(f"ALTER TABLE {table.name} ADD COLUMN {self.rng.one_of('', '', 'IF NOT EXISTS ')}{self.definition(added, 0.5)}")

    def rename_column(self, table: Table) -> Node:
        old = self.rng.choice(table.columns[2:])
        return syntax(f"ALTER TABLE {table.name} RENAME COLUMN {old.name} TO {self.unused_column(table, old.type) or old.name + '_new'}")

    # --- DML ---

    def where(self, queries: Queries, scope: Scope) -> Node:
        match self.rng.weighted({"none": 1, "key": 3, "predicate": 4, "subquery": 3}):
            case "key":
                template = self.rng.one_of("{int!} % 3 = 1", "{int!} <= {positive}", "{int!} = {small}", "{int!} IN (1, {positive}, 12)")
                return optional("WHERE {}", queries.make.fill(Type.BOOL, template, Scope(scope.values[:2]), 0))
            case "predicate":
                return optional("WHERE {}", queries.make.predicate(scope))
            case "subquery":
                return optional("WHERE {}", queries.subquery_condition(scope))
            case _:
                return EMPTY

    def cell(self, target: Column) -> Node:
        rng = self.rng
        if target.name == "id":
            return syntax("NULL" if rng.chance(0.005) else str(rng.randint(1, ID_MAX)))
        if rng.chance(0.1):
            return syntax("DEFAULT" if rng.chance(0.15) else "NULL")
        if rng.chance(0.004) and (misfit := MISFITS.get(target.declaration.partition("(")[0])):
            return syntax(misfit)
        if target.type in EXACT and target.name != "k" and rng.chance(0.1):
            return literal(Type.DECIMAL, rng.one_of("0.5", "1.5", "2.5", "-2.5", "1.005", "2.675"))
        text = rng.choice(target.pool())
        if self.may_bind and target.type == Type.TIMESTAMP and rng.chance(0.5):
            # As JDBC sends a timestamp: text without a type, whose offset PostgreSQL ignores.
            return Node(Type.SYNTAX, (), parameter=f"{text}+02")
        if self.may_bind and rng.chance(0.8):
            return parameter(target.type, text)
        return Node(Type.SYNTAX, (target.literal(text),))

    def assigned(self, queries: Queries, target: Column, scope: Scope) -> Node:
        """A value that is cast on assignment now and then."""
        family = next((family for family in (EXACT, MOMENTS) if target.type in family), None)
        type = self.rng.choice(family) if family and self.rng.chance(0.2) else target.type
        if "varchar" in target.declaration:
            # Never a constant, for whose length PostgreSQL gives an error even if no row is written.
            return expression(type, self.rng.one_of("left({}, 3)", "left({}, 3)", "{} || ''"), queries.make.leaf(type, scope, 1))
        if scope.subquery and type != Type.BOOL and self.rng.chance(0.15):
            return queries.subquery(type, scope)
        return queries.make.of_type(type, scope, self.rng.one_of(0, 1, 1))

    def assignments(self, queries: Queries, table: Table, scope: Scope) -> Node:
        """They leave out the key, since PostgreSQL checks it after each row, in no fixed order."""
        free = [each for each in table.columns if each.name not in table.primary_key]
        targets = self.rng.sample(free, min(len(free), self.rng.one_of(1, 1, 2, 3)))
        values = [syntax("DEFAULT") if self.rng.chance(0.03) else self.assigned(queries, each, scope) for each in targets]
        return droppable(syntax(f"{each.name} = {{}}", value) for each, value in zip(targets, values, strict=True))

    def on_conflict(self, table: Table) -> Node:
        rng, queries = self.rng, self.queries()
        if not table.primary_key or rng.chance(0.45):
            return EMPTY
        key = f"({', '.join(table.primary_key)})"
        if rng.chance(0.4):
            return optional(f" ON CONFLICT {rng.one_of('', key + ' ')}DO NOTHING")
        scope = Scope(tuple(column(each.type, f"{name}.{each.name}") for name in (table.name, "excluded") for each in table.columns))
        condition = optional(" WHERE {}", queries.make.predicate(scope)) if rng.chance(0.25) else EMPTY
        return optional(f" ON CONFLICT {key} DO UPDATE SET {{}}{{}}", self.assignments(queries, table, scope), condition)

    def returning(self, table: Table) -> Node:
        return optional(f" RETURNING id, {self.rng.choice(table.columns).name} AS c1") if self.rng.chance(0.03) else EMPTY

    def targets(self, table: Table) -> tuple[list[Column], str]:
        """The columns of an INSERT, and their list."""
        if self.rng.chance(0.5):
            return list(table.columns), ""
        columns = [each for each in table.columns if each.name in ("id", "k") or self.rng.chance(0.7)]
        self.rng.shuffle(columns)
        return columns, f" ({', '.join(each.name for each in columns)})"

    def insert_values(self, table: Table, row_count: int) -> Node:
        columns, names = self.targets(table)
        rows = [[self.cell(each) for each in columns] for _ in range(row_count)]
        if self.rng.chance(0.9):
            at = [each.name for each in columns].index("id")
            for row, number in zip(rows, self.rng.sample(range(1, ID_MAX), row_count), strict=True):
                row[at] = syntax(str(number))
        values = droppable(syntax("({})", listed(row)) for row in rows)
        return syntax(f"INSERT INTO {table.name}{names} VALUES {{}}{{}}{{}}", values, self.on_conflict(table), self.returning(table))

    def insert_select(self, table: Table) -> Node:
        rng, queries = self.rng, self.queries()
        columns, names = self.targets(table)
        if not table.primary_key and rng.chance(0.5):
            outputs = tuple(queries.new_column(each.type) for each in columns)
            query = queries.query(Shape(rng.one_of("", "aggregate", "set", "window"), outputs, first_table=rng.choice(self.sources))).node
            return syntax(f"INSERT INTO {table.name}{names} {{}}", query)
        # The new ids are unique if ON CONFLICT follows, since it would otherwise keep whichever row comes first.
        reads_itself = rng.chance(0.25)
        relation = queries.relations().table(table if reads_itself else rng.choice(self.sources))
        scope = queries.scope(relation)
        key = expression(Type.SYNTAX, f"{{}} + {rng.one_of(0, 20, 50, 100)}", relation.columns[0])
        items = listed(key if each.name == "id" else self.assigned(queries, each, scope) for each in columns)
        template = f"INSERT INTO {table.name}{names} SELECT {{}} FROM {{}} {{}}{{}}"
        return syntax(template, items, relation.node, self.where(queries, scope), EMPTY if reads_itself else self.on_conflict(table))

    def narrowing(self, table: Table) -> Node:
        """Assigns a computed bigint to a column that may be too narrow for it."""
        rng = self.rng
        name = rng.choice([each.name for each in table.columns if each.type in EXACT and each.name not in table.primary_key] or ["s"])
        value = f"id::bigint * {rng.one_of(100, 5000, 300000000)}"
        if name in ("id", "k") or rng.chance(0.5):
            return syntax(f"UPDATE {table.name} SET {name} = {value} WHERE id <= {ID_MAX}")
        return syntax(f"INSERT INTO {table.name} (id, k, {name}) SELECT id + 200, 1, {value} FROM {rng.choice(self.sources).name}")

    def target(self, queries: Queries, table: Table) -> Relation:
        if self.rng.chance(0.3):
            return queries.relations().table(table)
        return Relation(syntax(table.name), tuple(column(each.type, f"{table.name}.{each.name}") for each in table.columns))

    def update(self, table: Table) -> Node:
        rng, queries = self.rng, self.queries()
        target = self.target(queries, table)
        scope = queries.scope(target)
        if rng.chance(0.08):
            return syntax(f"UPDATE {{}} SET id = {rng.randint(1, ID_MAX)} {{}}", target.node, self.where(queries, scope))
        if rng.chance(0.15):
            # At most one row of the source matches.
            source = queries.relations().table(rng.choice(self.sources))
            changes = self.assignments(queries, table, replace(scope, values=scope.values + source.columns))
            template = "UPDATE {} SET {} FROM {} WHERE {} = {}"
            return syntax(template, target.node, changes, source.node, source.columns[0], rng.choice(target.columns[:2]))
        changes = self.assignments(queries, table, scope)
        return syntax("UPDATE {} SET {} {}{}", target.node, changes, self.where(queries, scope), self.returning(table))

    def delete(self, table: Table) -> Node:
        queries = self.queries()
        target = self.target(queries, table)
        if self.rng.chance(0.1):
            source = queries.relations().table(self.rng.choice(self.sources))
            condition = correlation(queries.make, target.columns, source.columns)
            return syntax("DELETE FROM {} USING {} WHERE {}", target.node, source.node, condition)
        return syntax("DELETE FROM {} {}{}", target.node, self.where(queries, queries.scope(target)), self.returning(table))
