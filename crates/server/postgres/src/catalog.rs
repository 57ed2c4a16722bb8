//! PostgreSQL's system tables and functions, provided by `datafusion-pg-catalog`. Tools use them to list tables and columns.

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::{AsArray as _, Int32Array, StringArray},
        datatypes::{DataType, FieldRef},
    },
    common::exec_err,
    error::Result,
    execution::SessionStateBuilder,
    logical_expr::{ColumnarValue, Volatility, create_udf, planner::TypePlanner},
    prelude::SessionContext,
    sql::sqlparser::ast,
};
use datafusion_pg_catalog::{
    pg_catalog::{context::EmptyContextProvider, oid_type_planner::PgOidTypePlanner},
    setup_pg_catalog,
    sql::PostgresCompatibilityParser,
};
use klamm_sql::{CATALOG, Caller, Dialect, Statement};
use pgwire::api::Type;

use crate::{
    reflection,
    settings::{EMULATED_VERSION, REPORTED_SETTINGS},
};

#[derive(Default)]
pub(crate) struct PostgresDialect(PostgresCompatibilityParser);

impl Dialect for PostgresDialect {
    fn prepare(&self, context: &SessionContext, caller: &Caller) -> Result<()> {
        // `setup_pg_catalog` replaces the session's type planner with its own, so save ours and chain the two.
        let session_planner = SessionStateBuilder::new_from_existing(context.state()).type_planner().take();
        setup_pg_catalog(context, CATALOG, EmptyContextProvider).map_err(|error| *error)?;
        let state = SessionStateBuilder::new_from_existing(context.state())
            .with_type_planner(Arc::new(ChainedTypePlanner(session_planner)));
        *context.state_ref().write() = state.build();
        let user = caller.name().trim_start_matches("User:").to_owned();
        for (name, text) in [
            ("version", format!("PostgreSQL {EMULATED_VERSION} (Klamm {})", env!("CARGO_PKG_VERSION"))),
            ("session_user", user),
            // Connection pools call this function. Klamm has no advisory locks, so it does nothing.
            ("pg_advisory_unlock_all", String::new()),
        ] {
            let body = Arc::new(move |_: &[ColumnarValue]| Ok(ColumnarValue::Scalar(text.as_str().into())));
            context.register_udf(create_udf(name, Vec::new(), DataType::Utf8, Volatility::Stable, body));
        }
        context.register_udf(create_udf(
            "to_regtype",
            vec![DataType::Utf8],
            DataType::Int32,
            Volatility::Immutable,
            Arc::new(type_oids),
        ));
        let text = DataType::Utf8;
        for (name, argument_types) in [
            ("current_setting", vec![text.clone()]),
            ("set_config", vec![text.clone(), text.clone(), DataType::Boolean]),
        ] {
            context.register_udf(create_udf(
                name,
                argument_types,
                text.clone(),
                Volatility::Stable,
                Arc::new(setting_values),
            ));
        }
        reflection::register_catalog_functions(context);
        Ok(())
    }

    /// Parses queries about the system catalog, and returns `None` for all others. The library rewrites queries heavily to make tools work,
    /// and a user's query must mean the same on every endpoint.
    fn parse(&self, statement: &Statement) -> Option<ast::Statement> {
        let words = statement.words();
        let is_system_reference = |pair: &[&str]| match pair {
            [_, "pg_catalog" | "current_user" | "session_user" | "current_schema" | "current_catalog"] => {
                true
            }
            ["from" | "join", table] => table.starts_with("pg_"),
            _ => false,
        };
        if !matches!(words.first(), Some(&("select" | "with"))) || !words.windows(2).any(is_system_reference)
        {
            return None;
        }
        if let Some(equivalent) = reflection::replacement_query(statement) {
            return reflection::parse(
                &equivalent.replace("pg_catalog.pg_table_is_visible", "pg_table_is_visible"),
            );
        }
        // These columns hold a function's name here, not its OID. ADBC compares them with OID 0, which means no function and is named `-`.
        let text = statement
            .to_string()
            .replace("typreceive != 0", "typreceive != '-'")
            .replace("typsend != 0", "typsend != '-'");
        // JDBC qualifies each operator with its schema. Strip the qualification.
        let unqualify = |text: String, operator: &&str| {
            text.replace(&format!("OPERATOR(pg_catalog.{operator})"), operator)
        };
        self.0.parse(&["=", "<>", "~", "!~", "~~", "||"].iter().fold(text, unqualify)).ok()?.pop()
    }
}

/// A type planner that tries the session's own planner first, and then the OID types of the system tables.
#[derive(Debug)]
struct ChainedTypePlanner(Option<Arc<dyn TypePlanner>>);

impl TypePlanner for ChainedTypePlanner {
    fn plan_type_field(&self, name: &ast::DataType) -> Result<Option<FieldRef>> {
        match self.0.as_ref().map(|own| own.plan_type_field(name)).transpose()?.flatten() {
            None => PgOidTypePlanner.plan_type_field(name),
            own => Ok(own),
        }
    }
}

/// Implements `current_setting` and `set_config`. Settings are fixed, so a new value in the second argument must equal the current one.
fn setting_values(arguments: &[ColumnarValue]) -> Result<ColumnarValue> {
    let arguments = ColumnarValue::values_to_arrays(arguments)?;
    let values = arguments[0].as_string::<i32>().iter().enumerate().map(|(row, name)| {
        let Some(name) = name else { return Ok(None) };
        let new = arguments.get(1).map(|values| values.as_string::<i32>().value(row));
        match REPORTED_SETTINGS.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)) {
            Some((_, value)) if new.is_none_or(|new| new.eq_ignore_ascii_case(value)) => Ok(Some(*value)),
            Some((_, value)) => exec_err!("the setting {name} is always {value}"),
            None => exec_err!("there is no setting {name}"),
        }
    });
    Ok(ColumnarValue::Array(Arc::new(values.collect::<Result<StringArray>>()?)))
}

/// Implements `to_regtype`, which returns the OID for each type name. psycopg uses it to detect extensions.
fn type_oids(names: &[ColumnarValue]) -> Result<ColumnarValue> {
    const BUILT_IN_OIDS: std::ops::Range<u32> = 0..10_000;
    let id = |name: Option<&str>| {
        BUILT_IN_OIDS
            .filter_map(Type::from_oid)
            .find(|known| Some(known.name()) == name)
            .map(|known| known.oid() as i32)
    };
    Ok(ColumnarValue::Array(Arc::new(
        names[0].to_array(1)?.as_string::<i32>().iter().map(id).collect::<Int32Array>(),
    )))
}
