//! The types in which numbers of different types meet. Each function gives the operands with their casts, or None to leave them to DataFusion.
//!
//! Contract: a floating-point literal stands for its shortest decimal text. Comparisons are exact, unless a floating-point column takes part.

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
    literal,
    operand::{Context, Operand},
    operation::{Kind, Operation},
    overflow::decimal,
};

/// A `REAL` keeps any number with so many digits.
const REAL_DIGITS: u32 = 6;

impl Operand {
    /// None for floating-point columns, and for what no decimal holds.
    fn digits(&self) -> Option<Digits> {
        match literal(&self.expr) {
            Some(value) if value.is_null() => Some(Digits { whole: 0, scale: 0 }),
            Some(value) if !self.data_type.is_decimal() => {
                Digits::of_text(&value.to_string()).filter(|digits| digits.fit())
            }
            _ => Digits::of_type(&self.data_type),
        }
    }

    fn is_float_literal(&self) -> bool {
        self.data_type.is_floating() && self.digits().is_some()
    }

    /// Whether it is exact, and may have more digits than a double. A quotient and an average are rounded already.
    fn is_long(&self) -> bool {
        let is_rounded = match &self.expr {
            Expr::BinaryExpr(binary) => binary.op == Operator::Divide,
            Expr::Column(column) => column.name.starts_with("avg("),
            _ => false,
        };
        !is_rounded
            && !self.data_type.is_floating()
            && self.digits().is_some_and(|digits| digits.precision() > DOUBLE_DIGITS)
    }

    /// Whether it is a number that is a decimal only because a double would not keep it.
    fn is_long_literal(&self) -> bool {
        let Expr::Cast(cast) = &self.expr else { return false };
        let written = literal(&cast.expr).and_then(|text| Digits::of_text(text.try_as_str()??));
        self.is_long() && written.is_some_and(|digits| digits.data_type() == self.data_type)
    }

    /// The same as a decimal with its own digits.
    fn as_decimal(&self) -> Option<Expr> {
        Some(if self.data_type.is_decimal() {
            self.expr.clone()
        } else {
            self.cast(&self.digits()?.data_type())
        })
    }

    /// The same with room for 76 digits.
    fn as_decimal256(&self) -> Expr {
        decimal(&self.data_type).map_or(self.expr.clone(), |(precision, scale)| {
            self.cast(&DataType::Decimal256(precision, scale))
        })
    }

    /// The same in a type that may be too narrow, which it then reports.
    fn watched(&self, to: &DataType, context: &Context<'_>) -> Expr {
        Operation::call(Kind::Coerce, vec![self.expr.clone()], to, context.reporter)
    }
}

fn all_to(operands: &[Operand], data_type: &DataType) -> Vec<Expr> {
    operands.iter().map(|operand| operand.cast(data_type)).collect()
}

fn common_digits(operands: &[Operand]) -> Option<Digits> {
    operands
        .iter()
        .try_fold(Digits { whole: 0, scale: 0 }, |digits, operand| Some(digits.with(operand.digits()?)))
}

/// Whether all are numbers, and of several types.
fn are_mixed(operands: &[Operand]) -> bool {
    let is_number = |operand: &Operand| operand.data_type.is_numeric() || operand.digits().is_some();
    operands.iter().all(is_number)
        && operands.iter().any(|operand| operand.data_type != operands[0].data_type)
}

/// The operands of `=`, `<` or `IN`.
pub(super) fn compare(operands: &[Operand], context: &Context<'_>) -> Option<Vec<Expr>> {
    if !are_mixed(operands) {
        return None;
    }
    let any = |test: &dyn Fn(&Operand) -> bool| operands.iter().any(test);
    let (has_decimal, has_integer) =
        (any(&|one| one.data_type.is_decimal()), any(&|one| one.data_type.is_integer()));
    let exceeds = |one: &Operand, most| one.digits().is_some_and(|digits| digits.whole > most);
    match common_digits(operands) {
        Some(digits) => {
            let has_large_float = any(&|one| one.data_type.is_floating())
                && any(&|one| literal(&one.expr).is_some() && exceeds(one, DOUBLE_DIGITS));
            let whole = if context.is_logged {
                digits.whole.min(38_u32.saturating_sub(digits.scale))
            } else {
                digits.whole
            };
            let digits = Digits { whole, ..digits };
            (has_decimal || has_integer && has_large_float).then(|| all_to(operands, &digits.data_type()))
        }
        None if has_decimal && !any(&|one| one.data_type == DataType::Float64) => {
            Some(all_to(operands, &DataType::Float32))
        }
        None => {
            let has_real = any(&|one| one.data_type == DataType::Float32);
            let outgrows_real = any(&|one| one.data_type.is_integer() && exceeds(one, REAL_DIGITS));
            (has_decimal || has_real && outgrows_real).then(|| all_to(operands, &DataType::Float64))
        }
    }
}

/// The values that come to one column, as in `CASE`, `coalesce` or `UNION`.
pub(super) fn merge(operands: &[Operand], context: &Context<'_>) -> Option<Vec<Expr>> {
    let mut types =
        operands.iter().map(|operand| &operand.data_type).filter(|data_type| !data_type.is_null());
    if !are_mixed(operands) || !types.clone().all(DataType::is_numeric) {
        return None;
    }
    let first = types.next()?.clone();
    let usual = types.try_fold(first, |common, next| binary_numeric_coercion(&common, next));
    let watch = |to: &DataType, may_lose: fn(&Operand) -> bool| {
        Some(
            operands
                .iter()
                .map(|one| if may_lose(one) { one.watched(to, context) } else { one.cast(to) })
                .collect(),
        )
    };
    let is_float_column = |one: &Operand| one.digits().is_none();
    let has_long_literal = operands.iter().any(|one| one.is_long() && literal(&one.expr).is_some());
    let usual = usual.filter(|usual| !(usual.is_floating() && has_long_literal));
    if usual.as_ref().is_some_and(|usual| !usual.is_decimal()) {
        let digits = common_digits(operands)
            .filter(|_| usual == Some(DataType::Float64) && operands.iter().any(Operand::is_long))?;
        return match context.is_wide {
            true => Some(all_to(operands, &digits.data_type())),
            false => watch(&DataType::Float64, Operand::is_long),
        };
    }
    let holds_constants = |usual: &DataType| {
        let mut constants = operands.iter().filter(|one| one.is_constant());
        constants.all(|one| {
            one.digits().zip(Digits::of_type(usual)).is_some_and(|(needed, held)| held.hold(needed))
        })
    };
    if let Some(usual) = usual.filter(|usual| context.keeps_types && holds_constants(usual)) {
        return watch(&usual, is_float_column);
    }
    if let Some(digits) = common_digits(operands) {
        return Some(all_to(operands, &digits.data_type()));
    }
    if !operands.iter().any(Operand::is_long) {
        return Some(all_to(operands, &DataType::Float64));
    }
    let exact =
        operands.iter().filter_map(Operand::digits).fold(Digits { whole: 38, scale: 0 }, Digits::with);
    watch(
        &exact.with(Digits { whole: 0, scale: 76_u32.saturating_sub(exact.whole) }).data_type(),
        is_float_column,
    )
}

/// The operands of `+`, `-`, `*`, `/` or `%`.
pub(super) fn calculate(operands: &[Operand], op: Operator, context: &Context<'_>) -> Option<Vec<Expr>> {
    let [left, right] = operands else { return None };
    let any = |test: fn(&Operand) -> bool| test(left) || test(right);
    if context.is_wide && op == Operator::Minus && !any(|one| !one.data_type.is_unsigned_integer()) {
        return Some(all_to(operands, &DataType::Int64));
    }
    if op == Operator::Divide && right.is_long_literal() && left.data_type.is_numeric() {
        // The quotient of decimals has only four more places than the dividend.
        return Some(all_to(operands, &DataType::Float64));
    }
    common_digits(operands).filter(|_| !any(|one| !one.data_type.is_numeric()))?;
    if any(Operand::is_float_literal) {
        // Dividing by a fraction, or multiplying an integer with one, is how people ask for a double.
        let has_decimal = any(|one| one.data_type.is_decimal());
        if op == Operator::Divide || op == Operator::Multiply && !has_decimal {
            return None;
        }
        let is_exact = any(|one| one.is_long() && one.is_constant())
            || if has_decimal { !context.keeps_types } else { context.is_wide && any(Operand::is_long) };
        if is_exact {
            let wide = |one: &Operand| {
                let digits = one.digits()?;
                Some(cast(
                    one.as_decimal()?,
                    DataType::Decimal256(digits.precision().min(76) as u8, digits.scale as i8),
                ))
            };
            let is_small = context.is_logged || left.digits()?.precision() + right.digits()?.precision() < 38;
            return operands.iter().map(|one| if is_small { one.as_decimal() } else { wide(one) }).collect();
        }
        let watch = |one: &Operand| {
            if one.is_long() { one.watched(&DataType::Float64, context) } else { one.expr.clone() }
        };
        return any(Operand::is_long).then(|| operands.iter().map(watch).collect());
    }
    let has_no_common_type = binary_numeric_coercion(&left.data_type, &right.data_type).is_none();
    (any(|one| one.data_type.is_decimal()) && (context.is_wide || has_no_common_type))
        .then(|| operands.iter().map(Operand::as_decimal256).collect())
}

/// Gives a product of decimals 76 digits if it has more than 38 after the point. DataFusion would refuse to plan it.
#[derive(Debug)]
pub(super) struct Products;

impl ExprPlanner for Products {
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

/// The argument of `sum` or `avg` in a statement that runs again.
pub(super) fn accumulate(operand: &Operand, function: &str) -> Option<Expr> {
    match (function, &operand.data_type) {
        ("sum", integer) if integer.is_integer() => Some(operand.cast(&DataType::Decimal128(28, 0))),
        (
            "sum" | "avg",
            DataType::Decimal32(..) | DataType::Decimal64(..) | DataType::Decimal128(29.., _),
        ) => Some(operand.as_decimal256()),
        _ => None,
    }
}
