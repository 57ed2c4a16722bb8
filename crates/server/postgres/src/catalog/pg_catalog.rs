//! The tables of `pg_catalog`. Those about relations are derived from the snapshot, those about types are PostgreSQL's own, and those
//! about features that Klamm lacks are empty.

use klamm_sql::CATALOG;
use pgwire::api::Type;

use super::{
    builtin::{self, BUILTIN, Builtin, OWNER, Oid, PG_CATALOG, PUBLIC},
    cell::Cell,
    snapshot::{Class, ClassKind, Column, DATABASE, OWNER_NAME, PRIVILEGES, Snapshot, TEMPORARY},
    table::{Row, SystemTable, row},
};

const PG_CLASS: Oid = 1259;
const PG_CONSTRAINT: Oid = 2606;
const PG_REWRITE: Oid = 2618;
const DEFAULT_TABLESPACE: Oid = 1663;
pub(super) const UTF8_ENCODING: i64 = 6;

const CLASS_COLUMNS: &str = "oid:int relname relnamespace:int reltype:int reloftype:int relowner:int relam:int relfilenode:int \
    reltablespace:int relpages:int reltuples:real relallvisible:int reltoastrelid:int relhasindex:bool relisshared:bool relpersistence \
    relkind relnatts:smallint relchecks:smallint relhasrules:bool relhastriggers:bool relhassubclass:bool relrowsecurity:bool \
    relforcerowsecurity:bool relispopulated:bool relreplident relispartition:bool relrewrite:int relfrozenxid:int relminmxid:int \
    relacl:text[] reloptions:text[] relpartbound";
const ATTRIBUTE_COLUMNS: &str = "attrelid:int attname atttypid:int attlen:smallint attnum:smallint attcacheoff:int atttypmod:int \
    attndims:smallint attbyval:bool attalign attstorage attcompression attnotnull:bool atthasdef:bool atthasmissing:bool attidentity \
    attgenerated attisdropped:bool attislocal:bool attinhcount:smallint attstattarget:smallint attcollation:int attacl:text[] \
    attoptions:text[] attfdwoptions:text[] attmissingval";
const DATABASE_COLUMNS: &str = "oid:int datname datdba:int encoding:int datlocprovider datistemplate:bool datallowconn:bool \
    datconnlimit:int datfrozenxid:int datminmxid:int dattablespace:int datcollate datctype daticulocale daticurules datcollversion \
    datacl:text[]";

pub(super) fn tables() -> Vec<SystemTable> {
    macro_rules! exported {
        ($($name:ident => $rows:expr),*) => { [$(SystemTable::exported(stringify!($name), &BUILTIN.tables.$name, $rows)),*] };
    }
    macro_rules! unchanged {
        ($($name:ident)*) => { exported![$($name => |_| builtin::rows(&BUILTIN.tables.$name).map(Row::from_iter).collect()),*] };
    }
    macro_rules! empty {
        ($($name:ident)*) => { exported![$($name => |_| Vec::new()),*] };
    }
    let declared = [
        SystemTable::declared(PG_CATALOG, "pg_class", CLASS_COLUMNS, classes),
        SystemTable::declared(PG_CATALOG, "pg_attribute", ATTRIBUTE_COLUMNS, attributes),
        SystemTable::declared(PG_CATALOG, "pg_database", DATABASE_COLUMNS, databases),
        SystemTable::declared(
            PG_CATALOG,
            "pg_namespace",
            "oid:int nspname nspowner:int nspacl:text[]",
            |snapshot| {
                snapshot
                    .namespaces()
                    .map(|(oid, name)| row![oid = oid, nspname = name, nspowner = OWNER])
                    .collect()
            },
        ),
    ];
    let derived = exported![
        pg_attrdef => defaults, pg_collation => collations, pg_constraint => constraints, pg_depend => dependencies, pg_index => indexes,
        pg_proc => functions, pg_rewrite => rules, pg_type => types
    ];
    let unchanged = unchanged![pg_am pg_opclass pg_opfamily pg_language pg_range pg_tablespace];
    let empty = empty![
        pg_auth_members pg_db_role_setting pg_default_acl pg_description pg_enum pg_event_trigger pg_extension pg_foreign_data_wrapper
        pg_foreign_server pg_foreign_table pg_inherits pg_init_privs pg_largeobject_metadata pg_partitioned_table pg_policy pg_publication
        pg_publication_namespace pg_publication_rel pg_seclabel pg_sequence pg_shdepend pg_shdescription pg_shseclabel pg_statistic_ext
        pg_subscription pg_subscription_rel pg_trigger pg_ts_config pg_ts_dict pg_ts_parser pg_ts_template pg_user_mapping pg_conversion
    ];
    declared.map(SystemTable::not_a_view).into_iter().chain(derived).chain(unchanged).chain(empty).collect()
}

fn classes(snapshot: &Snapshot) -> Vec<Row> {
    let row = |class: &Class| {
        let is_index = matches!(class.kind, ClassKind::Index(_));
        row![
            oid = class.oid,
            relname = &class.name,
            relnamespace = class.namespace,
            relowner = OWNER,
            relam = if is_index { Builtin::BTREE } else { 0 },
            // PostgreSQL's value for an unknown number of rows.
            reltuples = -1,
            relhasindex = class.has_index(),
            relpersistence = if class.namespace == TEMPORARY { "t" } else { "p" },
            relkind = class.letter(),
            relnatts = class.columns.len() as i64,
            relhasrules = matches!(class.kind, ClassKind::View { .. }),
            relispopulated = true,
            relreplident = if matches!(class.letter(), "r" | "m") { "d" } else { "n" },
            relacl = (!is_index).then(|| Cell::list(acl_item(&snapshot.login.user, class))),
        ]
    };
    snapshot.classes().map(row).collect()
}

/// Returns the caller's privileges as an `aclitem`, such as `alice=ar/klamm`.
fn acl_item(user: &str, class: &Class) -> Option<String> {
    let granted = PRIVILEGES.iter().filter(|(name, _)| class.privileges.contains(name));
    let letters: String = granted.map(|(_, letter)| letter).collect();
    let is_plain = user.chars().all(|character| character.is_ascii_alphanumeric() || character == '_');
    let user = if is_plain { user.to_owned() } else { klamm_sql::quoted(user) };
    (!letters.is_empty()).then(|| format!("{user}={letters}/{OWNER_NAME}"))
}

fn of_type(column: &Column, property: &str) -> Cell {
    BUILTIN.types[&column.type_oid][property].clone()
}

fn attributes(snapshot: &Snapshot) -> Vec<Row> {
    let row = |class: &Class, (number, column): (i64, &Column)| {
        row![
            attrelid = class.oid,
            attname = &column.name,
            atttypid = column.type_oid,
            attlen = of_type(column, "typlen"),
            attnum = number,
            attcacheoff = -1,
            atttypmod = column.modifier,
            attndims = i64::from(of_type(column, "typcategory").text() == "A"),
            attbyval = of_type(column, "typbyval"),
            attalign = of_type(column, "typalign"),
            attstorage = of_type(column, "typstorage"),
            attcompression = "",
            attnotnull = column.is_required,
            atthasdef = column.default.is_some(),
            attidentity = "",
            attgenerated = "",
            attislocal = true,
            attstattarget = -1,
            attcollation = of_type(column, "typcollation"),
        ]
    };
    snapshot
        .classes()
        .flat_map(|class| class.numbered_columns().map(move |column| row(class, column)))
        .collect()
}

/// `adbin` holds the SQL text, which `pg_get_expr` returns unchanged.
fn defaults(snapshot: &Snapshot) -> Vec<Row> {
    let mut rows = Vec::new();
    for class in snapshot.classes() {
        for (number, column) in class.numbered_columns() {
            rows.extend(
                column
                    .default
                    .iter()
                    .map(|(oid, sql)| row![oid = *oid, adrelid = class.oid, adnum = number, adbin = sql]),
            );
        }
    }
    rows
}

fn indexes(snapshot: &Snapshot) -> Vec<Row> {
    let operator_class = |column: &Column| {
        let classes = &BUILTIN.operator_classes;
        classes.get(&column.type_oid).or(classes.get(&Type::ANYARRAY.oid().into())).copied()
    };
    let rows = snapshot.indexes().map(|(class, index, table)| {
        row![
            indexrelid = class.oid,
            indrelid = table.oid,
            indnatts = index.keys.len() as i64,
            indnkeyatts = index.keys.len() as i64,
            indisunique = index.is_primary,
            indisprimary = index.is_primary,
            indimmediate = true,
            indisvalid = true,
            indisready = true,
            indislive = true,
            indkey = Cell::list(index.keys.iter().copied()),
            indcollation = Cell::list(class.columns.iter().map(|column| of_type(column, "typcollation"))),
            indclass = Cell::list(class.columns.iter().map(operator_class)),
            indoption = Cell::list(index.keys.iter().map(|_| 0)),
        ]
    });
    rows.collect()
}

fn constraints(snapshot: &Snapshot) -> Vec<Row> {
    let rows = snapshot.primary_keys().map(|(class, index, table)| {
        row![
            oid = class.companion,
            conname = &class.name,
            connamespace = class.namespace,
            contype = "p",
            convalidated = true,
            conrelid = table.oid,
            conindid = class.oid,
            confupdtype = " ",
            confdeltype = " ",
            confmatchtype = " ",
            conislocal = true,
            connoinherit = true,
            conkey = Cell::list(index.keys.iter().copied()),
        ]
    });
    rows.collect()
}

fn views(snapshot: &Snapshot) -> impl Iterator<Item = &Class> {
    snapshot
        .classes()
        .filter(|class| class.namespace == PUBLIC && matches!(class.kind, ClassKind::View { .. }))
}

fn rules(snapshot: &Snapshot) -> Vec<Row> {
    let row = |view: &Class| {
        row![
            oid = view.companion,
            rulename = "_RETURN",
            ev_class = view.oid,
            ev_type = "1",
            ev_enabled = "O",
            is_instead = true
        ]
    };
    views(snapshot).map(row).collect()
}

/// A view's rule belongs to the view, and depends on each relation that it reads. PostgreSQL also names the columns.
fn dependencies(snapshot: &Snapshot) -> Vec<Row> {
    let dependency =
        |(class, object): (Oid, Oid), (referenced_class, referenced): (Oid, Oid), column: i64, kind: &str| {
            row![
                classid = class,
                objid = object,
                refclassid = referenced_class,
                refobjid = referenced,
                refobjsubid = column,
                deptype = kind
            ]
        };
    let mut rows = Vec::new();
    for view in views(snapshot) {
        let rule = (PG_REWRITE, view.companion);
        rows.push(dependency(rule, (PG_CLASS, view.oid), 0, "i"));
        rows.extend(snapshot.sources(view).map(|source| dependency(rule, (PG_CLASS, source.oid), 0, "n")));
    }
    for (class, index, table) in snapshot.indexes() {
        let mut dependent = (PG_CLASS, class.oid);
        if index.is_primary {
            rows.push(dependency(dependent, (PG_CONSTRAINT, class.companion), 0, "i"));
            dependent = (PG_CONSTRAINT, class.companion);
        }
        rows.extend(index.keys.iter().map(|key| dependency(dependent, (PG_CLASS, table.oid), *key, "a")));
    }
    rows
}

/// Lists the built-in functions whose names the session knows.
fn functions(snapshot: &Snapshot) -> Vec<Row> {
    let known = BUILTIN
        .functions
        .values()
        .filter(|function| snapshot.login.functions.contains(function["proname"].text()));
    let rows = known.map(|function| {
        let mut row = function.clone();
        row.insert("proargtypes", Cell::list(builtin::argument_types(function)));
        Row::from_iter(row)
    });
    rows.collect()
}

/// Omits the row types of PostgreSQL's system tables, and their arrays, because no table has a row type here.
fn types(_: &Snapshot) -> Vec<Row> {
    let is_row_type = |oid: Oid| BUILTIN.types.get(&oid).is_some_and(|row| row["typtype"].text() == "c");
    let kept = BUILTIN
        .types
        .iter()
        .filter(|(oid, row)| !is_row_type(**oid) && !row["typelem"].int().is_some_and(is_row_type));
    kept.map(|(_, row)| Row::from_iter(row.clone())).collect()
}

/// Klamm compares texts by their bytes, so it has only the collations that do.
fn collations(_: &Snapshot) -> Vec<Row> {
    let all = builtin::rows(&BUILTIN.tables.pg_collation);
    all.filter(|row| matches!(row["collname"].text(), "default" | "C" | "POSIX"))
        .map(Row::from_iter)
        .collect()
}

fn databases(_: &Snapshot) -> Vec<Row> {
    vec![row![
        oid = DATABASE,
        datname = CATALOG,
        datdba = OWNER,
        encoding = UTF8_ENCODING,
        datlocprovider = "c",
        datallowconn = true,
        datconnlimit = -1,
        dattablespace = DEFAULT_TABLESPACE,
        datcollate = "C",
        datctype = "C",
    ]]
}
