//! Chooses the common type of numeric operands of different types. Each rule returns the operands with their casts, or `None` to leave the
//! coercion to DataFusion.
//!
//! Contract: a floating-point literal is treated as its shortest decimal text. Comparisons are exact, unless an operand is a floating-point
//! column.

use datafusion::{
    arrow::datatypes::DataType,
    common::DFSchema,
    error::Result,
    logical_expr::{
        Expr, ExprSchemable as _, Operator, cast,
        planner::{ExprPlanner, PlannerResult, RawBinaryExpr},
        type_coercion::binary::binary_numeric_coercion,
    },
    sql::sqlparser::ast::BinaryOperator,
};

use super::{
    digits::{DOUBLE_DIGITS, Digits},
    literal_value,
    operand::{CoercionContext, Operand},
    operation::{CheckedOperation, OperationKind},
    overflow::precision_and_scale,
};

/// The number of significant digits that a `REAL` always preserves.
const REAL_DIGITS: u32 = 6;

impl Operand {
    /// Returns the digits that the operand needs, or `None` for a floating-point column or a value that no decimal can hold.
    pub(super) fn digits(&self) -> Option<Digits> {
        match literal_value(&self.expr) {
            Some(value) if value.is_null() => Some(Digits { whole: 0, scale: 0 }),
            Some(value) if !self.data_type.is_decimal() => {
                Digits::of_text(&value.to_string()).filter(|digits| digits.fits_decimal())
            }
            _ => Digits::of_type(&self.data_type),
        }
    }

    fn is_float_literal(&self) -> bool {
        self.data_type.is_floating() && self.digits().is_some()
    }

    /// Returns whether the operand is exact and may have more digits than a double preserves. Quotients and averages are excluded, since
    /// they are already rounded.
    fn exceeds_double(&self) -> bool {
        let is_rounded = match &self.expr {
            Expr::BinaryExpr(binary) => binary.op == Operator::Divide,
            Expr::Column(column) => column.name.starts_with("avg("),
            _ => false,
        };
        !is_rounded
            && !self.data_type.is_floating()
            && self.digits().is_some_and(|digits| digits.precision() > DOUBLE_DIGITS)
    }

    /// Returns whether the operand is a numeric literal that became a decimal only because a double would not preserve it.
    pub(super) fn is_literal_exceeding_double(&self) -> bool {
        let Expr::Cast(cast) = &self.expr else { return false };
        let written = literal_value(&cast.expr).and_then(|text| Digits::of_text(text.try_as_str()??));
        self.exceeds_double() && written.is_some_and(|digits| digits.data_type() == self.data_type)
    }

    /// Returns the operand as a decimal with exactly the digits that it needs.
    pub(super) fn as_decimal(&self) -> Option<Expr> {
        Some(if self.data_type.is_decimal() {
            self.expr.clone()
        } else {
            self.cast(&self.digits()?.data_type())
        })
    }

    /// Casts a decimal operand to `Decimal256`, which allows results of up to 76 digits. Other operands are unchanged.
    fn as_decimal256(&self) -> Expr {
        precision_and_scale(&self.data_type).map_or(self.expr.clone(), |(precision, scale)| {
            self.cast(&DataType::Decimal256(precision, scale))
        })
    }

    /// Casts the operand to a type that may be too narrow, with a check that reports lost digits at run time.
    pub(super) fn checked_cast(&self, to: &DataType, context: &CoercionContext<'_>) -> Expr {
        CheckedOperation::call(OperationKind::Coerce, vec![self.expr.clone()], to, context.reporter)
    }
}

fn cast_all(operands: &[Operand], data_type: &DataType) -> Vec<Expr> {
    operands.iter().map(|operand| operand.cast(data_type)).collect()
}

fn common_digits(operands: &[Operand]) -> Option<Digits> {
    operands
        .iter()
        .try_fold(Digits { whole: 0, scale: 0 }, |digits, operand| Some(digits.widened(operand.digits()?)))
}

/// Returns whether all operands are numbers, and their types are not all the same.
fn have_mixed_numeric_types(operands: &[Operand]) -> bool {
    let is_number = |operand: &Operand| operand.data_type.is_numeric() || operand.digits().is_some();
    operands.iter().all(is_number)
        && operands.iter().any(|operand| operand.data_type != operands[0].data_type)
}

/// Coerces the operands of a comparison such as `=`, `<` or `IN`.
pub(super) fn coerce_for_comparison(operands: &[Operand]) -> Option<Vec<Expr>> {
    if !have_mixed_numeric_types(operands) {
        return None;
    }
    let any = |test: &dyn Fn(&Operand) -> bool| operands.iter().any(test);
    let (has_decimal, has_integer) =
        (any(&|operand| operand.data_type.is_decimal()), any(&|operand| operand.data_type.is_integer()));
    let exceeds =
        |operand: &Operand, digits_max| operand.digits().is_some_and(|digits| digits.whole > digits_max);
    match common_digits(operands) {
        Some(digits) => {
            let has_large_float = any(&|operand| operand.data_type.is_floating())
                && any(&|operand| literal_value(&operand.expr).is_some() && exceeds(operand, DOUBLE_DIGITS));
            (has_decimal || has_integer && has_large_float).then(|| cast_all(operands, &digits.data_type()))
        }
        None if has_decimal && !any(&|operand| operand.data_type == DataType::Float64) => {
            Some(cast_all(operands, &DataType::Float32))
        }
        None => {
            let has_real = any(&|operand| operand.data_type == DataType::Float32);
            let outgrows_real =
                any(&|operand| operand.data_type.is_integer() && exceeds(operand, REAL_DIGITS));
            (has_decimal || has_real && outgrows_real).then(|| cast_all(operands, &DataType::Float64))
        }
    }
}

/// Coerces values that end up in one column, as in `CASE`, `coalesce` or `UNION`.
pub(super) fn coerce_to_common_type(
    operands: &[Operand],
    context: &CoercionContext<'_>,
) -> Option<Vec<Expr>> {
    let mut types =
        operands.iter().map(|operand| &operand.data_type).filter(|data_type| !data_type.is_null());
    if !have_mixed_numeric_types(operands) || !types.clone().all(DataType::is_numeric) {
        return None;
    }
    let first = types.next()?.clone();
    let default_type = types.try_fold(first, |common, next| binary_numeric_coercion(&common, next));
    let cast_with_checks = |to: &DataType, may_lose: fn(&Operand) -> bool| {
        Some(
            operands
                .iter()
                .map(|one| if may_lose(one) { one.checked_cast(to, context) } else { one.cast(to) })
                .collect(),
        )
    };
    // DataFusion would choose a decimal of 15 places, to which most quotients would have to be rounded.
    if operands.iter().any(|one| one.data_type == DataType::Float64 && (context.has_quotient)(&one.expr)) {
        return cast_with_checks(&DataType::Float64, Operand::exceeds_double);
    }
    let is_float_column = |one: &Operand| one.digits().is_none();
    let has_long_literal =
        operands.iter().any(|one| one.exceeds_double() && literal_value(&one.expr).is_some());
    let default_type = default_type.filter(|default_type| !(default_type.is_floating() && has_long_literal));
    if default_type.as_ref().is_some_and(|default_type| !default_type.is_decimal()) {
        let digits = common_digits(operands).filter(|_| {
            default_type == Some(DataType::Float64) && operands.iter().any(Operand::exceeds_double)
        })?;
        return match context.is_wide {
            true => Some(cast_all(operands, &digits.data_type())),
            false => cast_with_checks(&DataType::Float64, Operand::exceeds_double),
        };
    }
    let holds_constants = |default_type: &DataType| {
        let mut constants = operands.iter().filter(|one| one.is_constant());
        constants.all(|one| {
            one.digits()
                .zip(Digits::of_type(default_type))
                .is_some_and(|(needed, available)| available.can_hold(needed))
        })
    };
    if let Some(default_type) =
        default_type.filter(|default_type| context.keeps_default_types && holds_constants(default_type))
    {
        return cast_with_checks(&default_type, is_float_column);
    }
    if let Some(digits) = common_digits(operands) {
        return Some(cast_all(operands, &digits.data_type()));
    }
    if !operands.iter().any(Operand::exceeds_double) {
        return Some(cast_all(operands, &DataType::Float64));
    }
    let exact =
        operands.iter().filter_map(Operand::digits).fold(Digits { whole: 38, scale: 0 }, Digits::widened);
    cast_with_checks(
        &exact.widened(Digits { whole: 0, scale: 76_u32.saturating_sub(exact.whole) }).data_type(),
        is_float_column,
    )
}

/// Coerces the operands of `+`, `-`, `*`, `/` or `%`.
pub(super) fn coerce_for_arithmetic(
    operands: &[Operand],
    op: Operator,
    context: &CoercionContext<'_>,
) -> Option<Vec<Expr>> {
    let [left, right] = operands else { return None };
    let any = |test: fn(&Operand) -> bool| test(left) || test(right);
    if context.is_wide && op == Operator::Minus && !any(|operand| !operand.data_type.is_unsigned_integer()) {
        return Some(cast_all(operands, &DataType::Int64));
    }
    if op == Operator::Divide && right.is_literal_exceeding_double() && left.data_type.is_numeric() {
        // A long divisor, such as the digits of pi, asks for no more digits than a double has.
        return Some(cast_all(operands, &DataType::Float64));
    }
    common_digits(operands).filter(|_| !any(|operand| !operand.data_type.is_numeric()))?;
    if any(Operand::is_float_literal) {
        // Users divide by a fraction, or multiply an integer by one, in order to get a double. Leave those cases to DataFusion.
        let has_decimal = any(|operand| operand.data_type.is_decimal());
        if op == Operator::Divide || op == Operator::Multiply && !has_decimal {
            return None;
        }
        let is_exact = any(|operand| operand.exceeds_double() && operand.is_constant())
            || if has_decimal {
                !context.keeps_default_types
            } else {
                context.is_wide && any(Operand::exceeds_double)
            };
        if is_exact {
            let wide = |operand: &Operand| {
                let digits = operand.digits()?;
                Some(cast(
                    operand.as_decimal()?,
                    DataType::Decimal256(digits.precision().min(76) as u8, digits.scale as i8),
                ))
            };
            let is_small = left.digits()?.precision() + right.digits()?.precision() < 38;
            return operands
                .iter()
                .map(|operand| if is_small { operand.as_decimal() } else { wide(operand) })
                .collect();
        }
        let checked_cast_if_needed = |operand: &Operand| {
            if operand.exceeds_double() {
                operand.checked_cast(&DataType::Float64, context)
            } else {
                operand.expr.clone()
            }
        };
        return any(Operand::exceeds_double).then(|| operands.iter().map(checked_cast_if_needed).collect());
    }
    let has_no_common_type = binary_numeric_coercion(&left.data_type, &right.data_type).is_none();
    (any(|operand| operand.data_type.is_decimal()) && (context.is_wide || has_no_common_type))
        .then(|| operands.iter().map(Operand::as_decimal256).collect())
}

/// Plans a product of decimals as `Decimal256` if its scale exceeds 38. DataFusion would refuse to plan it. Only views of earlier releases
/// get this far.
#[derive(Debug)]
pub(super) struct DecimalProductPlanner;

impl ExprPlanner for DecimalProductPlanner {
    fn plan_binary_op(
        &self,
        mut raw: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        if raw.op == BinaryOperator::Multiply
            && let Ok(DataType::Decimal128(right_precision, right_scale)) = raw.right.get_type(schema)
            && let Ok(DataType::Decimal128(left_precision, left_scale)) = raw.left.get_type(schema)
            && left_scale + right_scale > 38
        {
            raw.left = cast(raw.left, DataType::Decimal256(left_precision, left_scale));
            raw.right = cast(raw.right, DataType::Decimal256(right_precision, right_scale));
        }
        Ok(PlannerResult::Original(raw))
    }
}

/// Widens the argument of `sum` or `avg` in a statement that is retried after an overflow.
pub(super) fn widen_aggregate_argument(operand: &Operand, function: &str) -> Option<Expr> {
    match (function, &operand.data_type) {
        ("sum", integer) if integer.is_integer() => Some(operand.cast(&DataType::Decimal128(28, 0))),
        (
            "sum" | "avg",
            DataType::Decimal32(..) | DataType::Decimal64(..) | DataType::Decimal128(29.., _),
        ) => Some(operand.as_decimal256()),
        _ => None,
    }
}
