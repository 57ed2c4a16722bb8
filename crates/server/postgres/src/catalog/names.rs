//! Converts between the names and the OIDs of objects, as PostgreSQL's types `regclass`, `regtype`, `regnamespace` and `regrole` do.

use datafusion::{
    common::exec_err,
    error::Result,
    sql::sqlparser::{dialect::PostgreSqlDialect, parser::Parser},
};
use klamm_sql::CATALOG;

use super::{
    builtin::{BUILTIN, Oid},
    cell::Cell,
    snapshot::{Snapshot, namespace_name},
};

/// Splits a qualified name such as `public."Orders"`, and folds its unquoted parts to lower case.
pub(super) fn split(name: &str) -> Result<Vec<String>> {
    let parsed = Parser::new(&PostgreSqlDialect {})
        .try_with_sql(name)
        .and_then(|mut parser| parser.parse_multipart_identifier());
    let Ok(parts) = parsed else { return exec_err!("{name:.200} is not a valid name") };
    Ok(parts
        .into_iter()
        .map(|part| if part.quote_style.is_some() { part.value } else { part.value.to_lowercase() })
        .collect())
}

/// Returns the OID of the object with this name. `kind` is the name of the type, such as `regclass`.
pub(super) fn find(snapshot: &Snapshot, kind: &str, name: &str) -> Option<Oid> {
    if kind == "regtype" {
        return BUILTIN.type_oid(name);
    }
    let parts = split(name).ok()?;
    match (kind, &parts.iter().map(String::as_str).collect::<Vec<_>>()[..]) {
        ("regclass", [name]) => Some(snapshot.find(None, name)?.oid),
        ("regclass", [schema, name] | [CATALOG, schema, name]) => {
            Some(snapshot.find(Some(schema), name)?.oid)
        }
        ("regnamespace", [name]) => {
            snapshot.namespaces().find(|(_, known)| known == name).map(|(oid, _)| oid)
        }
        ("regrole", [name]) => snapshot.roles().find(|(_, known)| known == name).map(|(oid, _)| oid),
        _ => None,
    }
}

/// Returns the OID for a value that is an OID or a name.
pub(super) fn oid(snapshot: &Snapshot, kind: &str, value: &Cell) -> Result<Oid> {
    match value.int().or_else(|| find(snapshot, kind, value.text())) {
        Some(oid) => Ok(oid),
        None => {
            let noun = match kind {
                "regclass" => "relation",
                "regnamespace" => "schema",
                _ => kind.trim_start_matches("reg"),
            };
            exec_err!("{noun} \"{:.200}\" does not exist", value.text())
        }
    }
}

/// Returns an object's name as SQL text. For an unknown OID it is the number, and for 0 it is `-`.
pub(super) fn name(snapshot: &Snapshot, kind: &str, oid: Oid) -> String {
    let name = match kind {
        _ if oid == 0 => Some("-".to_owned()),
        "regclass" => snapshot.class(oid).map(|class| match class.namespace == BUILTIN.information_schema {
            true => format!("information_schema.{}", class.name),
            false => BUILTIN.quote(&class.name),
        }),
        "regtype" => BUILTIN.format_type(oid, -1),
        "regnamespace" => namespace_name(oid).map(str::to_owned),
        _ => snapshot.roles().find(|(known, _)| *known == oid).map(|(_, name)| BUILTIN.quote(name)),
    };
    name.unwrap_or_else(|| oid.to_string())
}
