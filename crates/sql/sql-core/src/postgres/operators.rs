//! Plans the operators whose meaning depends on the types of their operands: the arithmetic of times, `/`, `||` and subscripts.

use datafusion::{
    arrow::datatypes::{DataType, TimeUnit},
    common::{DFSchema, ScalarValue},
    error::Result,
    logical_expr::{
        Expr, ExprSchemable as _, GetFieldAccess, cast, lit,
        planner::{ExprPlanner, PlannerResult, RawBinaryExpr, RawFieldAccessExpr},
        when,
    },
    sql::sqlparser::ast::BinaryOperator,
};

use super::{
    fractions::{is_exact, widen_product},
    functions::{ADD, DIVIDE, Kind, MULTIPLY, SUBTRACT, TEXT},
    text,
};
use crate::{
    exact::planned,
    number::{Number, decimal_type},
};

#[derive(Debug)]
pub(super) struct OperatorPlanner;

/// Planners can't be downcast, so this compares their names.
pub(super) fn is_operator_planner(planner: &dyn ExprPlanner) -> bool {
    format!("{planner:?}") == format!("{OperatorPlanner:?}")
}

impl ExprPlanner for OperatorPlanner {
    /// DataFusion counts a negative index from the end of a list. In PostgreSQL, it lies before the start.
    fn plan_field_access(
        &self,
        mut raw: RawFieldAccessExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawFieldAccessExpr>> {
        let at_least = |index: &mut Expr, least: i64| {
            if !matches!(index.as_literal(), Some(ScalarValue::Int64(Some(1..)))) {
                *index = when(index.clone().lt(lit(least)), lit(least))
                    .otherwise(cast(index.clone(), DataType::Int64))?;
            }
            Result::<()>::Ok(())
        };
        match &mut raw.field_access {
            _ if !is_list(&raw.expr, schema) => {}
            GetFieldAccess::ListIndex { key } => at_least(key, 0)?,
            GetFieldAccess::ListRange { start, stop, .. } => {
                at_least(start, 1).and_then(|()| at_least(stop, 0))?
            }
            GetFieldAccess::NamedStructField { .. } => {}
        }
        Ok(PlannerResult::Original(raw))
    }

    fn plan_binary_op(
        &self,
        mut raw: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        let function = match raw.op {
            BinaryOperator::Plus => &ADD,
            BinaryOperator::Minus => &SUBTRACT,
            BinaryOperator::Multiply => &MULTIPLY,
            BinaryOperator::Divide => &DIVIDE,
            BinaryOperator::StringConcat if is_list(&raw.left, schema) || is_list(&raw.right, schema) => {
                return Ok(PlannerResult::Original(raw));
            }
            BinaryOperator::StringConcat => {
                (raw.left, raw.right) = (as_text(raw.left, schema), as_text(raw.right, schema));
                return Ok(PlannerResult::Original(raw));
            }
            _ => {
                // DataFusion does not read a text beside these.
                let type_of = |expr: &Expr| {
                    expr.get_type(schema)
                        .ok()
                        .filter(|found| matches!(Kind::of(found), Kind::Boolean | Kind::Interval))
                };
                let is_text =
                    |expr: &Expr| expr.as_literal().is_some_and(|literal| literal.try_as_str().is_some());
                if is_text(&raw.right)
                    && let Some(to) = type_of(&raw.left)
                {
                    raw.right = cast(raw.right, to);
                } else if is_text(&raw.left)
                    && let Some(to) = type_of(&raw.right)
                {
                    raw.left = cast(raw.left, to);
                }
                return Ok(PlannerResult::Original(raw));
            }
        };
        let (Ok(left), Ok(right)) = (raw.left.get_type(schema), raw.right.get_type(schema)) else {
            return Ok(PlannerResult::Original(raw));
        };
        if !left.is_temporal() && !right.is_temporal() {
            (raw.left, raw.right) = (as_number(raw.left, &right), as_number(raw.right, &left));
            if raw.op == BinaryOperator::Multiply {
                widen_product(&mut raw.left, &mut raw.right, schema);
            }
            let types =
                [&raw.left, &raw.right].map(|operand| operand.get_type(schema).unwrap_or(DataType::Null));
            if raw.op == BinaryOperator::Divide
                && types.iter().all(is_exact)
                && types.iter().any(DataType::is_decimal)
            {
                return Ok(PlannerResult::Planned(planned::quotient(raw.left, raw.right)));
            }
            return Ok(PlannerResult::Original(raw));
        }
        if matches!(raw.op, BinaryOperator::Plus | BinaryOperator::Minus) {
            raw.left = type_literal(raw.left, &raw.op, &right);
            raw.right = type_literal(raw.right, &raw.op, &left);
            // Arrow's kernels are right for these, and scans and joins derive bounds from them.
            let is_interval =
                |expr: &Expr| expr.get_type(schema).is_ok_and(|found| found == Kind::Interval.data_type());
            let is_precise = |time: &DataType| {
                matches!(time, DataType::Timestamp(TimeUnit::Microsecond | TimeUnit::Nanosecond, _))
            };
            if is_precise(&left) && is_interval(&raw.right)
                || raw.op == BinaryOperator::Plus && is_precise(&right) && is_interval(&raw.left)
            {
                return Ok(PlannerResult::Original(raw));
            }
        }
        Ok(PlannerResult::Planned(function.call(vec![raw.left, raw.right])))
    }
}

fn is_list(expr: &Expr, schema: &DFSchema) -> bool {
    matches!(
        expr.get_type(schema),
        Ok(DataType::List(_) | DataType::LargeList(_) | DataType::FixedSizeList(..))
    )
}

/// Gives a text literal the type of the other operand if it is subtracted and reads as one, and otherwise makes it an interval.
fn type_literal(operand: Expr, op: &BinaryOperator, other: &DataType) -> Expr {
    let Some(Some(literal)) = operand.as_literal().and_then(|literal| literal.try_as_str()) else {
        return operand;
    };
    let kind = Kind::of(other);
    let is_alike = *op == BinaryOperator::Minus
        && match kind {
            Kind::Time => text::parse_clock(literal).is_some(),
            _ => text::parse_timestamp(literal).is_some(),
        };
    cast(operand, if is_alike { kind } else { Kind::Interval }.data_type())
}

/// Makes a number of a text literal beside a number.
fn as_number(operand: Expr, other: &DataType) -> Expr {
    let literal = operand.as_literal().and_then(|literal| Number::parse(literal.try_as_str()??.trim()));
    let to = match literal {
        Some(number) if other.is_decimal() => decimal_type(number.whole_digits().max(1), number.scale()),
        Some(_) => Some(other.clone()).filter(DataType::is_numeric),
        None => None,
    };
    to.into_iter().fold(operand, cast)
}

/// Converts an operand whose text in Arrow is not PostgreSQL's.
fn as_text(operand: Expr, schema: &DFSchema) -> Expr {
    match operand.get_type(schema).map(|found| Kind::of(&found)) {
        _ if matches!(operand, Expr::Placeholder(_)) => TEXT.call(vec![operand]),
        Ok(Kind::Text | Kind::Any) | Err(_) => operand,
        Ok(_) => TEXT.call(vec![operand]),
    }
}
