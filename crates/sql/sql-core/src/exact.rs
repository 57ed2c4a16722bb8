//! Numbers and times keep their value in literals, casts, arithmetic and sums (`docs/sql/numbers.md`).
//!
//! Contract: a statement has DataFusion's result types and column names as long as those hold its values. Where they don't, it fails, runs
//! again with wider types ([`Widening`]), or has a warning.
//!
//! Code map: `literals` rewrites the parsed statement. `coercion` runs before DataFusion's type coercion, and picks the types in which
//! `numbers` and `times` meet. `checks` runs after it, and puts in what fails instead of wrapping: `operation`, `convert` and `sum`.
//! `average` is an exact `avg` of integers, and `overflow` decides what an overflow leads to. `operand` is an expression that meets
//! others, and `digits` counts the digits of numbers and types.

mod average;
mod checks;
mod coercion;
mod convert;
mod digits;
mod literals;
mod numbers;
mod operand;
mod operation;
mod overflow;
mod sum;
mod times;

use std::sync::Arc;

use datafusion::{
    common::{
        DFSchema,
        tree_node::{Transformed, TreeNode as _},
    },
    error::Result,
    execution::{SessionState, SessionStateBuilder},
    logical_expr::{Expr, LogicalPlan, expr_rewriter::NamePreserver, utils::merge_schema},
    optimizer::Analyzer,
};

use self::overflow::Reporter;
pub use self::{
    literals::{floats_as_reals, plan_constant, rewrite},
    overflow::Widening,
};
use crate::Warnings;

/// Adds the rules to a session. Its statements also go through [`rewrite`]. Digits that they lose are noted in `warnings`.
pub fn configure(
    mut builder: SessionStateBuilder,
    warnings: &Arc<Warnings>,
    widening: &Widening,
) -> SessionStateBuilder {
    let reporter = Reporter { warnings: Arc::clone(warnings), widening: widening.clone() };
    let rules = &mut builder.analyzer().get_or_insert_with(Analyzer::new).rules;
    let at = rules.iter().position(|rule| rule.name() == "type_coercion").unwrap_or(0);
    rules.insert(at, Arc::new(coercion::Coercion(reporter.clone())));
    rules.push(Arc::new(checks::Checks(reporter)));
    builder.expr_planners().get_or_insert_default().push(Arc::new(numbers::Products));
    builder.with_type_planner(Arc::new(literals::Floats))
}

/// Applies a session's rules to a plan. An `INSERT` or an `UPDATE` needs that before it is taken apart.
///
/// # Errors
/// If the plan's types don't go together.
pub fn analyze(state: &SessionState, plan: LogicalPlan) -> Result<LogicalPlan> {
    state.analyzer().execute_and_check(plan, state.config_options(), |_, _| {})
}

/// Rewrites the expressions of one node from their leaves up. Its columns keep their names.
fn rewrite_node(
    node: LogicalPlan,
    rule: impl Fn(Expr, &DFSchema) -> Result<Transformed<Expr>>,
) -> Result<Transformed<LogicalPlan>> {
    let mut schema = merge_schema(&node.inputs());
    if let LogicalPlan::TableScan(scan) = &node {
        schema.merge(&DFSchema::try_from_qualified_schema(scan.table_name.clone(), &scan.source.schema())?);
    }
    let names = NamePreserver::new(&node);
    let named = |expr: Expr| {
        let name = names.save(&expr);
        Ok(expr.transform_up(|expr| rule(expr, &schema))?.update_data(|expr| name.restore(expr)))
    };
    node.map_expressions(|expr| match expr {
        Expr::GroupingSet(_) => expr.map_children(named),
        _ => named(expr),
    })
}

/// The value of a literal, or of a bound parameter.
fn literal(expr: &Expr) -> Option<&datafusion::common::ScalarValue> {
    match expr {
        Expr::Alias(alias) => literal(&alias.expr),
        _ => expr.as_literal(),
    }
}
