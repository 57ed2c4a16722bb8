//! The functions behind `percentile_cont`, `percentile_disc` and `mode`. Each takes the list of a group's values, which has no NULLs, and
//! whether their order is descending.

use datafusion::{
    arrow::{
        array::{ArrayRef, AsArray as _, UInt32Array},
        compute::{SortOptions, cast, partition, sort_to_indices, take},
        datatypes::{DataType, Float64Type, IntervalMonthDayNanoType},
    },
    common::exec_err,
    error::Result,
};

use super::overload::{
    Function,
    Kind::{Any, Boolean, Integer, Interval, Intervals, Number},
    Overload, Row, Value,
};
use crate::postgres::interval;

pub(super) const FUNCTIONS: &[&Function] = &[
    &Function {
        name: "__percentile_cont",
        overloads: &[
            Overload(&[Intervals, Boolean, Number], Interval, interpolate),
            Overload(&[Any, Boolean, Number], Number, interpolate),
        ],
    },
    &Function {
        name: "__position_of_percentile",
        overloads: &[Overload(&[Any, Boolean, Number], Integer, position_of_percentile)],
    },
    &Function {
        name: "__position_of_mode",
        overloads: &[Overload(&[Any, Boolean], Integer, position_of_mode)],
    },
];

/// Returns the values, and their positions in sorted order. Returns `None` if there are none.
fn sorted(row: &Row<'_>) -> Result<Option<(ArrayRef, Vec<u32>)>> {
    let Some((Some(lists), at)) = row.any(0).map(|(lists, at)| (lists.as_list_opt::<i32>(), at)) else {
        return Ok(None);
    };
    let (values, descending) = (lists.value(at), row.boolean(1));
    let mut order = sort_to_indices(&values, Some(SortOptions { descending, nulls_first: false }), None)?
        .values()
        .to_vec();
    if let Some(intervals) = values.as_primitive_opt::<IntervalMonthDayNanoType>() {
        order.sort_by_key(|at| {
            interval::length_nanos(intervals.value(*at as usize)) * if descending { -1 } else { 1 }
        });
    }
    Ok((!order.is_empty()).then_some((values, order)))
}

fn fraction(row: &Row<'_>) -> Result<f64> {
    match row.number(2) {
        fraction @ 0.0..=1.0 => Ok(fraction),
        other => exec_err!("the percentile {other} is not between 0 and 1"),
    }
}

fn interpolate(row: &Row<'_>) -> Result<Value> {
    let Some((values, order)) = sorted(row)? else { return Ok(Value::Null) };
    let position = fraction(row)? * (order.len() - 1) as f64;
    let ends = [position.floor(), position.ceil()].map(|at| order[at as usize] as usize);
    if let Some(intervals) = values.as_primitive_opt::<IntervalMonthDayNanoType>() {
        let [low, high] = ends.map(|at| intervals.value(at));
        let step =
            high.checked_sub(low).and_then(|span| interval::scale(span, |part| part * position.fract()));
        return Ok(Value::interval(step.and_then(|step| step.checked_add(low))));
    }
    if !values.data_type().is_numeric() {
        return exec_err!("percentile_cont takes numbers or intervals; percentile_disc takes any values");
    }
    let number = |at| {
        cast(&values.slice(at, 1), &DataType::Float64).map(|one| one.as_primitive::<Float64Type>().value(0))
    };
    let (low, high) = (number(ends[0])?, number(ends[1])?);
    Ok(Value::Number(if low == high { low } else { low + position.fract() * (high - low) }))
}

fn position_of_percentile(row: &Row<'_>) -> Result<Value> {
    let Some((_, order)) = sorted(row)? else { return Ok(Value::Null) };
    let count = (fraction(row)? * order.len() as f64).ceil() as usize;
    Ok(Value::Integer(i64::from(order[count.saturating_sub(1)]) + 1))
}

/// Of the values that are most frequent, the first in the order counts.
fn position_of_mode(row: &Row<'_>) -> Result<Value> {
    let Some((values, order)) = sorted(row)? else { return Ok(Value::Null) };
    let runs = partition(&[take(&values, &UInt32Array::from(order.clone()), None)?])?.ranges();
    Ok(runs
        .into_iter()
        .rev()
        .max_by_key(ExactSizeIterator::len)
        .map_or(Value::Null, |run| Value::Integer(i64::from(order[run.start]) + 1)))
}
