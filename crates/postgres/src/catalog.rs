//! PostgreSQL's system tables and functions, by `datafusion-pg-catalog`. Tools list tables and columns with them.

use std::sync::Arc;

use datafusion::{
    arrow::datatypes::DataType,
    error::Result,
    logical_expr::{ColumnarValue, Volatility, create_udf},
    prelude::SessionContext,
    sql::sqlparser::ast,
};
use datafusion_pg_catalog::{
    pg_catalog::context::EmptyContextProvider, setup_pg_catalog, sql::PostgresCompatibilityParser,
};
use klamm_sql::{CATALOG, Caller, Dialect, Statement};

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
        Ok(())
    }

    /// The library rewrites much, to make tools' queries run. So it gets only those about the system: users' queries mean the same by every way in.
    fn parse(&self, statement: &Statement) -> Option<ast::Statement> {
        let is_of_system = |word: &&str| {
            word.starts_with("pg_")
                || ["current_user", "session_user", "current_schema", "current_catalog"].contains(word)
        };
        let words = statement.words();
        if !matches!(words.first(), Some(&("select" | "with"))) || !words.iter().any(is_of_system) {
            return None;
        }
        self.0.parse(&statement.to_string()).ok()?.pop()
    }
}
