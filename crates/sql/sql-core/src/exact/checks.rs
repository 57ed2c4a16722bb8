//! The analyzer rule that runs after DataFusion's type coercion. It replaces the arithmetic, casts and sums that would wrap or truncate,
//! and the `IN` lists that would lose their NULLs.
//!
//! Invariant: no expression changes its type, name or nullability.

use std::{mem::take, sync::Arc};

use datafusion::{
    arrow::datatypes::{DataType, TimeUnit},
    common::{DFSchema, tree_node::Transformed},
    config::ConfigOptions,
    error::Result,
    logical_expr::{
        AggregateUDF, BinaryExpr, Cast, Expr, ExprSchemable as _, LogicalPlan, Operator, TryCast,
        WindowFunctionDefinition,
    },
    optimizer::AnalyzerRule,
};

use super::{
    convert::{self, TieRounding},
    literal_value,
    operation::{CheckedOperation, OperationKind},
    overflow::{PrecisionLossReporter, describe_columns},
    rewrite_node,
    sum::CheckedSum,
};
use crate::quantified;

#[derive(Debug)]
pub(super) struct OverflowCheckRule(pub(super) PrecisionLossReporter);

impl AnalyzerRule for OverflowCheckRule {
    fn name(&self) -> &str {
        "exact_checks"
    }

    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        Ok(plan
            .transform_up_with_subqueries(|node| {
                rewrite_node(node, |expr, schema| Ok(self.expr(expr, schema)))
            })?
            .data)
    }
}

impl OverflowCheckRule {
    fn expr(&self, mut expr: Expr, schema: &DFSchema) -> Transformed<Expr> {
        let has_changed = match &mut expr {
            Expr::InList(test) if test.list.iter().any(quantified::is_null) => {
                return Transformed::yes(quantified::in_list(
                    take(&mut test.expr),
                    take(&mut test.list),
                    test.negated,
                ));
            }
            Expr::BinaryExpr(both @ BinaryExpr { op: Operator::And | Operator::Or, .. }) => {
                quantified::prevent_in_list_merge(both)
            }
            Expr::AggregateFunction(call) => use_checked_sum(&mut call.func, &call.params.args, schema),
            Expr::WindowFunction(call) => match &mut call.fun {
                WindowFunctionDefinition::AggregateUDF(function) => {
                    use_checked_sum(function, &call.params.args, schema)
                }
                WindowFunctionDefinition::WindowUDF(_) => false,
            },
            Expr::ScalarFunction(call) if call.func.name() == "date_bin" => {
                call.args.get_mut(1).is_some_and(|time| self.check_nanosecond_range(time, schema))
            }
            Expr::BinaryExpr(BinaryExpr {
                op: Operator::BitwiseShiftLeft | Operator::BitwiseShiftRight,
                right,
                ..
            }) => self.add_shift_count_check(right, schema),
            _ => false,
        };
        let Some((kind, to)) = checked_operation(&expr, schema) else {
            return Transformed::new_transformed(expr, has_changed);
        };
        let args = match expr {
            Expr::BinaryExpr(BinaryExpr { left, op, right }) => {
                return Transformed::yes(CheckedOperation::chain(*left, op, *right, &to, &self.0));
            }
            Expr::Negative(expr) | Expr::Cast(Cast { expr, .. }) | Expr::TryCast(TryCast { expr, .. }) => {
                vec![*expr]
            }
            other => return Transformed::no(other),
        };
        Transformed::yes(CheckedOperation::call(kind, args, &to, &self.0))
    }

    /// Adds a range check to the count of a bit shift, which DataFusion would take modulo the bit width of the type.
    fn add_shift_count_check(&self, count: &mut Expr, schema: &DFSchema) -> bool {
        let Some(to) = count.get_type(schema).ok().filter(DataType::is_integer) else { return false };
        *count = CheckedOperation::call(OperationKind::CheckShiftCount, vec![count.clone()], &to, &self.0);
        true
    }

    /// Adds a range check to the timestamp argument of `date_bin`, which would return NULL outside the range of nanosecond timestamps.
    fn check_nanosecond_range(&self, time: &mut Expr, schema: &DFSchema) -> bool {
        let Ok(to @ DataType::Timestamp(TimeUnit::Microsecond, _)) = time.get_type(schema) else {
            return false;
        };
        *time = CheckedOperation::call(OperationKind::CheckNanosecondRange, vec![time.clone()], &to, &self.0);
        true
    }
}

/// Returns the checked operation that replaces an expression, and its result type. Returns `None` if the expression needs no check.
fn checked_operation(expr: &Expr, schema: &DFSchema) -> Option<(OperationKind, DataType)> {
    use Operator::{Divide, Minus, Modulo, Multiply, Plus};
    match expr {
        Expr::BinaryExpr(BinaryExpr {
            left, op: op @ (Plus | Minus | Multiply | Divide | Modulo), ..
        }) => {
            let to = expr.get_type(schema).ok()?;
            let may_overflow = match to {
                // Only a decimal result at its maximum precision can overflow. A smaller precision is enough for any operands.
                DataType::Decimal32(9, _)
                | DataType::Decimal64(18, _)
                | DataType::Decimal128(38, _)
                | DataType::Decimal256(76, _) => true,
                _ => {
                    to.is_integer()
                        && matches!(op, Plus | Minus | Multiply)
                        && left.get_type(schema).ok()? == to
                }
            };
            may_overflow.then_some((OperationKind::Arithmetic(vec![*op]), to))
        }
        Expr::Negative(_) => {
            Some((OperationKind::Negate, expr.get_type(schema).ok().filter(DataType::is_signed_integer)?))
        }
        Expr::Cast(Cast { expr: value, field }) | Expr::TryCast(TryCast { expr: value, field }) => {
            // Round a literal as a decimal, because PostgreSQL and DuckDB parse 2.5 as one.
            let ties =
                if literal_value(value).is_some() { TieRounding::AwayFromZero } else { TieRounding::ToEven };
            let kind = OperationKind::Cast { ties, is_try: matches!(expr, Expr::TryCast(_)) };
            convert::needs_custom_cast(&value.get_type(schema).ok()?, field.data_type())
                .then(|| (kind, field.data_type().clone()))
        }
        _ => None,
    }
}

fn use_checked_sum(function: &mut Arc<AggregateUDF>, args: &[Expr], schema: &DFSchema) -> bool {
    let is_exact = |arg: &Expr| {
        arg.get_type(schema).is_ok_and(|data_type| data_type.is_integer() || data_type.is_decimal())
    };
    let wraps = function.name() == "sum"
        && function.inner().downcast_ref::<CheckedSum>().is_none()
        && args.iter().all(is_exact);
    if wraps {
        *function =
            Arc::new(CheckedSum { unchecked: Arc::clone(function), columns: describe_columns(args) }.into());
    }
    wraps
}
