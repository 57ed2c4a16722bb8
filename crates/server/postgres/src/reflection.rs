//! Replaces asyncpg's query for array types, the one query of a driver that the system tables can't answer as it is written: the driver
//! expects `"char"` columns in their binary form, and an `oid[]` parameter.

use klamm_sql::Statement;
use pgwire::api::Type;

/// asyncpg needs each element type to be listed before its array type.
const TYPE_TREE_QUERY: &str = "SELECT t.oid, 'pg_catalog' AS ns, t.typname AS name, CAST(t.typtype AS BYTEA) AS kind, CAST(NULL AS INT) AS basetype, \
    t.typelem AS elemtype, CAST(t.typdelim AS BYTEA) AS elemdelim, CAST(NULL AS INT) AS range_subtype, NULL AS attrtypoids, NULL AS attrnames, \
    CASE WHEN t.typelem = 0 THEN 1 ELSE 0 END AS depth, NULL AS basetype_name, item.typname AS elemtype_name, NULL AS range_subtype_name \
    FROM pg_catalog.pg_type t LEFT JOIN pg_catalog.pg_type item ON item.oid = t.typelem \
    WHERE array_has($1, t.oid) OR array_has($1, t.typarray) ORDER BY depth DESC";

/// Returns the replacement for asyncpg's query, or `None` for any other statement.
pub(crate) fn replacement_query(statement: &Statement) -> Option<&'static str> {
    statement.words().starts_with(&["with", "recursive", "typeinfo_tree"]).then_some(TYPE_TREE_QUERY)
}

/// Returns the parameter types of a replaced query. The list is empty for any other statement.
pub(crate) fn parameter_types(statement: &Statement) -> Vec<Option<Type>> {
    replacement_query(statement).map_or(Vec::new(), |_| vec![Some(Type::OID_ARRAY)])
}
