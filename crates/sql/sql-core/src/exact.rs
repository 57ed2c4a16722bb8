//! Preserves the values of numbers and timestamps in literals, casts, arithmetic and sums (`docs/reference/sql-numbers.md`).
//!
//! Contract: a statement has DataFusion's result types and column names as long as those types can hold its values. Otherwise it fails, is
//! retried with wider types ([`OverflowRetry`]), or gets a warning.
//!
//! Code map: `literals` rewrites the parsed statement. `coercion` runs before DataFusion's type coercion, and chooses the common types of
//! operands with the rules in `numbers` and `times`. `checks` runs after it, and substitutes the checked versions in `operation`, `convert`
//! and `sum`, which fail instead of wrapping. `average` is an `avg` that adds exactly, and `overflow` decides how an overflow is handled.
//! `division` has the rules for quotients and averages, which are first `planned`. `numeric` is their arithmetic, and `quotient` that of
//! views from earlier releases.
//! `operand` has the inputs of the coercion rules, and `digits` counts the digits of numbers and types. `unconstrained` has
//! the casts to `NUMERIC` without a precision, and `rounding` the types of rounded decimals.

mod average;
mod checks;
mod coercion;
mod convert;
mod digits;
mod division;
mod literals;
mod numbers;
mod numeric;
mod operand;
mod operation;
mod overflow;
pub(crate) mod planned;
mod quotient;
mod rounding;
mod sum;
mod times;
mod unconstrained;

use std::sync::Arc;

use datafusion::{
    error::Result,
    execution::{SessionState, SessionStateBuilder},
    logical_expr::{Expr, LogicalPlan},
    optimizer::Analyzer,
};

use self::overflow::PrecisionLossReporter;
pub(crate) use self::{
    coercion::COMMON_TYPE_FUNCTIONS, literals::rewrite_literals_of, overflow::overflow,
    unconstrained::unconstrained_operand,
};
pub use self::{
    literals::{floats_as_reals, rewrite_literals},
    numeric::{is_quotient_type, trim_quotient},
    overflow::OverflowRetry,
    unconstrained::UNCONSTRAINED,
};
use crate::{Warnings, rewrite::rewrite_node, windows::SessionRule};

/// Adds the rules for exact numbers and for session windows to a session. The caller must also pass each statement through
/// [`rewrite_literals`]. Lost digits are reported in `warnings`.
pub(crate) fn add_rules(
    mut builder: SessionStateBuilder,
    warnings: &Arc<Warnings>,
    widening: &OverflowRetry,
) -> SessionStateBuilder {
    let reporter = PrecisionLossReporter { warnings: Arc::clone(warnings), widening: widening.clone() };
    let rules = &mut builder.analyzer().get_or_insert_with(Analyzer::new).rules;
    rules.insert(0, Arc::new(SessionRule));
    let position = rules.iter().position(|rule| rule.name() == "type_coercion").unwrap_or(0);
    rules.insert(position, Arc::new(coercion::ExactCoercionRule(reporter.clone())));
    rules.push(Arc::new(checks::OverflowCheckRule(reporter)));
    builder.expr_planners().get_or_insert_default().push(Arc::new(numbers::DecimalProductPlanner));
    builder.with_type_planner(Arc::new(literals::FloatTypePlanner))
}

/// Applies a session's analyzer rules to a plan. An `INSERT` or an `UPDATE` needs this before its input is extracted from the plan.
///
/// # Errors
/// If the types in the plan are incompatible.
pub fn analyze(state: &SessionState, plan: LogicalPlan) -> Result<LogicalPlan> {
    state.analyzer().execute_and_check(plan, state.config_options(), |_, _| {})
}

/// Returns the value of a literal or of a bound parameter.
fn literal_value(expr: &Expr) -> Option<&datafusion::common::ScalarValue> {
    match expr {
        Expr::Alias(alias) => literal_value(&alias.expr),
        _ => expr.as_literal(),
    }
}
