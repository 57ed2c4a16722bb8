//! Casts to `NUMERIC` without a precision, which keep all digits of a value.
//!
//! DataFusion plans them like casts to `NUMERIC(38, 10)`. So their operands are marked with a function, which the analyzer removes.

use datafusion::{common::DFSchema, logical_expr::Expr};

use super::{
    digits::{DEFAULT_NUMERIC_DIGITS, Digits},
    operand::{CoercionContext, Operand},
};

/// The name of the function that marks the operand.
pub const UNCONSTRAINED: &str = "as_numeric";
/// The digits of a float or a text that does not fit the default ones.
const WIDE_DIGITS: Digits = Digits { whole: 40, scale: 36 };

/// Returns the operand of such a cast.
pub(crate) fn unconstrained_operand(expr: &Expr) -> Option<&Expr> {
    let Expr::Cast(cast) = expr else { return None };
    let Expr::ScalarFunction(marker) = &*cast.expr else { return None };
    marker.args.first().filter(|_| marker.name() == UNCONSTRAINED)
}

/// Returns the expression that replaces such a cast.
pub(super) fn replace(expr: &Expr, schema: &DFSchema, context: &CoercionContext<'_>) -> Option<Expr> {
    let operand = Operand::new(unconstrained_operand(expr)?, schema)?;
    Some(match operand.digits() {
        _ if operand.data_type.is_decimal() => operand.expr,
        Some(digits) => operand.cast(&digits.data_type()),
        None if context.is_wide || !context.keeps_default_types => operand.cast(&WIDE_DIGITS.data_type()),
        None => operand.checked_cast(&DEFAULT_NUMERIC_DIGITS.data_type(), context),
    })
}
