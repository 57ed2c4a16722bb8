//! PostgreSQL's system tables and functions, by `datafusion-pg-catalog`. Tools list tables and columns with them.

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::{AsArray as _, Int32Array},
        datatypes::DataType,
    },
    error::Result,
    logical_expr::{ColumnarValue, Volatility, create_udf},
    prelude::SessionContext,
    sql::sqlparser::ast,
};
use datafusion_pg_catalog::{
    pg_catalog::context::EmptyContextProvider, setup_pg_catalog, sql::PostgresCompatibilityParser,
};
use klamm_sql::{CATALOG, Caller, Dialect, Statement};
use pgwire::api::Type;

use crate::local::VERSION;

#[derive(Default)]
pub(crate) struct Catalog(PostgresCompatibilityParser);

impl Dialect for Catalog {
    fn prepare(&self, context: &SessionContext, caller: &Caller) -> Result<()> {
        setup_pg_catalog(context, CATALOG, EmptyContextProvider).map_err(|error| *error)?;
        let user = caller.principal.as_deref().unwrap_or_default().trim_start_matches("User:").to_owned();
        for (name, text) in [
            ("version", format!("PostgreSQL {VERSION} (Klamm {})", env!("CARGO_PKG_VERSION"))),
            ("session_user", user),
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
        // JDBC names the schema of each operator.
        let plain = |text: String, sign: &&str| text.replace(&format!("OPERATOR(pg_catalog.{sign})"), sign);
        self.0
            .parse(&["=", "<>", "~", "!~", "~~", "||"].iter().fold(statement.to_string(), plain))
            .ok()?
            .pop()
    }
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
