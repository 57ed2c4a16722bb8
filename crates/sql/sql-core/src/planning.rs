//! Sets up the rules of a session, and plans statements by them. The broker and the browser both plan through this module.

use std::sync::Arc;

use datafusion::{
    common::DFSchema,
    error::Result,
    execution::{SessionState, SessionStateBuilder},
    logical_expr::{Expr, LogicalPlan},
    prelude::SessionContext,
    sql::{
        parser::Statement,
        sqlparser::{ast::VisitMut as _, parser::Parser},
    },
};

use crate::{
    Grammar, Warnings,
    exact::{self, OverflowRetry},
    legacy::Rules,
    names, postgres,
    zones::AtTimeZoneRewriter,
};

/// Adds Klamm's rules to a session. Lost digits are reported in `warnings`. The caller must also register the
/// [`functions`](crate::functions).
pub fn add_rules(
    builder: SessionStateBuilder,
    warnings: &Arc<Warnings>,
    widening: &OverflowRetry,
) -> SessionStateBuilder {
    let mut builder = exact::add_rules(builder, warnings, widening);
    postgres::add_rules(&mut builder);
    builder
}

/// Makes a session plan all later statements by the rules with which a stored view was created.
pub fn use_rules(context: &SessionContext, rules: Rules) {
    if rules != Rules::Postgres {
        postgres::remove_rules(context);
        rules.record_in(context);
    }
}

/// Plans a statement whose literals, joins and windows have been rewritten.
///
/// # Errors
/// If the statement is invalid, or has a form that is not supported.
pub async fn plan(state: &SessionState, mut statement: Statement) -> Result<LogicalPlan> {
    if Rules::of(state.config_options()) != Rules::Postgres {
        return names::plan_with_distinct_names(state, &mut statement).await;
    }
    postgres::rewrite_syntax(&mut statement)?;
    postgres::correct_plan(names::plan_with_distinct_names(state, &mut statement).await?)
}

/// Applies the rules for types again to a plan whose parameters now have values.
///
/// # Errors
/// If the types in the plan are incompatible.
pub fn retype(plan: LogicalPlan) -> Result<LogicalPlan> {
    postgres::apply_types(plan)
}

/// Plans an expression without columns, such as a column's default, with the same rules as in a statement.
///
/// # Errors
/// If the expression is invalid.
pub fn plan_constant(state: &SessionState, sql: &str) -> Result<Expr> {
    let mut parsed = Parser::new(&Grammar::Postgres).try_with_sql(sql)?.parse_expr_with_alias()?;
    let _ = parsed.expr.visit(&mut AtTimeZoneRewriter::default());
    exact::rewrite_literals_of(&mut parsed.expr)?;
    postgres::rewrite_expression(&mut parsed.expr)?;
    state.create_logical_expr_from_sql_expr(parsed, &DFSchema::empty())
}
