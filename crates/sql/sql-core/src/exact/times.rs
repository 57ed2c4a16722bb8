//! Chooses the common unit of timestamp operands. DataFusion chooses nanoseconds, which cover only 1677 to 2262, while 9999-12-31 needs
//! microseconds. A timestamp outside the range of nanoseconds is called far.
//!
//! Each rule returns the operands with their casts, or `None` to leave the coercion to DataFusion.

use datafusion::{
    arrow::datatypes::{DataType, TimeUnit},
    common::{ScalarValue, tree_node::TreeNode as _},
    logical_expr::{Expr, cast},
};

use super::{
    literal_value,
    operand::{CoercionContext, Operand},
    operation::{CheckedOperation, OperationKind},
};

const NANOSECOND_TIMESTAMP: DataType = DataType::Timestamp(TimeUnit::Nanosecond, None);
const MICROSECOND_TIMESTAMP: DataType = DataType::Timestamp(TimeUnit::Microsecond, None);

/// Returns whether the value is a timestamp that is outside the range of nanoseconds, but within that of microseconds.
pub(super) fn exceeds_nanosecond_range(value: &ScalarValue) -> bool {
    let is_time = value.data_type().is_temporal() || value.data_type().is_string();
    is_time && value.cast_to(&NANOSECOND_TIMESTAMP).is_err() && value.cast_to(&MICROSECOND_TIMESTAMP).is_ok()
}

/// Returns whether the value is a timestamp that a cast to microseconds would round.
pub(super) fn has_nanoseconds(value: &ScalarValue) -> bool {
    (value.data_type().is_temporal() || value.data_type().is_string())
        && matches!(value.cast_to(&NANOSECOND_TIMESTAMP), Ok(ScalarValue::TimestampNanosecond(Some(ns), _)) if ns % 1000 != 0)
}

impl Operand {
    fn is_in_nanoseconds(&self) -> bool {
        matches!(self.data_type, DataType::Timestamp(TimeUnit::Nanosecond, _))
    }

    fn has_literal(&self, test: fn(&ScalarValue) -> bool) -> bool {
        self.expr.exists(|expr| Ok(expr.as_literal().is_some_and(test))).unwrap_or(false)
    }

    /// Returns whether a cast to microseconds may change the operand. For a constant only its literals count, so `now()` is ignored.
    fn needs_nanoseconds(&self) -> bool {
        if self.is_constant() { self.has_literal(has_nanoseconds) } else { self.is_in_nanoseconds() }
    }

    /// Returns whether the operand may be outside the range of nanosecond timestamps.
    fn may_exceed_nanosecond_range(&self) -> bool {
        match self.is_constant() {
            true => !self.is_in_nanoseconds() && self.has_literal(exceeds_nanosecond_range),
            false => !self.is_in_nanoseconds() && self.data_type.is_temporal(),
        }
    }

    /// Returns the operand's timestamp type with the given unit. A string or a date gets the time zone of `first`.
    fn timestamp_type_in(&self, unit: TimeUnit, first: &DataType) -> DataType {
        match (&self.data_type, first) {
            (DataType::Timestamp(_, zone), _) | (_, DataType::Timestamp(_, zone)) => {
                DataType::Timestamp(unit, zone.clone())
            }
            _ => DataType::Timestamp(unit, None),
        }
    }
}

/// Returns the type of the first timestamp operand, if DataFusion would coerce the operands to nanoseconds and some may be outside that
/// range.
fn timestamp_type_if_overflow_possible(operands: &[Operand]) -> Option<&DataType> {
    let types = || operands.iter().map(|operand| &operand.data_type).filter(|data_type| !data_type.is_null());
    let is_timestamp = |data_type: &&DataType| matches!(data_type, DataType::Timestamp(..));
    let first = types().find(is_timestamp)?;
    let are_times = types().all(|operand_type| {
        is_timestamp(&operand_type)
            || operand_type.is_string()
            || matches!(operand_type, DataType::Date32 | DataType::Date64)
    });
    let would_use_nanoseconds = operands.iter().any(Operand::is_in_nanoseconds)
        || !types().all(|operand_type| is_timestamp(&operand_type));
    (are_times && would_use_nanoseconds && operands.iter().any(Operand::may_exceed_nanosecond_range))
        .then_some(first)
}

fn cast_to_microseconds(operands: &[Operand], first: &DataType) -> Vec<Expr> {
    operands
        .iter()
        .map(|operand| operand.cast(&operand.timestamp_type_in(TimeUnit::Microsecond, first)))
        .collect()
}

/// Coerces the operands of a comparison such as `=`, `<` or `IN`. The first operand is compared with each of the others.
pub(super) fn coerce_for_comparison(
    operands: &[Operand],
    context: &CoercionContext<'_>,
) -> Option<Vec<Expr>> {
    let first = timestamp_type_if_overflow_possible(operands)?;
    if !operands.iter().any(Operand::needs_nanoseconds) {
        return Some(cast_to_microseconds(operands, first));
    }
    // Clamping keeps a far timestamp before or after all nanosecond timestamps. Two clamped ones could compare equal, so only one side may
    // be far.
    let clamp = |operand: &Operand| match operand.may_exceed_nanosecond_range() {
        true => {
            let time = operand.cast(&operand.timestamp_type_in(TimeUnit::Microsecond, first));
            CheckedOperation::call(
                OperationKind::ClampToNanoseconds,
                vec![time],
                &operand.timestamp_type_in(TimeUnit::Nanosecond, first),
                context.reporter,
            )
        }
        false => operand.expr.clone(),
    };
    (!operands[0].may_exceed_nanosecond_range()
        || !operands[1..].iter().any(Operand::may_exceed_nanosecond_range))
    .then(|| operands.iter().map(clamp).collect())
}

/// Coerces values that end up in one column, or the operands of `-`.
pub(super) fn coerce_to_common_type(
    operands: &[Operand],
    context: &CoercionContext<'_>,
) -> Option<Vec<Expr>> {
    let first = timestamp_type_if_overflow_possible(operands)?;
    let has_far_constant =
        operands.iter().any(|operand| operand.is_constant() && operand.may_exceed_nanosecond_range());
    let may_change_unit = !context.keeps_default_types && !operands.iter().any(Operand::needs_nanoseconds);
    (context.is_wide || has_far_constant || may_change_unit).then(|| cast_to_microseconds(operands, first))
}

/// Replaces a cast to nanosecond `TIMESTAMP` with one to microseconds, if the operand is or may be outside the range of nanoseconds.
pub(super) fn cast_within_timestamp_range(
    operand: &Operand,
    to: &DataType,
    context: &CoercionContext<'_>,
) -> Option<Expr> {
    let DataType::Timestamp(TimeUnit::Nanosecond, zone) = to else { return None };
    let may_be_far =
        operand.may_exceed_nanosecond_range() || operand.data_type.is_string() && !operand.is_constant();
    (literal_value(&operand.expr).is_some_and(exceeds_nanosecond_range) || context.is_wide && may_be_far)
        .then(|| cast(operand.expr.clone(), DataType::Timestamp(TimeUnit::Microsecond, zone.clone())))
}
