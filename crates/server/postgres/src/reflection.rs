//! Replacements for drivers' catalog queries that DataFusion cannot plan, or for which the system tables lack the data.
//!
//! Contract: a replacement query has the same columns and conditions as the original. The table functions `klamm_columns()` and
//! `klamm_indexes()` provide the missing data.

use std::{ops::ControlFlow, sync::Arc};

use datafusion::{
    arrow::array::{ArrayRef, BooleanArray, Int32Array, RecordBatch, StringArray},
    catalog::{SchemaProvider, TableFunctionArgs, TableFunctionImpl, TableProvider},
    datasource::MemTable,
    error::Result,
    prelude::SessionContext,
    sql::sqlparser::{
        ast::{self, Expr, SelectItem, Value, visit_expressions},
        dialect::PostgreSqlDialect,
        parser::Parser,
    },
};
use klamm_sql::{CATALOG, Relation, Statement};
use pgwire::api::Type;

use crate::types;

/// A `FROM` clause that restricts `pg_class` to users' tables.
const USER_TABLES_CLAUSE: &str = "pg_catalog.pg_class JOIN pg_catalog.pg_namespace ON pg_catalog.pg_namespace.oid = pg_catalog.pg_class.relnamespace \
    AND pg_catalog.pg_namespace.nspname = 'public'";

/// Replaces asyncpg's query for array types. asyncpg needs each element type to be listed before its array type.
const TYPE_TREE_QUERY: &str = "SELECT t.oid, 'pg_catalog' AS ns, t.typname AS name, CAST(t.typtype AS BYTEA) AS kind, CAST(NULL AS INT) AS basetype, \
    t.typelem AS elemtype, CAST(t.typdelim AS BYTEA) AS elemdelim, CAST(NULL AS INT) AS range_subtype, NULL AS attrtypoids, NULL AS attrnames, \
    CASE WHEN t.typelem = 0 THEN 1 ELSE 0 END AS depth, NULL AS basetype_name, item.typname AS elemtype_name, NULL AS range_subtype_name \
    FROM pg_catalog.pg_type t LEFT JOIN pg_catalog.pg_type item ON item.oid = t.typelem \
    WHERE array_has($1, t.oid) OR array_has($1, t.typarray) ORDER BY depth DESC";

/// Replaces ADBC's query for the columns of a table. The table name may be quoted and schema-qualified.
const COLUMN_TYPES_QUERY: &str = r#"SELECT name AS attname, type_id AS atttypid FROM klamm_columns()
    WHERE relation = regexp_replace(replace($1, '"', ''), '^public *[.] *', '') AND EXISTS (SELECT 1 FROM pg_catalog.pg_namespace) ORDER BY place"#;

/// Returns the replacement for a driver's catalog query, or `None` if the query needs none.
pub(crate) fn replacement_query(statement: &Statement) -> Option<String> {
    let (words, text) = (statement.words(), statement.to_string());
    let has = |word| words.contains(&word);
    if words.starts_with(&["with", "recursive", "typeinfo_tree"]) {
        return Some(TYPE_TREE_QUERY.to_owned());
    }
    if text.contains("$1::regclass::oid")
        && words
            .iter()
            .take_while(|word| **word != "from")
            .filter(|word| **word != "attr")
            .eq(&["select", "attname", "atttypid"])
    {
        return Some(COLUMN_TYPES_QUERY.to_owned());
    }
    // All remaining replacements are for SQLAlchemy's queries.
    if !text.starts_with("SELECT pg_catalog.pg_") && !text.starts_with("SELECT attr.conrelid") {
        return None;
    }
    // DataFusion's LIKE supports only the backslash as its escape character.
    if let Some((before, after)) = text.split_once(" || '%' ESCAPE '/'")
        && let Some((head, prefix)) = before.rsplit_once(" LIKE ")
    {
        return Some(format!(r"{head} LIKE replace({prefix}, '/', '\') || '%'{after}"));
    }
    let parsed = parse(&text)?;
    let ast::Statement::Query(query) = &parsed else { return None };
    let select = query.body.as_select()?;
    let condition = select.selection.as_ref();
    if has("identity_options") {
        return Some(format!(
            "SELECT c.name, c.type_name AS format_type, c.default_value AS \"default\", c.is_required AS not_null, c.relation AS table_name, \
             NULL AS comment, '' AS generated, NULL AS identity_options, NULL AS collation \
             FROM {USER_TABLES_CLAUSE} JOIN klamm_columns() c ON c.relation = pg_catalog.pg_class.relname WHERE {} ORDER BY c.relation, c.place",
            condition?
        ));
    }
    let indexes =
        format!("{USER_TABLES_CLAUSE} JOIN klamm_indexes() i ON i.relation = pg_catalog.pg_class.relname");
    let (oid, columns) = ("pg_catalog.pg_class.oid", "array_agg(i.column_name ORDER BY i.place)");
    if has("elements_is_expr") {
        return Some(format!(
            "SELECT {oid} AS indrelid, i.name AS relname, i.name AS relname_index, false AS indisunique, true AS indisvalid, false AS has_constraint, \
             string_agg('0', ' ') AS indoption, NULL AS reloptions, (SELECT a.oid FROM pg_catalog.pg_am a WHERE a.amname = 'btree') AS relam, NULL AS filter_definition, \
             count(*) AS indnkeyatts, false AS indnullsnotdistinct, {columns} AS elements, array_agg(false) AS elements_is_expr, \
             array_agg(CAST(0 AS BIGINT)) AS elements_opclass \
             FROM {indexes} WHERE NOT i.is_primary AND {oid} IN ({}) GROUP BY {oid}, i.name ORDER BY 1, 2",
            compared_values(&parsed, "indrelid")?
        ));
    }
    if has("conrelid") && has("cols") {
        return Some(format!(
            "SELECT {oid} AS conrelid, {columns} AS cols, i.name AS conname, NULL AS description, count(*) AS indnkeyatts, \
             false AS indnullsnotdistinct FROM {indexes} WHERE i.is_primary AND {} = 'p' AND {oid} IN ({}) GROUP BY {oid}, i.name ORDER BY 1",
            compared_values(&parsed, "contype")?,
            compared_values(&parsed, "conrelid")?
        ));
    }
    // Queries for foreign keys, checks, comments and table options. No table has any, so those columns are NULL.
    let is_about_tables = text.starts_with("SELECT pg_catalog.pg_class.") && has("relkind");
    if is_about_tables
        && (has("anon_1") && has("pg_get_constraintdef")
            || has("parent_table_names")
            || has("objsubid") && select.projection.len() == 2)
    {
        let item = |item: &SelectItem| match item {
            SelectItem::ExprWithAlias { alias, .. } => Some(format!("NULL AS {alias}")),
            other => match other.to_string().rsplit_once('.')? {
                ("pg_catalog.pg_class", "oid" | "relname") => Some(other.to_string()),
                (_, name) => Some(format!("NULL AS {name}")),
            },
        };
        let items = select.projection.iter().map(item).collect::<Option<Vec<_>>>()?;
        return Some(format!("SELECT {} FROM {USER_TABLES_CLAUSE} WHERE {}", items.join(", "), condition?));
    }
    None
}

pub(crate) fn parse(text: &str) -> Option<ast::Statement> {
    Parser::parse_sql(&PostgreSqlDialect {}, text).ok()?.pop()
}

/// Returns the SQL text of the parameters or constants that `column` is compared with, by `=` or by `IN`.
fn compared_values(statement: &ast::Statement, column: &str) -> Option<String> {
    let is_column = |expr: &Expr| matches!(expr, Expr::CompoundIdentifier(parts) if parts.last().is_some_and(|last| last.value == column));
    let found = visit_expressions(statement, |expr| match expr {
        Expr::InList { expr, list, .. } if is_column(expr) => {
            ControlFlow::Break(list.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
        }
        Expr::BinaryOp { left, right, .. }
            if is_column(left) && matches!(**right, Expr::Cast { .. } | Expr::Value(_)) =>
        {
            ControlFlow::Break(right.to_string())
        }
        _ => ControlFlow::Continue(()),
    });
    found.break_value()
}

/// Returns the parameter types that the casts in a replaced query declare. They come from the original, because the replacement may not use
/// every parameter.
pub(crate) fn parameter_types(statement: &Statement) -> Vec<Option<Type>> {
    let mut types = Vec::new();
    let Some(parsed) = replacement_query(statement).and_then(|_| parse(&statement.to_string())) else {
        return types;
    };
    let _ = visit_expressions(&parsed, |expr| {
        if let Expr::Cast { expr, data_type, .. } = expr
            && let Expr::Value(value) = &**expr
            && let Value::Placeholder(name) = &value.value
            && let Some(number @ 1..) =
                name.strip_prefix('$').and_then(|digits| digits.parse::<u16>().ok()).map(usize::from)
        {
            types.resize(types.len().max(number), None);
            types[number - 1] = Some(match &*data_type.to_string().to_lowercase() {
                "oid[]" => Type::OID_ARRAY,
                "oid" | "smallint" | "integer" | "bigint" => Type::INT8,
                "boolean" => Type::BOOL,
                _ => Type::TEXT,
            });
        }
        ControlFlow::<()>::Continue(())
    });
    types
}

pub(crate) fn register_catalog_functions(context: &SessionContext) {
    let Some(tables) = context.catalog(CATALOG).and_then(|catalog| catalog.schema("public")) else { return };
    context.register_udtf("klamm_columns", Arc::new(CatalogTableFunction(Arc::clone(&tables), list_columns)));
    context.register_udtf("klamm_indexes", Arc::new(CatalogTableFunction(tables, list_indexes)));
}

type NamedArrays = Vec<(&'static str, ArrayRef)>;

#[derive(Debug)]
struct CatalogTableFunction(Arc<dyn SchemaProvider>, fn(&[Relation]) -> NamedArrays);

impl TableFunctionImpl for CatalogTableFunction {
    fn call_with_args(&self, _: TableFunctionArgs<'_, '_>) -> Result<Arc<dyn TableProvider>> {
        let rows = RecordBatch::try_from_iter(self.1(&Relation::all(&*self.0)))?;
        Ok(Arc::new(MemTable::try_new(rows.schema(), vec![vec![rows]])?))
    }
}

fn string_array(values: impl Iterator<Item = impl AsRef<str>>) -> ArrayRef {
    Arc::new(values.map(Some).collect::<StringArray>())
}

fn list_columns(tables: &[Relation]) -> NamedArrays {
    let all = || {
        tables.iter().flat_map(|table| {
            (1..).zip(&table.columns).map(move |(position, field)| (table, position, field))
        })
    };
    vec![
        ("relation", string_array(all().map(|(table, ..)| &table.name))),
        ("place", Arc::new(Int32Array::from_iter_values(all().map(|(_, position, _)| position)))),
        ("name", string_array(all().map(|(.., field)| field.name()))),
        ("type_name", string_array(all().map(|(.., field)| types::sql_name(field.data_type())))),
        (
            "type_id",
            Arc::new(Int32Array::from_iter_values(
                all().map(|(.., field)| types::wire_type(field.data_type()).oid() as i32),
            )),
        ),
        (
            "is_required",
            Arc::new(all().map(|(.., field)| Some(!field.is_nullable())).collect::<BooleanArray>()),
        ),
        (
            "default_value",
            Arc::new(
                all().map(|(table, _, field)| table.defaults.get(field.name())).collect::<StringArray>(),
            ),
        ),
    ]
}

/// Builds the result of `klamm_indexes()`: one row for each column of each index and primary key.
fn list_indexes(tables: &[Relation]) -> NamedArrays {
    let mut rows = Vec::new();
    for table in tables {
        let secondary = table.indexes.iter().map(|(name, columns)| (name.clone(), columns, false));
        for (name, columns, is_primary) in
            secondary.chain([(format!("{}_pkey", table.name), &table.primary_key, true)])
        {
            rows.extend(
                (1..)
                    .zip(columns)
                    .map(|(position, column)| (&table.name, name.clone(), is_primary, position, column)),
            );
        }
    }
    vec![
        ("relation", string_array(rows.iter().map(|row| row.0))),
        ("name", string_array(rows.iter().map(|row| &row.1))),
        ("is_primary", Arc::new(rows.iter().map(|row| Some(row.2)).collect::<BooleanArray>())),
        ("place", Arc::new(Int32Array::from_iter_values(rows.iter().map(|row| row.3)))),
        ("column_name", string_array(rows.iter().map(|row| row.4))),
    ]
}
