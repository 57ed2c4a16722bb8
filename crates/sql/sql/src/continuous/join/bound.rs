//! Extracts the equality keys and the time bound from the condition of a join. No I/O.
//!
//! Contract: every pair of rows that satisfies the condition has equal keys, and times within the bound. The converse need not hold.

use datafusion::{
    arrow::datatypes::DataType,
    common::{DFSchema, ScalarValue},
    logical_expr::{BinaryExpr, ExprSchemable as _, Join, Operator, utils::split_conjunction},
    prelude::Expr,
};

use crate::continuous::event_time::strip_time_casts;

const DAY_MS: i64 = 86_400_000;

/// The time bound of an interval join. Each array has the left side first.
pub(super) struct TimeBound {
    pub(super) times: [Expr; 2],
    /// For each side, the maximum time by which a matching row of the other side may be later. It may be negative.
    pub(super) match_delay_ms_max: [i64; 2],
}

/// Returns the equality keys of the condition, as pairs of a left and a right expression.
pub(super) fn equality_keys(join: &Join, condition: &Expr) -> Vec<[Expr; 2]> {
    let key = |expr: &Expr| {
        let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = expr else { return None };
        let is_same_type = left.get_type(&join.schema).ok()? == right.get_type(&join.schema).ok()?;
        Some(order_by_side(join, left, right).filter(|_| is_same_type)?.1)
    };
    split_conjunction(condition).into_iter().filter_map(key).collect()
}

/// Returns the bound for the first pair of times that the condition limits in both directions.
pub(super) fn time_bound(join: &Join, condition: &Expr) -> Option<TimeBound> {
    let mut limits = Vec::new();
    for (less, more) in split_conjunction(condition).into_iter().flat_map(inequalities) {
        // less + a <= more + b, so `less` is at most b - a later than `more`.
        if let (Some((less, a)), Some((more, b))) =
            (split_time_offset(less, &join.schema), split_time_offset(more, &join.schema))
            && let Some((side, times)) = order_by_side(join, more, less)
        {
            limits.push((times, side, b - a));
        }
    }
    limits.iter().find_map(|(times, ..)| {
        let tightest = |side| {
            limits.iter().filter(|limit| limit.0 == *times && limit.1 == side).map(|limit| limit.2).min()
        };
        Some(TimeBound { times: times.clone(), match_delay_ms_max: [tightest(0)?, tightest(1)?] })
    })
}

/// Returns the inequalities that a comparison implies, as `(lower, upper)` pairs.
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

/// Splits an expression into a timestamp and the constant number of milliseconds that is added to it.
fn split_time_offset<'a>(expr: &'a Expr, schema: &DFSchema) -> Option<(&'a Expr, i64)> {
    let expr = strip_time_casts(expr, schema);
    let (time, interval, sign) = match expr {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Plus, right })
            if interval_millis(left).is_some() =>
        {
            (right, left, 1)
        }
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Plus, right }) => (left, right, 1),
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Minus, right }) => (left, right, -1),
        _ => return matches!(expr.get_type(schema), Ok(DataType::Timestamp(..))).then_some((expr, 0)),
    };
    let (time, ms) = split_time_offset(time, schema)?;
    Some((time, ms + sign * interval_millis(interval)?))
}

/// Returns the length of an interval literal, if it has no months and is a whole number of milliseconds.
fn interval_millis(interval: &Expr) -> Option<i64> {
    let Expr::Literal(ScalarValue::IntervalMonthDayNano(Some(interval)), _) = interval else { return None };
    (interval.months == 0 && interval.nanoseconds % 1_000_000 == 0)
        .then(|| i64::from(interval.days) * DAY_MS + interval.nanoseconds / 1_000_000)
}

/// Returns the join side of `first`, and both expressions with the left side's first. Returns `None` unless they come from different sides.
fn order_by_side(join: &Join, first: &Expr, second: &Expr) -> Option<(usize, [Expr; 2])> {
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
