//! Casts to `NUMERIC` without a precision, which keep all digits of a value.
//!
//! DataFusion plans them like casts to `NUMERIC(38, 10)`. So their operands are marked with a function, which the analyzer removes.

use datafusion::{
    arrow::datatypes::{DataType, FieldRef},
    common::DFSchema,
    error::Result,
    logical_expr::{
        ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
        Volatility,
    },
};

use super::{
    digits::{DEFAULT_NUMERIC_DIGITS, Digits},
    operand::{CoercionContext, Operand},
};

/// The name of the function that marks the operand.
pub(crate) const UNCONSTRAINED: &str = "as_numeric";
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
        _ if operand.data_type.is_decimal() || (context.has_quotient)(&operand.expr) => operand.expr,
        Some(digits) => operand.cast(&digits.data_type()),
        None if context.is_wide || !context.keeps_default_types => operand.cast(&WIDE_DIGITS.data_type()),
        None => operand.checked_cast(&DEFAULT_NUMERIC_DIGITS.data_type(), context),
    })
}

pub(crate) fn unconstrained_udf() -> ScalarUDF {
    Marker(Signature::any(1, Volatility::Immutable)).into()
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Marker(Signature);

impl ScalarUDFImpl for Marker {
    fn name(&self) -> &str {
        UNCONSTRAINED
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, given: &[DataType]) -> Result<DataType> {
        Ok(given[0].clone())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        Ok(FieldRef::clone(&args.arg_fields[0]))
    }

    fn invoke_with_args(&self, mut call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        Ok(call.args.swap_remove(0))
    }
}
