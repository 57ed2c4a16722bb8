//! The units in which times meet. DataFusion picks nanoseconds, which reach only from 1677 to 2262; 9999-12-31 needs microseconds.
//!
//! Each function gives the operands with their casts, or None to leave them to DataFusion.

use datafusion::{
    arrow::datatypes::{DataType, TimeUnit},
    common::{ScalarValue, tree_node::TreeNode as _},
    logical_expr::{Expr, cast},
};

use super::{
    literal,
    operand::{Context, Operand},
    operation::{Kind, Operation},
};

const NANOSECONDS: DataType = DataType::Timestamp(TimeUnit::Nanosecond, None);
const MICROSECONDS: DataType = DataType::Timestamp(TimeUnit::Microsecond, None);

/// Whether it is a time that only microseconds reach.
pub(super) fn is_far(value: &ScalarValue) -> bool {
    let is_time = value.data_type().is_temporal() || value.data_type().is_string();
    is_time && value.cast_to(&NANOSECONDS).is_err() && value.cast_to(&MICROSECONDS).is_ok()
}

/// Whether it is a time that microseconds would round.
pub(super) fn has_nanoseconds(value: &ScalarValue) -> bool {
    (value.data_type().is_temporal() || value.data_type().is_string())
        && matches!(value.cast_to(&NANOSECONDS), Ok(ScalarValue::TimestampNanosecond(Some(ns), _)) if ns % 1000 != 0)
}

impl Operand {
    fn is_in_nanoseconds(&self) -> bool {
        matches!(self.data_type, DataType::Timestamp(TimeUnit::Nanosecond, _))
    }

    fn has_literal(&self, test: fn(&ScalarValue) -> bool) -> bool {
        self.expr.exists(|expr| Ok(expr.as_literal().is_some_and(test))).unwrap_or(false)
    }

    /// Whether microseconds may change it. The clock does not count.
    fn needs_nanoseconds(&self) -> bool {
        if self.is_constant() { self.has_literal(has_nanoseconds) } else { self.is_in_nanoseconds() }
    }

    /// Whether nanoseconds may not reach it.
    fn may_be_far(&self) -> bool {
        match self.is_constant() {
            true => !self.is_in_nanoseconds() && self.has_literal(is_far),
            false => !self.is_in_nanoseconds() && self.data_type.is_temporal(),
        }
    }

    /// Its type with another unit. A text or a date takes the zone of `first`.
    fn type_in(&self, unit: TimeUnit, first: &DataType) -> DataType {
        match (&self.data_type, first) {
            (DataType::Timestamp(_, zone), _) | (_, DataType::Timestamp(_, zone)) => {
                DataType::Timestamp(unit, zone.clone())
            }
            _ => DataType::Timestamp(unit, None),
        }
    }
}

/// The type of the first timestamp, if the operands are times that DataFusion would bring to nanoseconds, and some may be too far for that.
fn first_timestamp(operands: &[Operand]) -> Option<&DataType> {
    let types = || operands.iter().map(|operand| &operand.data_type).filter(|data_type| !data_type.is_null());
    let is_timestamp = |data_type: &&DataType| matches!(data_type, DataType::Timestamp(..));
    let first = types().find(is_timestamp)?;
    let are_times = types().all(|one| {
        is_timestamp(&one) || one.is_string() || matches!(one, DataType::Date32 | DataType::Date64)
    });
    let meet_in_nanoseconds =
        operands.iter().any(Operand::is_in_nanoseconds) || !types().all(|one| is_timestamp(&one));
    (are_times && meet_in_nanoseconds && operands.iter().any(Operand::may_be_far)).then_some(first)
}

fn in_microseconds(operands: &[Operand], first: &DataType) -> Vec<Expr> {
    operands.iter().map(|operand| operand.cast(&operand.type_in(TimeUnit::Microsecond, first))).collect()
}

/// The operands of `=`, `<` or `IN`. The first is compared with each other one.
pub(super) fn compare(operands: &[Operand], context: &Context<'_>) -> Option<Vec<Expr>> {
    let first = first_timestamp(operands)?;
    if !operands.iter().any(Operand::needs_nanoseconds) {
        return Some(in_microseconds(operands, first));
    }
    // A far time is before or after all that nanoseconds reach. Two far ones would seem equal.
    let clamp = |operand: &Operand| match operand.may_be_far() {
        true => {
            let time = operand.cast(&operand.type_in(TimeUnit::Microsecond, first));
            Operation::call(
                Kind::Clamp,
                vec![time],
                &operand.type_in(TimeUnit::Nanosecond, first),
                context.reporter,
            )
        }
        false => operand.expr.clone(),
    };
    (!operands[0].may_be_far() || !operands[1..].iter().any(Operand::may_be_far))
        .then(|| operands.iter().map(clamp).collect())
}

/// The values that come to one column, or the operands of `-`.
pub(super) fn merge(operands: &[Operand], context: &Context<'_>) -> Option<Vec<Expr>> {
    let first = first_timestamp(operands)?;
    let has_far_constant = operands.iter().any(|operand| operand.is_constant() && operand.may_be_far());
    let is_free = !context.keeps_types && !operands.iter().any(Operand::needs_nanoseconds);
    (context.is_wide || has_far_constant || is_free).then(|| in_microseconds(operands, first))
}

/// The cast to a `TIMESTAMP` of what is, or may be, too far for its nanoseconds.
pub(super) fn convert(operand: &Operand, to: &DataType, context: &Context<'_>) -> Option<Expr> {
    let DataType::Timestamp(TimeUnit::Nanosecond, zone) = to else { return None };
    let may_be_far = operand.may_be_far() || operand.data_type.is_string() && !operand.is_constant();
    (literal(&operand.expr).is_some_and(is_far) || context.is_wide && may_be_far)
        .then(|| cast(operand.expr.clone(), DataType::Timestamp(TimeUnit::Microsecond, zone.clone())))
}
