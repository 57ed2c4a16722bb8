//! The views of `pg_catalog`, such as `pg_tables` and `pg_settings`.

use super::{
    builtin::{PG_CATALOG, PUBLIC},
    snapshot::{Class, OWNER_NAME, Snapshot},
    table::{Row, RowSource, SystemTable, row},
};
use crate::settings::REPORTED_SETTINGS;

/// Each view's name, columns and rows.
const VIEWS: [(&str, &str, RowSource); 8] = [
    (
        "pg_tables",
        "schemaname tablename tableowner tablespace hasindexes:bool hasrules:bool hastriggers:bool rowsecurity:bool",
        tables,
    ),
    ("pg_views", "schemaname viewname viewowner definition", views),
    (
        "pg_matviews",
        "schemaname matviewname matviewowner tablespace hasindexes:bool ispopulated:bool definition",
        materialized_views,
    ),
    ("pg_indexes", "schemaname tablename indexname tablespace indexdef", indexes),
    (
        "pg_roles",
        "rolname rolsuper:bool rolinherit:bool rolcreaterole:bool rolcreatedb:bool rolcanlogin:bool rolreplication:bool rolconnlimit:int \
         rolpassword rolvaliduntil:time rolbypassrls:bool rolconfig:text[] oid:int",
        roles,
    ),
    (
        "pg_user",
        "usename usesysid:int usecreatedb:bool usesuper:bool userepl:bool usebypassrls:bool passwd valuntil:time useconfig:text[]",
        users,
    ),
    (
        "pg_settings",
        "name setting unit category short_desc extra_desc context vartype source min_val max_val enumvals:text[] boot_val reset_val \
         sourcefile sourceline:int pending_restart:bool",
        settings,
    ),
    (
        "pg_stat_user_tables",
        "relid:int schemaname relname seq_scan:bigint last_seq_scan:time seq_tup_read:bigint idx_scan:bigint last_idx_scan:time \
         idx_tup_fetch:bigint n_tup_ins:bigint n_tup_upd:bigint n_tup_del:bigint n_tup_hot_upd:bigint n_tup_newpage_upd:bigint \
         n_live_tup:bigint n_dead_tup:bigint n_mod_since_analyze:bigint n_ins_since_vacuum:bigint last_vacuum:time last_autovacuum:time \
         last_analyze:time last_autoanalyze:time vacuum_count:bigint autovacuum_count:bigint analyze_count:bigint autoanalyze_count:bigint",
        statistics,
    ),
];

pub(super) fn all() -> impl Iterator<Item = SystemTable> {
    VIEWS.into_iter().map(|(name, columns, rows)| SystemTable::declared(PG_CATALOG, name, columns, rows))
}

fn of_kind(snapshot: &Snapshot, letter: &str, row: fn(&Class) -> Row) -> Vec<Row> {
    snapshot.classes().filter(|class| class.letter() == letter).map(row).collect()
}

fn tables(snapshot: &Snapshot) -> Vec<Row> {
    of_kind(snapshot, "r", |table| {
        row![
            schemaname = table.schema(),
            tablename = &table.name,
            tableowner = OWNER_NAME,
            hasindexes = table.has_index(),
            hasrules = false,
            hastriggers = false,
            rowsecurity = false,
        ]
    })
}

fn views(snapshot: &Snapshot) -> Vec<Row> {
    of_kind(snapshot, "v", |view| {
        row![
            schemaname = view.schema(),
            viewname = &view.name,
            viewowner = OWNER_NAME,
            definition = view.definition()
        ]
    })
}

fn materialized_views(snapshot: &Snapshot) -> Vec<Row> {
    of_kind(snapshot, "m", |view| {
        row![
            schemaname = view.schema(),
            matviewname = &view.name,
            matviewowner = OWNER_NAME,
            hasindexes = false,
            ispopulated = true,
            definition = view.definition(),
        ]
    })
}

fn indexes(snapshot: &Snapshot) -> Vec<Row> {
    let rows = snapshot.indexes().map(|(index, _, table)| {
        row![
            schemaname = table.schema(),
            tablename = &table.name,
            indexname = &index.name,
            indexdef = snapshot.index_definition(index, false)
        ]
    });
    rows.collect()
}

fn roles(snapshot: &Snapshot) -> Vec<Row> {
    let rows = snapshot.roles().map(|(oid, name)| {
        row![
            oid = oid,
            rolname = name,
            rolsuper = false,
            rolinherit = true,
            rolcreaterole = false,
            rolcreatedb = false,
            rolcanlogin = name == snapshot.login.user,
            rolreplication = false,
            rolconnlimit = -1,
            rolpassword = "********",
            rolbypassrls = false,
        ]
    });
    rows.collect()
}

fn users(snapshot: &Snapshot) -> Vec<Row> {
    let rows = snapshot.roles().filter(|(_, name)| *name == snapshot.login.user).map(|(oid, name)| {
        row![
            usename = name,
            usesysid = oid,
            usecreatedb = false,
            usesuper = false,
            userepl = false,
            usebypassrls = false,
            passwd = "********"
        ]
    });
    rows.collect()
}

/// The context `internal` is PostgreSQL's word for a setting that can't be changed.
fn settings(_: &Snapshot) -> Vec<Row> {
    let row = |(name, value)| {
        row![
            name = name,
            setting = value,
            context = "internal",
            source = "default",
            boot_val = value,
            reset_val = value,
            pending_restart = false
        ]
    };
    REPORTED_SETTINGS.map(row).into()
}

/// Klamm keeps no such statistics, so all counts are NULL.
fn statistics(snapshot: &Snapshot) -> Vec<Row> {
    let tables =
        snapshot.classes().filter(|class| class.namespace == PUBLIC && matches!(class.letter(), "r" | "m"));
    tables.map(|table| row![relid = table.oid, schemaname = table.schema(), relname = &table.name]).collect()
}
