"""What tools read from the system catalog, compared with a real PostgreSQL that has the same tables."""

import collections
import pathlib
import re
import subprocess

import psycopg
import pytest
import sqlalchemy
from differential.servers import start_postgres
from harness import CACHE, CLEAN

SCHEMA = """
CREATE TABLE parts (id INT PRIMARY KEY, name TEXT DEFAULT 'it''s', price DECIMAL(8, 2) NOT NULL, sizes BIGINT[], at TIMESTAMPTZ,
    ok BOOLEAN DEFAULT true, n SMALLINT DEFAULT 1, whole DECIMAL(9, 0), weight DOUBLE PRECISION, share REAL, seen TIMESTAMP, raw BYTEA);
CREATE TABLE "Odd-Pairs" (a INT, "select" TEXT, "Day" DATE, PRIMARY KEY ("select", a));
CREATE INDEX by_name ON parts (name, price);
CREATE VIEW names AS SELECT name FROM parts;
CREATE VIEW of_both AS WITH hidden AS (SELECT name FROM names) SELECT name, a FROM hidden, "Odd-Pairs";
"""
TABLES = ["parts", "Odd-Pairs"]
RELATIONS = [*TABLES, "names"]


@pytest.fixture(scope="module")
def urls(shared_broker):
    """Klamm's and PostgreSQL's. In both, the database and the tables' owner are called klamm."""
    with start_postgres() as url:
        with psycopg.connect(url, autocommit=True) as admin:
            admin.execute("CREATE ROLE klamm LOGIN")
            admin.execute("CREATE DATABASE klamm OWNER klamm")
        both = [shared_broker.url(), url.replace("oracle@", "klamm@").removesuffix("postgres") + "klamm"]
        for each in both:
            with psycopg.connect(each, autocommit=True) as connection:
                for statement in SCHEMA.split(";")[:-1]:
                    connection.execute(statement)
        yield both


def psql(url, command):
    done = subprocess.run(["psql", "-XA", url, "-c", command], env=CLEAN, text=True, capture_output=True)
    return done.stdout + done.stderr


def information(view, columns="*", schema="table_schema"):
    return f"SELECT {columns} FROM information_schema.{view} WHERE {schema} = 'public'"


IN_SEARCH_PATH = """table_schema IN (SELECT CASE WHEN trim(path[at]) = '"$user"' THEN user ELSE trim(path[at]) END
    FROM generate_series(array_lower(string_to_array(current_setting('search_path'), ','), 1),
        array_upper(string_to_array(current_setting('search_path'), ','), 1)) AS at,
    string_to_array(current_setting('search_path'), ',') path)"""
OWN_CLASSES = "pg_class c WHERE c.relnamespace = 'public'::regnamespace"
OWN_INDEXES = "pg_index i JOIN pg_class c ON c.oid = i.indexrelid WHERE c.relnamespace = 2200"

# Queries whose column names and rows are equal in both servers. Each result has an alias unless its name is the subject.
QUERIES = [
    information("columns") + " AND table_name <> 'names'",
    information("tables") + " AND table_name <> 'names'",
    information("key_column_usage"),
    information("constraint_column_usage"),
    information("view_table_usage"),
    information("table_constraints") + " AND constraint_type <> 'CHECK'",
    information("table_constraints", "table_name, constraint_type"),
    information("check_constraints", "check_clause", "constraint_schema"),
    information("views", "table_name, check_option, view_definition LIKE ' %FROM %;' AS is_query"),
    information("referential_constraints", schema="constraint_schema"),
    information("sequences", schema="sequence_schema"),
    information("triggers", schema="trigger_schema"),
    "SELECT catalog_name, schema_name, sql_path FROM klamm.INFORMATION_SCHEMA.schemata",
    "SELECT information_schema.tables.table_name FROM information_schema.tables WHERE tables.table_schema = 'public'",
    # The forms of Grafana's pickers.
    f"SELECT quote_ident(table_name) AS name FROM information_schema.tables WHERE {IN_SEARCH_PATH}",
    f"SELECT CASE WHEN {IN_SEARCH_PATH} THEN 0 END AS \"table\" FROM information_schema.tables WHERE table_name IN ('parts', 'pg_am')",
    f"""SELECT quote_ident(column_name) AS "column", data_type FROM information_schema.columns WHERE CASE
        WHEN array_length(parse_ident('"Odd-Pairs"'), 1) = 2 THEN false ELSE table_name = 'Odd-Pairs' AND {IN_SEARCH_PATH} END""",
    """SELECT (parse_ident('Public."Odd-Pairs"'))[2] AS part, current_setting('server_version_num')::int / 100 > 1400 AS is_new""",
    "SELECT extversion FROM pg_extension WHERE extname = 'timescaledb'",
    # The forms of Metabase's sync.
    information("columns c", "col_description(CAST(CAST(format('%I.%I', table_schema, table_name) AS regclass) AS oid), ordinal_position)"),
    """SELECT c.relname, d.description, nullif(s.n_live_tup, 0) AS estimate FROM pg_class c
        LEFT JOIN pg_description d ON d.objoid = c.oid AND d.classoid = 'pg_class'::regclass
        LEFT JOIN pg_stat_user_tables s ON s.relname = c.relname WHERE c.relnamespace = 2200 AND c.relkind IN ('r', 'v')""",
    """SELECT tablename AS table, pg_catalog.has_table_privilege(current_user, '"public"."' || tablename || '"', 'update') AS update,
        has_any_column_privilege(quote_ident(tablename), 'select') AS select FROM pg_catalog.pg_tables
        WHERE schemaname !~ '^pg_' AND schemaname <> 'information_schema' AND has_schema_privilege(current_user, schemaname, 'usage')""",
    """SELECT a.attname FROM pg_constraint k JOIN pg_attribute a ON a.attrelid = k.conrelid
        WHERE k.contype = 'p'::char AND a.attnum = ANY(k.conkey) AND k.connamespace = 2200""",
    "SELECT typname FROM pg_type WHERE oid IN (SELECT DISTINCT enumtypid FROM pg_enum)",
    f"""SELECT pg_get_indexdef(id, place, false) FROM
        (SELECT c.oid AS id, (information_schema._pg_expandarray(indkey)).n AS place FROM {OWN_INDEXES}) keys""",
    # The dependencies that dbt reads.
    """SELECT DISTINCT r.ev_class::regclass, d.refobjid::regclass, d.deptype FROM pg_depend d JOIN pg_rewrite r ON r.oid = d.objid
        WHERE d.classid = 'pg_rewrite'::regclass AND r.ev_class IN ('names'::regclass, 'of_both'::regclass)
        AND (d.deptype = 'i' OR d.refobjid <> r.ev_class)""",
    "SELECT * FROM pg_tables WHERE schemaname = 'public'",
    "SELECT * FROM pg_indexes WHERE schemaname = 'public'",
    f"SELECT relname, relkind, relnatts, relhasindex, relhasrules, relreplident, pg_get_userbyid(relowner) FROM {OWN_CLASSES}",
    f"SELECT c.oid::regclass, c.oid::regclass::text || '!' AS text, pg_table_is_visible(c.oid) FROM {OWN_CLASSES}",
    f"SELECT indkey, indclass, indcollation, indoption, indisunique, indkey[0] AS first, array_upper(indkey, 1) AS last FROM {OWN_INDEXES}",
    f"SELECT relname, unnest(indkey) AS key, generate_subscripts(indkey, 1) FROM {OWN_INDEXES}",
    f"SELECT indkey::text AS keys, 2 = ANY(indkey) AS has_second FROM {OWN_INDEXES}",
    "SELECT conname, conkey[at] AS key FROM pg_constraint, generate_subscripts(conkey, 1) at WHERE connamespace = 2200",
    "SELECT conname, conkey, conrelid::regclass, pg_get_constraintdef(oid) FROM pg_constraint WHERE connamespace = 2200",
    """SELECT attname, attnum, atttypid::regtype, atttypmod, attlen, attndims, attbyval, attalign, attstorage, attnotnull, atthasdef,
        attcollation, format_type(atttypid, atttypmod) FROM pg_attribute WHERE attrelid = 'public.parts'::regclass AND attnum > 0""",
    "SELECT adnum, pg_get_expr(adbin, adrelid) FROM pg_attrdef",
    """SELECT to_regclass('"Odd-Pairs"'), to_regclass('none') AS none, to_regtype('int[]'), 'pg_class'::regclass::oid, 'int8'::regtype""",
    "SELECT 'parts'::regclass = 'public.parts'::regclass AS same, 'information_schema.tables'::regclass, 1::regclass AS unknown",
    "SELECT format_type(1043, 14) AS a, format_type(1184, 3) AS b, format_type(1231, 327686) AS c, format_type(1, NULL) AS d",
    "SELECT pg_size_pretty(n::bigint) FROM (VALUES (0), (10239), (10240), (-20000), (10485247), (10485248), (123456789012)) AS sizes(n)",
    "SELECT current_schema, current_catalog, current_database(), current_schemas(true), current_setting('no.such', true)",
    """SELECT json_build_object('a', 1, 'b"', true, 'c', NULL, 'd', 'x')""",
    "SELECT pg_get_function_arguments(oid), pg_get_function_result(oid) FROM pg_proc WHERE proname = 'split_part'",
    "WITH pg_class AS (SELECT 1 AS n) SELECT * FROM pg_class",
]


@pytest.mark.parametrize("query", QUERIES, ids=range(len(QUERIES)))
def test_query(urls, query):
    ours, theirs = (psql(url, query).splitlines() for url in urls)
    assert "ERROR" not in theirs[0]
    assert (ours[0], sorted(ours[1:])) == (theirs[0], sorted(theirs[1:])), query


@pytest.mark.parametrize(
    "query",
    [
        "SELECT 'none'::regclass",
        "SELECT pg_get_viewdef('none')",
        "SELECT has_table_privilege('parts', 'fly')",
        "SELECT current_setting('no.such')",
        "SELECT * FROM information_schema.none",
        "SELECT parse_ident('a b')",
        "DELETE FROM pg_class",
        "INSERT INTO pg_catalog.pg_enum (oid) VALUES (1)",
    ],
)
def test_error(urls, query):
    assert [psql(url, query)[:6] for url in urls] == ["ERROR:"] * 2


EQUAL_COMMANDS = r'd|d parts|d "Odd-Pairs"|d+ parts|d names|d by_name|d parts_pkey|dt|dv|dm|di|df|ds|dT|dD|dE'


@pytest.mark.parametrize("command", EQUAL_COMMANDS.split("|"))
def test_psql_shows_the_same(urls, command):
    ours, theirs = (psql(url, f"\\{command}") for url in urls)
    assert ours == theirs.replace("Access method: heap\n", "")


@pytest.mark.parametrize(
    "command, expected",
    [
        ("d+", "public|names|view|klamm|permanent|||"),
        ("dt+", "public|parts|table|klamm|permanent|||"),
        ("di+", "public|by_name|index|klamm|parts|permanent|btree||"),
        ("d+ names", " SELECT name FROM parts;"),
        ("sv names", " SELECT name FROM parts"),
        ("du", "klamm|Cannot login|{}"),
        ("dn", "public|klamm"),
        ("dn+", "public|klamm||"),
        ("l", "klamm|klamm|UTF8|C|C||libc|"),
        ("l+", "klamm|klamm|UTF8|C|C||libc|||pg_default|"),
        ("dp", "public|parts|table|ANONYMOUS=arwd/klamm||"),
        ("dx", "(0 rows)"),
        ("d pg_am", "amname|text|||"),
    ],
)
def test_psql_shows_klamms_own_facts(urls, command, expected):
    assert expected in psql(urls[0], f"\\{command}").splitlines()


def test_jdbc_metadata(urls):
    def results(url):
        user, address = re.fullmatch(r"postgresql://(\w+)@(.*)", url).groups()
        program = ["java", "-cp", CACHE / "sql/postgresql.jar", pathlib.Path(__file__).with_name("JdbcMetadata.java")]
        output = subprocess.check_output([*program, f"jdbc:postgresql://{address}", user, *RELATIONS], env=CLEAN, text=True)
        assert [line for line in output.splitlines() if "\tFAILED" in line] == []
        by_call = collections.defaultdict(list)
        for line in output.splitlines():
            call, _, result = line.partition("\t")
            by_call[call].append(result)
        return by_call

    ours, theirs = map(results, urls)
    assert ours.pop("getCatalogs") == ["\tklamm"] and "\tklamm" in theirs.pop("getCatalogs")
    # Klamm knows no index's size, and a table has no row type.
    for each in ours, theirs:
        each["getIndexInfo"] = [row.split("|")[:10] for row in each["getIndexInfo"]]
        each["getTypeInfo"] = sorted(row for row in each["getTypeInfo"] if re.match(r"\t_?(int|text|numeric|time|bool)", row))
    privileges = [row.split("|")[5] for row in ours["getTablePrivileges"]]
    assert privileges == ["DELETE", "INSERT", "SELECT", "UPDATE"] * 2 + ["SELECT"]
    of_server = re.compile("getDatabase(Major|Minor|Product)Version|getURL|getUserName|getSQLKeywords|getTablePrivileges|getUDTs")
    for call in ours.keys() | theirs.keys():
        assert of_server.fullmatch(call) or ours[call] == theirs[call], call


@pytest.mark.filterwarnings("error::sqlalchemy.exc.SAWarning")
def test_sqlalchemy_reflection(urls):
    def reflected(url):
        engine = sqlalchemy.create_engine(url.replace("postgresql", "postgresql+psycopg", 1))
        inspector = sqlalchemy.inspect(engine)
        lists = "schema_names table_names view_names materialized_view_names temp_table_names sequence_names enums domains"
        found = {name: sorted(getattr(inspector, f"get_{name}")()) for name in lists.split()}
        details = "columns pk_constraint foreign_keys indexes unique_constraints check_constraints table_comment table_options"
        found |= {(name, table): repr(getattr(inspector, f"get_{name}")(table)) for name in details.split() for table in RELATIONS}
        found["exists"] = [inspector.has_table("parts"), inspector.has_table("none"), inspector.has_index("parts", "by_name")]
        found["view"] = inspector.get_view_definition("names").replace("parts.", "").split()
        everything = sqlalchemy.MetaData()
        everything.reflect(engine, schema="public", views=True)
        found["all"] = sorted(str(sqlalchemy.schema.CreateTable(table).compile(engine)) for table in everything.tables.values())
        engine.dispose()
        return found

    assert reflected(urls[0]) == reflected(urls[1])


@pytest.mark.parametrize(
    "result",
    ["10 ^ 2", "1.10 + 2", "'{\"a\": 1}' ->> 'a' = '1'", "(SELECT n FROM (VALUES (1)) r(n) WHERE n < id)", "id = ANY(ARRAY[2, NULL])"],
)
def test_a_mention_of_the_catalog_changes_no_meaning(urls, result):
    mentions = ["true", "current_user IS NOT NULL", "pg_catalog.lower('A') = 'a'", "EXISTS (SELECT 1 FROM pg_class)"]
    answers = {psql(urls[0], f"SELECT {result} AS x FROM (VALUES (1), (2)) t(id) WHERE {mention} ORDER BY id") for mention in mentions}
    assert len(answers) == 1 and "(2 rows)" in answers.pop()


def test_user_is_a_column_where_there_may_be_one(broker):
    broker.produce("clicks", [{"user": "bob"}])
    with broker.connect() as connection:
        for source in ["clicks", "clicks, pg_database", "(SELECT 'bob' AS user) t", "(VALUES ('bob')) t(user)"]:
            assert connection.execute(f"SELECT user FROM {source}").fetchall() == [("bob",)]
        connection.execute('CREATE TABLE t ("user" TEXT)')
        assert connection.execute("INSERT INTO t VALUES ('bob') RETURNING user").fetchall() == [("bob",)]
        assert connection.execute("SELECT user FROM pg_database").fetchall() == [("ANONYMOUS",)]


def test_catalog_functions_in_writes_and_definitions(broker):
    with broker.connect() as connection:
        connection.execute("CREATE TABLE t AS SELECT current_user AS name, 0 AS typsend")
        connection.execute("INSERT INTO t VALUES (to_regclass('t'), 0)")
        # These would see an old catalog, or could not be opened over HTTP.
        for refused in [
            "DELETE FROM t WHERE to_regclass('t') IS NULL",
            "CREATE VIEW v AS SELECT to_regclass('t')",
            "CREATE TABLE u (name TEXT DEFAULT current_user)",
        ]:
            with pytest.raises(psycopg.Error, match=r"to_regclass|current_user"):
                connection.execute(refused)
        assert connection.execute("SELECT name FROM t WHERE typsend = 0 ORDER BY 1").fetchall() == [("ANONYMOUS",), ("t",)]


def test_topics_and_materialized_views(broker):
    broker.produce("orders", [{"item": "pen", "price": 2.5, "address": {"city": "Ulm"}}])
    broker.sql("CREATE MATERIALIZED VIEW totals AS SELECT item, sum(price) AS total FROM orders GROUP BY item")
    columns = information("columns", "table_name, column_name, udt_name, is_updatable") + " ORDER BY 2"
    with broker.connect() as connection, broker.connect() as other:
        assert connection.execute(columns).fetchall() == [
            ("orders", name, kind, "NO") for name, kind in [("address", "text"), ("item", "text"), ("price", "float8")]
        ]
        rights = "SELECT has_table_privilege('orders', 'insert') AS a, has_table_privilege('orders', 'update, delete') AS b"
        assert connection.execute(rights).fetchall() == [(True, False)]
        oid = connection.execute("SELECT 'totals'::regclass::oid").fetchone()
        other.execute("CREATE TABLE earlier_in_the_alphabet (n INT)")
        assert other.execute("SELECT oid FROM pg_class WHERE relkind = 'm'").fetchall() == [oid]
    assert "public|totals|materialized view|klamm" in psql(broker.url(), "\\dm")
    described = psql(broker.url(), "\\d+ totals")
    assert "total|double precision" in described and " SELECT item, sum(price) AS total FROM orders GROUP BY item;" in described


def test_a_views_types_are_those_of_its_rows(broker):
    broker.sql("CREATE TABLE t (price DECIMAL(8, 2))")
    broker.sql("CREATE VIEW v AS SELECT price / 3 AS third, price * 2 AS twice FROM t")
    with broker.connect() as connection:
        sent = [(column.type_code,) for column in connection.execute("SELECT * FROM v").description]
        assert connection.execute("SELECT atttypid FROM pg_attribute WHERE attrelid = 'v'::regclass ORDER BY attnum").fetchall() == sent


def test_temporary_tables(urls):
    query = """CREATE TEMPORARY TABLE scratch (n INT PRIMARY KEY);
        SELECT table_type, left(table_schema, 8) AS schema FROM information_schema.tables WHERE table_name = 'scratch';
        SELECT relname, relpersistence FROM pg_class WHERE relnamespace = pg_my_temp_schema() ORDER BY 1"""
    assert psql(urls[0], query) == psql(urls[1], query)


@pytest.fixture
def secured(start):
    broker = start("listen=SASL_PLAINTEXT://{address}", "sasl.first.user=admin:secret")
    broker.login = "admin:secret"
    broker.klamm("user", "set", "alice", input="wonderland\n")
    broker.klamm("acl", "allow", "alice", "read", "topic:open*")
    for name in ["open", "secret"]:
        broker.sql(f"CREATE TABLE {name} ({name}_id INT PRIMARY KEY, {name}_note TEXT DEFAULT '{name}')")
        broker.sql(f"CREATE INDEX {name}_index ON {name} ({name}_note)")
        broker.sql(f"CREATE VIEW {name}_view AS SELECT * FROM {name}")
        broker.produce(f"{name}_topic", [{f"{name}_field": 1}])
    return broker


def test_no_system_table_shows_what_the_user_may_not_describe(secured):
    admin, alice = secured.url("admin:secret"), secured.url("alice:wonderland")
    names = psql(alice, "SELECT oid::regclass FROM pg_class WHERE relnamespace <> 2200").splitlines()[1:-1]
    everything = "".join(f"SELECT * FROM {name};" for name in names)
    shown = psql(alice, everything)
    assert "ERROR" not in shown and "open_note" in shown and "secret" not in shown and "secret_note" in psql(admin, everything)
    oid = psql(admin, "SELECT 'secret_view'::regclass::oid").splitlines()[1]
    assert psql(alice, f"SELECT {oid}::regclass, pg_get_viewdef({oid}), to_regclass('secret')").splitlines()[1] == f"{oid}||"


def test_privileges_and_definitions_follow_the_acls(secured):
    secured.klamm("acl", "allow", "alice", "write", "topic:box*")
    secured.sql("CREATE TABLE box (n INT)")
    secured.sql("CREATE VIEW box_view AS SELECT * FROM open")
    secured.sql("CREATE VIEW open_window AS SELECT * FROM secret")
    with secured.connect("alice:wonderland") as alice:
        grants = alice.execute(information("table_privileges", "table_name, privilege_type") + " ORDER BY 1").fetchall()
        assert grants == [("box", "INSERT"), *((f"open{end}", "SELECT") for end in ["", "_topic", "_view", "_window"])]
        views = alice.execute(information("views", "table_name, view_definition") + " ORDER BY 1").fetchall()
        assert views == [("box_view", None), ("open_view", " SELECT * FROM open;"), ("open_window", None)]
