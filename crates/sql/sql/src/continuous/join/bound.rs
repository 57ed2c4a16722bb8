//! Finds the keys and the time bound in the condition of a join. Pure.
//!
//! Contract: each pair of rows that the condition holds for has equal keys and times within the bound. The reverse need not hold.

use datafusion::{
    arrow::datatypes::DataType,
    common::{DFSchema, ScalarValue},
    logical_expr::{BinaryExpr, ExprSchemable as _, Join, Operator, utils::split_conjunction},
    prelude::Expr,
};

use crate::continuous::event_time::uncast;

const DAY_MS: i64 = 86_400_000;

/// All pairs are of the left and the right side.
pub(super) struct Bound {
    pub(super) times: [Expr; 2],
    /// How much later than a row of this side its partners may be. It may be negative.
    pub(super) reach_ms: [i64; 2],
}

/// The pairs of expressions that must be equal.
pub(super) fn keys(join: &Join, condition: &Expr) -> Vec<[Expr; 2]> {
    let key = |expr: &Expr| {
        let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = expr else { return None };
        let is_same_type = left.get_type(&join.schema).ok()? == right.get_type(&join.schema).ok()?;
        Some(in_order(join, left, right).filter(|_| is_same_type)?.1)
    };
    split_conjunction(condition).into_iter().filter_map(key).collect()
}

/// The first pair of times that the condition bounds in both directions.
pub(super) fn bound(join: &Join, condition: &Expr) -> Option<Bound> {
    let mut limits = Vec::new();
    for (less, more) in split_conjunction(condition).into_iter().flat_map(inequalities) {
        // less + a <= more + b, so `less` is at most b - a later than `more`.
        if let (Some((less, a)), Some((more, b))) = (shifted(less, &join.schema), shifted(more, &join.schema))
            && let Some((side, times)) = in_order(join, more, less)
        {
            limits.push((times, side, b - a));
        }
    }
    limits.iter().find_map(|(times, ..)| {
        let of_side =
            |side| limits.iter().filter(|one| one.0 == *times && one.1 == side).map(|one| one.2).min();
        Some(Bound { times: times.clone(), reach_ms: [of_side(0)?, of_side(1)?] })
    })
}

/// Pairs of which the first is at most the second.
fn inequalities(condition: &Expr) -> Vec<(&Expr, &Expr)> {
    match condition {
        Expr::Between(between) if !between.negated => {
            vec![(&between.low, &between.expr), (&between.expr, &between.high)]
        }
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op {
            Operator::Lt | Operator::LtEq => vec![(left, right)],
            Operator::Gt | Operator::GtEq => vec![(right, left)],
            Operator::Eq => vec![(left, right), (right, left)],
            _ => Vec::new(),
        },
        _ => Vec::new(),
    }
}

/// A timestamp, and the milliseconds that the expression adds to it.
fn shifted<'a>(expr: &'a Expr, schema: &DFSchema) -> Option<(&'a Expr, i64)> {
    let expr = uncast(expr, schema);
    let (time, interval, sign) = match expr {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Plus, right }) if millis(left).is_some() => {
            (right, left, 1)
        }
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Plus, right }) => (left, right, 1),
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Minus, right }) => (left, right, -1),
        _ => return matches!(expr.get_type(schema), Ok(DataType::Timestamp(..))).then_some((expr, 0)),
    };
    let (time, ms) = shifted(time, schema)?;
    Some((time, ms + sign * millis(interval)?))
}

/// Of an interval with a fixed length in whole milliseconds.
fn millis(interval: &Expr) -> Option<i64> {
    let Expr::Literal(ScalarValue::IntervalMonthDayNano(Some(interval)), _) = interval else { return None };
    (interval.months == 0 && interval.nanoseconds % 1_000_000 == 0)
        .then(|| i64::from(interval.days) * DAY_MS + interval.nanoseconds / 1_000_000)
}

/// The side of `first`, and both with the left one first. None unless they are of different sides.
fn in_order(join: &Join, first: &Expr, second: &Expr) -> Option<(usize, [Expr; 2])> {
    let side = |expr: &Expr| {
        let columns = expr.column_refs();
        let has_all =
            |schema: &DFSchema| !columns.is_empty() && columns.iter().all(|one| schema.has_column(one));
        [&join.left, &join.right].iter().position(|input| has_all(input.schema()))
    };
    match (side(first)?, side(second)?) {
        (0, 1) => Some((0, [first.clone(), second.clone()])),
        (1, 0) => Some((1, [second.clone(), first.clone()])),
        _ => None,
    }
}
