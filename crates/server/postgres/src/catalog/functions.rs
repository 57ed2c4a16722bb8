//! The functions that describe the session and the objects of the catalog.

use datafusion::{common::exec_err, error::Result};
use klamm_sql::CATALOG;

use super::{
    builtin::{self, BUILTIN, ExportedRow, PG_CATALOG, PUBLIC},
    cell::Cell,
    function::{
        Body::{Describing, Plain},
        Function, Returns,
    },
    names,
    pg_catalog::UTF8_ENCODING,
    snapshot::{Class, Snapshot, TEMPORARY},
};
use crate::settings::{EMULATED_VERSION, REPORTED_SETTINGS};

/// The functions that `syntax` calls for a cast to a type such as `regclass`. Their second argument is the type's name.
pub(super) const TO_OID: &str = "__reg_oid";
pub(super) const TO_NAME: &str = "__reg_name";
/// The function for a cast to `regproc`. The system tables hold such values as names.
pub(super) const TO_FUNCTION_NAME: &str = "__regproc";

macro_rules! functions {
    ($($($name:literal)|+ ($arity:expr) -> $returns:ident = $body:expr;)*) => {
        &[$(&{
            const BODY: super::function::Body = $body;
            const ARITY: std::ops::RangeInclusive<usize> = $arity;
            const RETURNS: Returns = Returns::$returns;
            [$(Function { name: $name, arity: ARITY, returns: RETURNS, body: BODY }),+]
        }),*]
    };
}

static FUNCTIONS: &[&[Function]] = functions! {
    "version" (0..=0) -> Text = Plain(|_, _| Ok(format!("PostgreSQL {EMULATED_VERSION} (Klamm {})", env!("CARGO_PKG_VERSION")).into()));
    "current_user" | "session_user" | "user" (0..=0) -> Text = Plain(|snapshot, _| Ok(Cell::from(&snapshot.login.user)));
    "current_database" | "current_catalog" (0..=0) -> Text = Plain(|_, _| Ok(CATALOG.into()));
    "current_schema" (0..=0) -> Text = Plain(|_, _| Ok("public".into()));
    "current_schemas" (1..=1) -> Texts = Plain(current_schemas);
    "current_setting" (1..=2) -> Text = Plain(current_setting);
    "set_config" (3..=3) -> Text = Plain(set_config);
    // Connection pools call this function. Klamm has no advisory locks, so it does nothing.
    "pg_advisory_unlock_all" (0..=0) -> Text = Plain(|_, _| Ok("".into()));
    "pg_is_in_recovery" (0..=0) -> Bool = Plain(|_, _| Ok(false.into()));
    "pg_my_temp_schema" (0..=0) -> Int = Describing(|snapshot, _| Ok(snapshot.namespaces().map(|(oid, _)| oid).find(|oid| *oid == TEMPORARY).unwrap_or(0).into()));
    "pg_is_other_temp_schema" | "pg_relation_is_publishable" (1..=1) -> Bool = Plain(|_, _| Ok(false.into()));
    "pg_encoding_to_char" (1..=1) -> Text = Plain(encoding_name);
    "pg_get_userbyid" (1..=1) -> Text = Plain(role_name);

    "parse_ident" (1..=1) -> Texts = Plain(|_, arguments| names::split(arguments[0].text()).map(Cell::list));
    "json_build_object" (0..=100) -> Json = Plain(json_object);
    "__reg_oid" (2..=2) -> Int = Plain(|snapshot, arguments| names::oid(snapshot, arguments[1].text(), &arguments[0]).map(Cell::from));
    "__reg_name" (2..=2) -> Text = Plain(|snapshot, arguments| Ok(names::name(snapshot, arguments[1].text(), arguments[0].require_int()?).into()));
    "__regproc" (1..=1) -> Text = Plain(function_name);
    "to_regclass" (1..=1) -> Int = Describing(|snapshot, arguments| Ok(names::find(snapshot, "regclass", arguments[0].text()).into()));
    "to_regtype" (1..=1) -> Int = Plain(|snapshot, arguments| Ok(names::find(snapshot, "regtype", arguments[0].text()).into()));
    "to_regnamespace" (1..=1) -> Int = Plain(|snapshot, arguments| Ok(names::find(snapshot, "regnamespace", arguments[0].text()).into()));
    "to_regrole" (1..=1) -> Int = Plain(|snapshot, arguments| Ok(names::find(snapshot, "regrole", arguments[0].text()).into()));

    "pg_table_is_visible" (1..=1) -> Bool = Describing(is_table_visible);
    "pg_type_is_visible" (1..=1) -> Bool = Plain(is_type_visible);
    "pg_function_is_visible" | "pg_collation_is_visible" | "pg_opclass_is_visible" (1..=1) -> Bool = Plain(|_, _| Ok(true.into()));
    "has_table_privilege" | "has_any_column_privilege" (2..=3) -> Bool = Describing(has_table_privilege);
    "has_schema_privilege" (2..=3) -> Bool = Plain(has_schema_privilege);
    "has_database_privilege" (2..=3) -> Bool = Plain(has_database_privilege);

    "format_type" (2..=2) -> Text = Plain(format_type);
    "pg_get_expr" (2..=3) -> Text = Plain(|_, arguments| Ok(arguments[0].clone()));
    "pg_get_viewdef" (1..=2) -> Text = Describing(|snapshot, arguments| Ok(class(snapshot, &arguments[0])?.and_then(Class::definition).into()));
    "pg_get_ruledef" (1..=2) -> Text = Describing(rule_definition);
    "pg_get_indexdef" (1..=3) -> Text = Describing(index_definition);
    "pg_get_constraintdef" (1..=2) -> Text = Describing(constraint_definition);
    "pg_get_function_result" (1..=1) -> Text = Plain(function_result);
    "pg_get_function_arguments" | "pg_get_function_identity_arguments" (1..=1) -> Text = Plain(function_arguments);
    // Klamm has no comments, sequences, partitions, triggers, extended statistics or tablespaces.
    "obj_description" | "shobj_description" | "col_description" | "pg_get_serial_sequence" | "pg_get_partkeydef" | "pg_get_triggerdef"
        | "pg_get_statisticsobjdef_columns" | "pg_tablespace_location" (1..=2) -> Text = Plain(|_, _| Ok(Cell::Null));
    // Sizes are unknown, and psql's lists fail without these functions.
    "pg_table_size" | "pg_relation_size" | "pg_total_relation_size" | "pg_indexes_size" | "pg_database_size" (1..=2) -> BigInt =
        Plain(|_, _| Ok(Cell::Null));
    "pg_size_pretty" (1..=1) -> Text = Plain(|_, arguments| Ok(pretty_size(arguments[0].require_int()?).into()));
};

pub(super) fn all() -> impl Iterator<Item = &'static Function> {
    FUNCTIONS.iter().copied().flatten()
}

pub(super) fn find(name: &str) -> Option<&'static Function> {
    all().find(|function| function.name == name)
}

fn current_schemas(_: &Snapshot, arguments: &[Cell]) -> Result<Cell> {
    let implicit = (arguments[0] == Cell::Bool(true)).then_some("pg_catalog");
    Ok(Cell::list(implicit.into_iter().chain(["public"])))
}

fn current_setting(_: &Snapshot, arguments: &[Cell]) -> Result<Cell> {
    let name = arguments[0].text();
    match REPORTED_SETTINGS.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)) {
        Some((_, value)) => Ok((*value).into()),
        None if arguments.get(1) == Some(&Cell::Bool(true)) => Ok(Cell::Null),
        None => exec_err!("there is no setting {name}"),
    }
}

/// Settings are fixed, so the new value must equal the current one.
fn set_config(snapshot: &Snapshot, arguments: &[Cell]) -> Result<Cell> {
    let value = current_setting(snapshot, &arguments[..1])?;
    match value.text().eq_ignore_ascii_case(arguments[1].text()) {
        true => Ok(value),
        false => exec_err!("the setting {} is always {}", arguments[0].text(), value.text()),
    }
}

/// SQLAlchemy's query for columns calls this function.
fn json_object(_: &Snapshot, arguments: &[Cell]) -> Result<Cell> {
    let json = |cell: &Cell| match cell {
        Cell::Bool(value) => value.to_string(),
        Cell::Int(value) => value.to_string(),
        Cell::Text(value) => serde_json::Value::from(&**value).to_string(),
        Cell::Null | Cell::List(_) => "null".to_owned(),
    };
    let members = arguments.chunks(2).map(|pair| match pair {
        [key @ Cell::Text(_), value] => Ok(format!("{} : {}", json(key), json(value))),
        _ => exec_err!("json_build_object takes pairs of a text and a value"),
    });
    Ok(format!("{{{}}}", members.collect::<Result<Vec<_>>>()?.join(", ")).into())
}

fn encoding_name(_: &Snapshot, arguments: &[Cell]) -> Result<Cell> {
    match arguments[0].require_int()? {
        UTF8_ENCODING => Ok("UTF8".into()),
        other => exec_err!("the encoding {other} is not supported"),
    }
}

fn role_name(snapshot: &Snapshot, arguments: &[Cell]) -> Result<Cell> {
    let oid = arguments[0].require_int()?;
    Ok(snapshot
        .roles()
        .find(|(known, _)| *known == oid)
        .map_or(format!("unknown (OID={oid})").into(), |(_, name)| name.into()))
}

fn class<'a>(snapshot: &'a Snapshot, name_or_oid: &Cell) -> Result<Option<&'a Class>> {
    Ok(snapshot.class(names::oid(snapshot, "regclass", name_or_oid)?))
}

fn is_table_visible(snapshot: &Snapshot, arguments: &[Cell]) -> Result<Cell> {
    Ok(class(snapshot, &arguments[0])?.map(|class| class.namespace != BUILTIN.information_schema).into())
}

fn is_type_visible(_: &Snapshot, arguments: &[Cell]) -> Result<Cell> {
    Ok(BUILTIN
        .types
        .get(&arguments[0].require_int()?)
        .map(|row| row["typnamespace"] == Cell::Int(PG_CATALOG))
        .into())
}

/// Returns the object and the privileges of a call such as `has_table_privilege([user,] object, 'select, insert')`. The privileges
/// must be among `known`.
fn privilege_question<'a>(
    snapshot: &Snapshot,
    arguments: &'a [Cell],
    known: &str,
) -> Result<(&'a Cell, Vec<String>)> {
    let [user @ .., object, privileges] = arguments else {
        unreachable!("the function has two or three arguments")
    };
    let is_caller = |user: &Cell| {
        snapshot.roles().any(|(oid, name)| {
            name == snapshot.login.user && (user.text() == name || *user == Cell::Int(oid))
        })
    };
    if !user.iter().all(is_caller) {
        return exec_err!("only the current user's privileges are known");
    }
    let privileges: Vec<_> = privileges.text().split(',').map(|name| name.trim().to_uppercase()).collect();
    match privileges
        .iter()
        .find(|name| !known.split(' ').any(|known| known == name.trim_end_matches(" WITH GRANT OPTION")))
    {
        Some(unknown) => exec_err!("there is no privilege {unknown:.200}"),
        None => Ok((object, privileges)),
    }
}

fn has_table_privilege(snapshot: &Snapshot, arguments: &[Cell]) -> Result<Cell> {
    let (table, privileges) =
        privilege_question(snapshot, arguments, "SELECT INSERT UPDATE DELETE TRUNCATE REFERENCES TRIGGER")?;
    if *table == Cell::Null {
        return Ok(Cell::Null);
    }
    Ok(class(snapshot, table)?
        .map(|table| privileges.iter().any(|name| table.privileges.contains(&&**name)))
        .into())
}

/// The ACLs decide by a table's name whether it may be created, so `CREATE` means only that the schema takes new tables.
fn has_schema_privilege(snapshot: &Snapshot, arguments: &[Cell]) -> Result<Cell> {
    let (schema, privileges) = privilege_question(snapshot, arguments, "USAGE CREATE")?;
    let schema = names::oid(snapshot, "regnamespace", schema)?;
    Ok(privileges.iter().any(|name| name == "USAGE" || name == "CREATE" && schema == PUBLIC).into())
}

fn has_database_privilege(snapshot: &Snapshot, arguments: &[Cell]) -> Result<Cell> {
    match privilege_question(snapshot, arguments, "CONNECT CREATE TEMP TEMPORARY")? {
        (Cell::Text(name), _) if name != CATALOG => exec_err!("database \"{name:.200}\" does not exist"),
        (_, privileges) => {
            Ok(privileges.iter().any(|name| matches!(&**name, "CONNECT" | "TEMP" | "TEMPORARY")).into())
        }
    }
}

fn format_type(_: &Snapshot, arguments: &[Cell]) -> Result<Cell> {
    let (oid, modifier) = (arguments[0].require_int()?, arguments[1].int().unwrap_or(-1));
    Ok(BUILTIN
        .format_type(oid, modifier)
        .unwrap_or_else(|| if oid == 0 { "-" } else { "???" }.to_owned())
        .into())
}

fn rule_definition(snapshot: &Snapshot, arguments: &[Cell]) -> Result<Cell> {
    let oid = arguments[0].require_int()?;
    let definition = |view: &Class| {
        Some(format!(
            "CREATE RULE \"_RETURN\" AS\n    ON SELECT TO {} DO INSTEAD {}",
            BUILTIN.quote(&view.name),
            view.definition()?
        ))
    };
    Ok(snapshot.classes().find(|class| class.companion == oid).and_then(definition).into())
}

/// Returns the statement that creates an index, or with a column number other than 0, that column.
fn index_definition(snapshot: &Snapshot, arguments: &[Cell]) -> Result<Cell> {
    let Some(index) = class(snapshot, &arguments[0])?.filter(|class| class.letter() == "i") else {
        return Ok(Cell::Null);
    };
    Ok(match arguments.get(1).map_or(Some(0), Cell::int) {
        None => Cell::Null,
        Some(0) => snapshot.index_definition(index, arguments.get(2) == Some(&Cell::Bool(true))).into(),
        Some(wanted) => {
            let column = index.numbered_columns().find(|(number, _)| *number == wanted);
            column.map_or(String::new(), |(_, column)| BUILTIN.quote(&column.name)).into()
        }
    })
}

fn constraint_definition(snapshot: &Snapshot, arguments: &[Cell]) -> Result<Cell> {
    let oid = arguments[0].require_int()?;
    let key = snapshot.primary_keys().find(|(key, ..)| key.companion == oid);
    Ok(key.map(|(key, ..)| format!("PRIMARY KEY ({})", key.column_list())).into())
}

fn function(oid: &Cell) -> Result<Option<&'static ExportedRow>> {
    Ok(BUILTIN.functions.get(&oid.require_int()?))
}

fn function_name(_: &Snapshot, arguments: &[Cell]) -> Result<Cell> {
    Ok(match arguments[0].int() {
        None => arguments[0].text().trim_start_matches("pg_catalog.").into(),
        Some(0) => "-".into(),
        Some(oid) => function(&arguments[0])?.map_or(oid.to_string().into(), |row| row["proname"].clone()),
    })
}

fn function_result(_: &Snapshot, arguments: &[Cell]) -> Result<Cell> {
    let result = |row: &ExportedRow| {
        let prefix = if row["proretset"] == Cell::Bool(true) { "SETOF " } else { "" };
        Some(format!("{prefix}{}", BUILTIN.format_type(row["prorettype"].int()?, -1)?))
    };
    Ok(function(&arguments[0])?.and_then(result).into())
}

fn function_arguments(_: &Snapshot, arguments: &[Cell]) -> Result<Cell> {
    let names = |row| {
        builtin::argument_types(row)
            .filter_map(|oid| BUILTIN.format_type(oid, -1))
            .collect::<Vec<_>>()
            .join(", ")
    };
    Ok(function(&arguments[0])?.map(names).into())
}

/// Formats a size in the smallest unit in which it is below 10,240.
fn pretty_size(bytes: i64) -> String {
    let sizes = ["bytes", "kB", "MB", "GB", "TB", "PB"].into_iter().zip(0..).map(|(unit, power)| {
        let unit_bytes = 1_u64 << (10 * power);
        (((bytes.unsigned_abs() + unit_bytes / 2) / unit_bytes), unit)
    });
    let (size, unit) = sizes.into_iter().find(|(size, _)| *size < 10_240).expect("2^63 bytes are 8,192 PB");
    format!("{}{size} {unit}", if bytes < 0 { "-" } else { "" })
}
