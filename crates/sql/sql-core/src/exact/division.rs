//! The coercion rules for quotients, averages and remainders of decimals. `numeric` and `quotient` have the arithmetic.
//!
//! Contract: a `planned` quotient or average of exact numbers is a decimal. It has more than 38 digits if an operand has, if the statement
//! is an `INSERT` or an `UPDATE`, or if it is retried with wider types. Otherwise, in a view of an earlier release, it is a double.
//!
//! Invariant: a second rewrite changes no result, because views and statements that write are analyzed more than once.

use std::{cell::RefCell, collections::HashSet, sync::Arc};

use datafusion::{
    arrow::datatypes::DataType,
    common::{
        DFSchema, ScalarValue,
        tree_node::{TreeNode as _, TreeNodeRecursion},
    },
    functions_aggregate::average::avg_udaf,
    logical_expr::{
        AggregateUDF, BinaryExpr, Expr, LogicalPlan, Operator, WindowFunctionDefinition, binary_expr, cast,
    },
};

use super::{
    average::{decimal_average_udaf, is_decimal_average},
    digits::Digits,
    literal_value,
    numeric::{NARROW_SCALE_MAX, quotient_type},
    operand::{CoercionContext, Operand},
    operation::{CheckedOperation, OperationKind},
    overflow::describe_columns,
    planned,
    quotient::{QUOTIENT_SCALE, decimal_quotient_type},
};
use crate::legacy::Rules;

/// The number of places that DataFusion's average of decimals adds to its argument's.
const AVERAGE_ADDED_SCALE: u32 = 4;

/// Rewrites the divisions of one plan, whose nodes it must see bottom-up.
#[derive(Default)]
pub(super) struct DivisionRewriter {
    /// The names of the columns whose values derive from a quotient or an average of decimals.
    quotient_columns: RefCell<HashSet<String>>,
}

impl DivisionRewriter {
    /// Rewrites an expression if a rule applies to it, and returns whether one did.
    pub(super) fn rewrite(&self, expr: &mut Expr, schema: &DFSchema, context: &CoercionContext<'_>) -> bool {
        let new = match expr {
            _ if let Some([dividend, divisor]) = planned::quotient_operands(expr) => {
                Operand::new(dividend, schema)
                    .zip(Operand::new(divisor, schema))
                    .map(|(dividend, divisor)| numeric_quotient(&dividend, &divisor, context))
            }
            Expr::BinaryExpr(BinaryExpr {
                left,
                op: op @ (Operator::Divide | Operator::Modulo | Operator::Multiply),
                right,
            }) => {
                Operand::new(left, schema).zip(Operand::new(right, schema)).and_then(|(left, right)| match op
                {
                    Operator::Divide if become_decimals(&left, &right) => quotient(&left, &right, context),
                    _ if !left.data_type.is_decimal() && !right.data_type.is_decimal() => None,
                    Operator::Divide => quotient(&left, &right, context),
                    Operator::Modulo => remainder(&left, &right),
                    _ => self.product(&left, &right, context),
                })
            }
            // A rewritten `round` has the same name, but its places are no longer an argument.
            Expr::ScalarFunction(call)
                if call.name() == "round"
                    && call.func.inner().downcast_ref::<CheckedOperation>().is_none() =>
            {
                self.round(&call.args, schema, context)
            }
            Expr::AggregateFunction(call) => {
                return average(&mut call.func, &mut call.params.args, call.params.distinct, schema, context);
            }
            Expr::WindowFunction(call) => {
                let WindowFunctionDefinition::AggregateUDF(function) = &mut call.fun else { return false };
                return average(function, &mut call.params.args, call.params.distinct, schema, context);
            }
            _ => None,
        };
        new.map(|new| *expr = new).is_some()
    }

    /// Records the columns of a rewritten node that derive from quotients.
    pub(super) fn record_columns(&self, node: &LogicalPlan) {
        if matches!(node, LogicalPlan::Projection(_) | LogicalPlan::Aggregate(_) | LogicalPlan::Window(_)) {
            let _ = node.apply_expressions(|expr| {
                if self.has_quotient(expr) {
                    self.quotient_columns.borrow_mut().insert(expr.qualified_name().1);
                }
                Ok(TreeNodeRecursion::Continue)
            });
        }
    }

    pub(super) fn has_quotient(&self, expr: &Expr) -> bool {
        let is_quotient = |expr: &Expr| match expr {
            Expr::Column(column) | Expr::OuterReferenceColumn(_, column) => {
                self.quotient_columns.borrow().contains(&column.name)
            }
            Expr::ScalarSubquery(query) => {
                let fields = query.subquery.schema().fields();
                fields.iter().any(|field| self.quotient_columns.borrow().contains(field.name()))
            }
            Expr::AggregateFunction(call) => is_decimal_average(&call.func),
            Expr::WindowFunction(call)
                if let WindowFunctionDefinition::AggregateUDF(function) = &call.fun =>
            {
                is_decimal_average(function)
            }
            other => CheckedOperation::is_quotient(other),
        };
        expr.exists(|expr| Ok(is_quotient(expr))).unwrap_or(false)
    }

    /// Multiplies a decimal quotient. A product of quotients is first rounded to the places of one, or the places would add up beyond 76.
    fn product(&self, left: &Operand, right: &Operand, context: &CoercionContext<'_>) -> Option<Expr> {
        let is_quotient =
            |operand: &Operand| operand.data_type.is_decimal() && self.has_quotient(&operand.expr);
        if !is_quotient(left) && !is_quotient(right) {
            return None;
        }
        let scale = left.digits()?.scale + right.digits()?.scale;
        if context.rules == Rules::Postgres
            && scale <= NARROW_SCALE_MAX
            && !is_decimal_result(left, context)
            && !is_decimal_result(right, context)
        {
            return None;
        }
        let is_too_long = scale > 2 * QUOTIENT_SCALE + AVERAGE_ADDED_SCALE;
        let factor = |operand: &Operand| {
            let mut digits = operand.digits()?;
            if is_too_long && is_quotient(operand) {
                digits.scale = digits.scale.min(QUOTIENT_SCALE);
            }
            Some(cast(operand.as_decimal()?, digits.decimal256_type()))
        };
        Some(factor(left)? * factor(right)?)
    }

    fn round(&self, arguments: &[Expr], schema: &DFSchema, context: &CoercionContext<'_>) -> Option<Expr> {
        let (value, places) = match arguments {
            [value] => (value, 0),
            [value, places] if let ScalarValue::Int64(Some(places @ 0..=22)) = literal_value(places)? => {
                (value, *places as u8)
            }
            _ => return None,
        };
        let is_double_quotient =
            self.has_quotient(value) && Operand::new(value, schema)?.data_type == DataType::Float64;
        is_double_quotient.then(|| {
            CheckedOperation::call(
                OperationKind::RoundQuotient(places),
                vec![value.clone()],
                &DataType::Float64,
                context.reporter,
            )
        })
    }
}

/// Returns whether DataFusion casts two integers to decimals: a signed one, and an unsigned one of 64 bits such as `row_number()`.
fn become_decimals(left: &Operand, right: &Operand) -> bool {
    matches!(
        (&left.data_type, &right.data_type),
        (DataType::UInt64, other) | (other, DataType::UInt64) if other.is_signed_integer()
    )
}

fn is_decimal_result(operand: &Operand, context: &CoercionContext<'_>) -> bool {
    !context.keeps_default_types || matches!(operand.data_type, DataType::Decimal256(..))
}

fn numeric_quotient(dividend: &Operand, divisor: &Operand, context: &CoercionContext<'_>) -> Expr {
    match quotient_type(&dividend.data_type, &divisor.data_type, !context.keeps_default_types) {
        Some(to) => {
            let operands = vec![dividend.expr.clone(), divisor.expr.clone()];
            CheckedOperation::call(OperationKind::NumericQuotient, operands, &to, context.reporter)
        }
        None => dividend.cast(&DataType::Float64) / divisor.cast(&DataType::Float64),
    }
}

fn quotient(dividend: &Operand, divisor: &Operand, context: &CoercionContext<'_>) -> Option<Expr> {
    let digits = (Digits::of_type(&dividend.data_type)?, Digits::of_type(&divisor.data_type)?);
    if divisor.is_literal_exceeding_double() {
        return None;
    }
    let to = match is_decimal_result(dividend, context) || is_decimal_result(divisor, context) {
        true => decimal_quotient_type(digits.0, digits.1),
        false => DataType::Float64,
    };
    Some(CheckedOperation::call(
        OperationKind::Quotient,
        vec![dividend.expr.clone(), divisor.expr.clone()],
        &to,
        context.reporter,
    ))
}

/// Calculates the remainder of a decimal and a literal such as 0.3 with decimals. With doubles, 0.90 % 0.3 would not be 0.
fn remainder(left: &Operand, right: &Operand) -> Option<Expr> {
    let common = left.digits()?.widened(right.digits()?).data_type();
    (left.data_type.is_floating() || right.data_type.is_floating())
        .then(|| binary_expr(left.cast(&common), Operator::Modulo, right.cast(&common)))
}

/// Casts an exact argument for its average, and returns that function. `None` leaves the call to DataFusion's.
fn numeric_average(
    argument: &mut Expr,
    schema: &DFSchema,
    context: &CoercionContext<'_>,
) -> Option<Arc<AggregateUDF>> {
    let operand = Operand::new(argument, schema)?;
    let to = quotient_type(&operand.data_type, &DataType::Int64, !context.keeps_default_types)?;
    let digits = Digits::of_type(&operand.data_type)?;
    // The sum may not fit 128 bits.
    if digits.precision() > if context.is_wide { 28 } else { 38 } {
        let scale = (Digits::of_type(&to)?.scale - AVERAGE_ADDED_SCALE).max(digits.scale);
        *argument = operand.cast(&Digits { scale, ..digits }.decimal256_type());
        return None;
    }
    let columns = describe_columns(std::slice::from_ref(argument));
    *argument = operand.cast(&if operand.data_type.is_signed_integer() {
        DataType::Int64
    } else {
        digits.data_type()
    });
    Some(decimal_average_udaf(digits.scale, to, columns, context.reporter))
}

/// Rewrites the call of an aggregate if it is an average of decimals, and returns whether it is.
fn average(
    function: &mut Arc<AggregateUDF>,
    arguments: &mut [Expr],
    is_distinct: bool,
    schema: &DFSchema,
    context: &CoercionContext<'_>,
) -> bool {
    let [argument] = arguments else { return false };
    if planned::is_average(function) {
        *function = numeric_average(argument, schema, context).unwrap_or_else(avg_udaf);
        return true;
    }
    let is_average = function.name() == "avg" && !is_decimal_average(function);
    let operand = is_average
        .then(|| Operand::new(argument, schema))
        .flatten()
        .filter(|operand| operand.data_type.is_decimal());
    let Some((digits, operand)) = operand.and_then(|operand| Some((operand.digits()?, operand))) else {
        return false;
    };
    if is_decimal_result(&operand, context) {
        let scale = (QUOTIENT_SCALE - AVERAGE_ADDED_SCALE).max(digits.scale);
        *argument = operand.cast(&Digits { scale, ..digits }.decimal256_type());
    } else if is_distinct {
        *argument = operand.checked_cast(&DataType::Float64, context);
    } else {
        *function = decimal_average_udaf(
            digits.scale,
            DataType::Float64,
            describe_columns(std::slice::from_ref(argument)),
            context.reporter,
        );
        *argument = operand.cast(&digits.data_type());
    }
    true
}
