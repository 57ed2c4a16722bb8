//! PostgreSQL's system tables and functions, by `datafusion-pg-catalog`. Tools list tables and columns with them.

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
    settings::{SETTINGS, VERSION},
};

#[derive(Default)]
pub(crate) struct Catalog(PostgresCompatibilityParser);

impl Dialect for Catalog {
    fn prepare(&self, context: &SessionContext, caller: &Caller) -> Result<()> {
        // The library replaces the session's planner of types with its own.
        let own = SessionStateBuilder::new_from_existing(context.state()).type_planner().take();
        setup_pg_catalog(context, CATALOG, EmptyContextProvider).map_err(|error| *error)?;
        let state =
            SessionStateBuilder::new_from_existing(context.state()).with_type_planner(Arc::new(Types(own)));
        *context.state_ref().write() = state.build();
        let user = caller.name().trim_start_matches("User:").to_owned();
        for (name, text) in [
            ("version", format!("PostgreSQL {VERSION} (Klamm {})", env!("CARGO_PKG_VERSION"))),
            ("session_user", user),
            // Pools call it. There are no such locks.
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
            Arc::new(type_ids),
        ));
        let text = DataType::Utf8;
        for (name, takes) in [
            ("current_setting", vec![text.clone()]),
            ("set_config", vec![text.clone(), text.clone(), DataType::Boolean]),
        ] {
            context.register_udf(create_udf(
                name,
                takes,
                text.clone(),
                Volatility::Stable,
                Arc::new(settings),
            ));
        }
        reflection::register(context);
        Ok(())
    }

    /// The library rewrites much, to make tools' queries run. So it gets only those about the system: users' queries mean the same by every way in.
    fn parse(&self, statement: &Statement) -> Option<ast::Statement> {
        let words = statement.words();
        let is_of_system = |pair: &[&str]| match pair {
            [_, "pg_catalog" | "current_user" | "session_user" | "current_schema" | "current_catalog"] => {
                true
            }
            ["from" | "join", table] => table.starts_with("pg_"),
            _ => false,
        };
        if !matches!(words.first(), Some(&("select" | "with"))) || !words.windows(2).any(is_of_system) {
            return None;
        }
        if let Some(equivalent) = reflection::equivalent(statement) {
            return reflection::parse(
                &equivalent.replace("pg_catalog.pg_table_is_visible", "pg_table_is_visible"),
            );
        }
        // A function's id is its name here. ADBC compares it with the id of none.
        let text = statement
            .to_string()
            .replace("typreceive != 0", "typreceive != '-'")
            .replace("typsend != 0", "typsend != '-'");
        // JDBC names the schema of each operator.
        let plain = |text: String, sign: &&str| text.replace(&format!("OPERATOR(pg_catalog.{sign})"), sign);
        self.0.parse(&["=", "<>", "~", "!~", "~~", "||"].iter().fold(text, plain)).ok()?.pop()
    }
}

/// The session's types, and then those of the system tables.
#[derive(Debug)]
struct Types(Option<Arc<dyn TypePlanner>>);

impl TypePlanner for Types {
    fn plan_type_field(&self, name: &ast::DataType) -> Result<Option<FieldRef>> {
        match self.0.as_ref().map(|own| own.plan_type_field(name)).transpose()?.flatten() {
            None => PgOidTypePlanner.plan_type_field(name),
            own => Ok(own),
        }
    }
}

/// The values of settings. A second argument is a new value, which has to be the old one.
fn settings(arguments: &[ColumnarValue]) -> Result<ColumnarValue> {
    let arguments = ColumnarValue::values_to_arrays(arguments)?;
    let values = arguments[0].as_string::<i32>().iter().enumerate().map(|(row, name)| {
        let Some(name) = name else { return Ok(None) };
        let new = arguments.get(1).map(|values| values.as_string::<i32>().value(row));
        match SETTINGS.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)) {
            Some((_, value)) if new.is_none_or(|new| new.eq_ignore_ascii_case(value)) => Ok(Some(*value)),
            Some((_, value)) => exec_err!("the setting {name} is always {value}"),
            None => exec_err!("there is no setting {name}"),
        }
    });
    Ok(ColumnarValue::Array(Arc::new(values.collect::<Result<StringArray>>()?)))
}

/// The ids of types by their names. psycopg looks for extensions so.
fn type_ids(names: &[ColumnarValue]) -> Result<ColumnarValue> {
    const BUILT_IN: std::ops::Range<u32> = 0..10_000;
    let id = |name: Option<&str>| {
        BUILT_IN
            .filter_map(Type::from_oid)
            .find(|known| Some(known.name()) == name)
            .map(|known| known.oid() as i32)
    };
    Ok(ColumnarValue::Array(Arc::new(
        names[0].to_array(1)?.as_string::<i32>().iter().map(id).collect::<Int32Array>(),
    )))
}
