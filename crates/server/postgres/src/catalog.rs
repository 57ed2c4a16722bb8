//! PostgreSQL's system tables and functions, with which tools list tables and columns.
//!
//! Contract: they describe the relations that the caller may describe, and nothing that Klamm lacks, apart from PostgreSQL's built-in
//! types and access methods. A value that Klamm does not know, such as a table's size, is NULL. A statement that needs no part of this module means what it
//! means over HTTP.
//!
//! Code map: `builtin` has PostgreSQL's fixed data, from `datafusion-pg-catalog`. A `snapshot` gives OIDs to the caller's relations.
//! `pg_catalog`, `pg_views` and `information_schema` derive each `table` from it, as rows of `cell`s, and `schema` serves them.
//! `functions` and `arrays` define each `function`, and `names` converts between names and OIDs. `qualifiers`, `syntax` and `reg_types`
//! translate the syntax that leads to all these, with the helpers in `expression`.

mod arrays;
mod builtin;
mod cell;
mod expression;
mod function;
mod functions;
mod information_schema;
mod names;
mod pg_catalog;
mod pg_views;
mod qualifiers;
mod reg_types;
mod schema;
mod snapshot;
mod syntax;
mod table;

use std::sync::Arc;

use datafusion::{
    common::internal_datafusion_err,
    error::Result,
    execution::SessionStateBuilder,
    prelude::SessionContext,
    sql::{parser::Statement as Parsed, sqlparser::ast},
};
use klamm_sql::{CATALOG, Caller, Dialect, Relation, Statement};

use self::{arrays::ArrayPlanner, builtin::BUILTIN, schema::SystemSchema};
use crate::reflection;

#[derive(Default)]
pub(crate) struct PostgresDialect;

impl Dialect for PostgresDialect {
    fn prepare(&self, context: &SessionContext, caller: &Caller) -> Result<()> {
        let catalog =
            context.catalog(CATALOG).ok_or_else(|| internal_datafusion_err!("there is no catalog"))?;
        let mut builder = SessionStateBuilder::new_from_existing(context.state());
        builder.expr_planners().get_or_insert_default().insert(0, Arc::new(ArrayPlanner));
        let state = builder.build();
        let names = state.scalar_functions().keys().chain(state.aggregate_functions().keys());
        let names = names.chain(state.window_functions().keys()).cloned().collect();
        *context.state_ref().write() = state;
        let schema = SystemSchema::new(caller.name().trim_start_matches("User:"), names);
        for function in functions::all() {
            context.register_udf(function.bind(schema.latest_snapshot()));
        }
        arrays::functions().into_iter().for_each(|function| context.register_udf(function));
        context.register_udtf("pg_get_keywords", BUILTIN.keywords_function());
        catalog.register_schema("pg_catalog", Arc::new(schema)).map(drop)
    }

    fn describe(&self, context: &SessionContext, relations: &[Relation]) {
        let schema = context.catalog(CATALOG).and_then(|catalog| catalog.schema("pg_catalog"));
        schema
            .iter()
            .filter_map(|schema| schema.downcast_ref::<SystemSchema>())
            .for_each(|schema| schema.describe(relations));
    }

    /// Parses a query or a write with Klamm's own parser, and translates its references to the system catalog. A definition is left
    /// alone, because its text is stored, and must also work without this dialect.
    fn parse(&self, statement: &Statement) -> Option<ast::Statement> {
        let words = statement.words();
        let is_table_from_query = words.first() == Some(&"create") && words.contains(&"select");
        if !is_table_from_query
            && !matches!(*words.first()?, "select" | "with" | "values" | "insert" | "update" | "delete")
        {
            return None;
        }
        let parsed = match reflection::replacement_query(statement) {
            Some(replacement) => Statement::one(replacement).ok()?.parse(),
            None if words.contains(&"pg_catalog") => {
                Statement::one(&qualifiers::strip(&statement.to_string())?).ok()?.parse()
            }
            None => statement.parse(),
        };
        let Parsed::Statement(mut parsed) = parsed.ok()? else { return None };
        syntax::translate(&mut parsed).then_some(*parsed)
    }
}
