//! Prepares `RANGE` frames for DataFusion, which computes a frame's bounds in the type of its key.

use datafusion::{
    arrow::datatypes::{DataType, TimeUnit},
    common::{DFSchema, ScalarValue, config::ConfigOptions, plan_err, tree_node::Transformed},
    error::Result,
    logical_expr::{
        Expr, ExprSchemable as _, LogicalPlan, WindowFrame, WindowFrameBound, WindowFrameUnits, cast,
    },
    optimizer::AnalyzerRule,
};

use super::{functions::Kind, interval};
use crate::{
    legacy::{Rules, transform_current},
    number::{Number, decimal_type},
    rewrite::rewrite_node,
    time::DAY_NANOS,
};

/// Runs after the rules of `exact`, because they change the places of decimals.
#[derive(Debug)]
pub(super) struct RangeFrames;

impl AnalyzerRule for RangeFrames {
    fn name(&self) -> &str {
        "range_frames"
    }

    fn analyze(&self, plan: LogicalPlan, options: &ConfigOptions) -> Result<LogicalPlan> {
        if Rules::of(options) != Rules::Postgres {
            return Ok(plan);
        }
        let rewritten = transform_current(plan, |node| match node {
            LogicalPlan::Window(_) => rewrite_node(node, |mut expr, schema| {
                let has_changed = rewrite(&mut expr, schema)?;
                Ok(Transformed::new_transformed(expr, has_changed))
            }),
            node => Ok(Transformed::no(node)),
        });
        Ok(rewritten?.data)
    }
}

fn rewrite(expr: &mut Expr, schema: &DFSchema) -> Result<bool> {
    let Expr::WindowFunction(call) = expr else { return Ok(false) };
    let (frame, keys) = (&mut call.params.window_frame, &mut call.params.order_by);
    if frame.units != WindowFrameUnits::Range {
        return Ok(false);
    }
    // DataFusion's `RANGE` refuses some types. Without offsets, it is the same as `GROUPS`.
    if has_no_offsets(frame) {
        let mut types = keys.iter().filter_map(|key| key.expr.get_type(schema).ok());
        let is_refused = types.any(|key| matches!(Kind::of(&key), Kind::Time | Kind::Interval));
        if is_refused {
            frame.units = WindowFrameUnits::Groups;
        }
        return Ok(is_refused);
    }
    let [key] = &mut keys[..] else { return Ok(false) };
    let from = key.expr.get_type(schema)?;
    if from.is_temporal() && may_end_before_start(frame) {
        return plan_err!("the frame {frame} may end before it starts");
    }
    let Some(to) = wider_type(&from, frame) else { return Ok(false) };
    key.expr = cast(std::mem::take(&mut key.expr), to);
    Ok(true)
}

/// DataFusion can't evaluate such a frame. Its own check compares intervals field by field, so that a day is longer than 49 hours.
fn may_end_before_start(frame: &WindowFrame) -> bool {
    use WindowFrameBound::{Following, Preceding};
    let ((Preceding(far), Preceding(near)) | (Following(near), Following(far))) =
        (&frame.start_bound, &frame.end_bound)
    else {
        return false;
    };
    let parse = |offset: &ScalarValue| interval::parse(offset.try_as_str()??, "second");
    let Some((near, far)) = parse(near).zip(parse(far)) else { return false };
    let months = i128::from(far.months) - i128::from(near.months);
    let days_min = months * if months > 0 { 28 } else { 31 } + i128::from(far.days) - i128::from(near.days);
    days_min * DAY_NANOS + i128::from(far.nanoseconds) < i128::from(near.nanoseconds)
}

fn has_no_offsets(frame: &WindowFrame) -> bool {
    [&frame.start_bound, &frame.end_bound]
        .iter()
        .all(|bound| bound.is_unbounded() || **bound == WindowFrameBound::CurrentRow)
}

/// Returns a type for a key whose own type would round the frame's bounds, or can't hold them.
fn wider_type(key: &DataType, frame: &WindowFrame) -> Option<DataType> {
    match key {
        DataType::Date32 | DataType::Date64 => Some(DataType::Timestamp(TimeUnit::Microsecond, None)),
        DataType::Timestamp(TimeUnit::Second | TimeUnit::Millisecond, zone) => {
            Some(DataType::Timestamp(TimeUnit::Microsecond, zone.clone()))
        }
        DataType::Float32 => Some(DataType::Float64),
        DataType::Decimal128(precision, scale) | DataType::Decimal256(precision, scale) => {
            let own =
                (u32::from(*precision).saturating_add_signed(-i32::from(*scale)), (*scale).max(0) as u32);
            let needed = offsets(frame).fold(own, |(whole, places), offset| {
                (whole.max(offset.whole_digits()), places.max(offset.scale()))
            });
            decimal_type(needed.0, needed.1).filter(|_| needed != own)
        }
        // DataFusion extends a frame over the NULLs if one of its bounds overflows.
        key if key.is_integer() => decimal_type(u64::MAX.ilog10() + 1, 0),
        _ => None,
    }
}

fn offsets(frame: &WindowFrame) -> impl Iterator<Item = Number<'_>> {
    [&frame.start_bound, &frame.end_bound].into_iter().filter_map(|bound| match bound {
        WindowFrameBound::Preceding(offset) | WindowFrameBound::Following(offset) => {
            Number::parse(offset.try_as_str()??)
        }
        WindowFrameBound::CurrentRow => None,
    })
}
