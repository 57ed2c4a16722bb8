//! `avg`, `sum`, `min` and `max` of intervals.

use std::{
    collections::VecDeque,
    sync::{Arc, LazyLock},
};

use datafusion::{
    arrow::{
        array::{ArrayRef, AsArray as _},
        datatypes::{DataType, Field, FieldRef, Int64Type, IntervalMonthDayNanoType},
    },
    common::{DFSchema, ScalarValue, exec_datafusion_err, tree_node::Transformed},
    error::Result,
    functions_aggregate::average::avg_udaf,
    logical_expr::{
        Accumulator, AggregateUDF, AggregateUDFImpl, Expr, ExprSchemable as _, LogicalPlan, Signature,
        Volatility, WindowFunctionDefinition,
        function::{AccumulatorArgs, StateFieldsArgs},
        utils::{AggregateOrderSensitivity, format_state_name},
    },
    prelude::SessionContext,
};

use super::{
    functions::Kind,
    interval::{self, Interval},
};
use crate::{exact::planned, rewrite::rewrite_node};

/// DataFusion would refuse to plan the average of intervals. So all averages are planned as this one, until [`choose_averages`].
pub(super) fn register(context: &SessionContext) {
    context.register_udaf(OfIntervals::new("avg").into());
}

/// Takes out the averages of other values.
pub(super) fn choose_averages(plan: LogicalPlan) -> Result<LogicalPlan> {
    let choose = |mut expr: Expr, schema: &DFSchema| {
        let (function, arguments) = match &mut expr {
            Expr::AggregateFunction(call) => (&mut call.func, &call.params.args),
            Expr::WindowFunction(call) => match &mut call.fun {
                WindowFunctionDefinition::AggregateUDF(function) => (function, &call.params.args),
                WindowFunctionDefinition::WindowUDF(_) => return Ok(Transformed::no(expr)),
            },
            _ => return Ok(Transformed::no(expr)),
        };
        let is_other = function.inner().is::<OfIntervals>() && !are_intervals(arguments, schema);
        if is_other {
            *function = planned::average();
        }
        Ok(Transformed::new_transformed(expr, is_other))
    };
    Ok(plan.transform_up_with_subqueries(|node| rewrite_node(node, choose))?.data)
}

fn are_intervals(arguments: &[Expr], schema: &DFSchema) -> bool {
    matches!(arguments, [value] if value.get_type(schema).is_ok_and(|found| found == Kind::Interval.data_type()))
}

/// Replaces DataFusion's function if the call is one of these, and returns whether it is.
pub(super) fn replace(function: &mut Arc<AggregateUDF>, arguments: &[Expr], schema: &DFSchema) -> bool {
    let name = ["sum", "min", "max"]
        .into_iter()
        .find(|name| *name == function.name() && are_intervals(arguments, schema));
    name.map(|name| *function = Arc::new(OfIntervals::new(name).into())).is_some()
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct OfIntervals {
    name: &'static str,
    signature: Signature,
}

impl OfIntervals {
    fn new(name: &'static str) -> Self {
        Self { name, signature: Signature::user_defined(Volatility::Immutable) }
    }

    fn fold(
        &self,
        arguments: &AccumulatorArgs<'_>,
        frame: Option<VecDeque<Interval>>,
    ) -> Result<Box<dyn Accumulator>> {
        if arguments.is_distinct && ["avg", "sum"].contains(&self.name) {
            return Err(exec_datafusion_err!("{}(DISTINCT …) takes no intervals", self.name));
        }
        Ok(Box::new(Fold { name: self.name, count: 0, value: None, frame }))
    }
}

impl AggregateUDFImpl for OfIntervals {
    fn name(&self) -> &str {
        self.name
    }

    /// A session that is rebuilt would bring back the function that still has this alias.
    fn aliases(&self) -> &[String] {
        static OF_AVERAGE: LazyLock<Vec<String>> = LazyLock::new(|| avg_udaf().aliases().to_vec());
        if self.name == "avg" { &OF_AVERAGE } else { &[] }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, given: &[DataType]) -> Result<Vec<DataType>> {
        if given == [Kind::Interval.data_type()] {
            return Ok(given.to_vec());
        }
        planned::average().coerce_types(given)
    }

    fn return_type(&self, given: &[DataType]) -> Result<DataType> {
        if given == [Kind::Interval.data_type()] {
            Ok(given[0].clone())
        } else {
            planned::average().return_type(given)
        }
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        let field = |part, kind: Kind| {
            Arc::new(Field::new(format_state_name(args.name, part), kind.data_type(), true))
        };
        Ok(vec![field("value", Kind::Interval), field("count", Kind::Integer)])
    }

    fn accumulator(&self, arguments: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        self.fold(&arguments, None)
    }

    fn create_sliding_accumulator(&self, arguments: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        self.fold(&arguments, Some(VecDeque::new()))
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }
}

#[derive(Debug)]
struct Fold {
    name: &'static str,
    count: i64,
    /// The sum or the extreme so far.
    value: Option<Interval>,
    /// The values of a window frame whose start moves.
    frame: Option<VecDeque<Interval>>,
}

fn intervals(column: &ArrayRef) -> impl Iterator<Item = Interval> {
    column.as_primitive::<IntervalMonthDayNanoType>().iter().flatten()
}

impl Fold {
    fn add(&mut self, next: Interval) -> Result<()> {
        self.value = Some(match (self.name, self.value) {
            (_, None) => next,
            ("min", Some(value)) => std::cmp::min_by_key(next, value, |each| interval::length_nanos(*each)),
            ("max", Some(value)) => std::cmp::max_by_key(value, next, |each| interval::length_nanos(*each)),
            // The time of an interval ends at 292 years, so a larger one is carried into the days.
            (_, Some(sum)) => sum
                .checked_add(next)
                .or_else(|| interval::justify_hours(sum)?.checked_add(next))
                .ok_or_else(|| exec_datafusion_err!("a sum of intervals is out of range"))?,
        });
        Ok(())
    }
}

impl Accumulator for Fold {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.frame.iter_mut().for_each(|frame| frame.extend(intervals(&values[0])));
        self.count += intervals(&values[0]).count() as i64;
        intervals(&values[0]).try_for_each(|value| self.add(value))
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let mut frame = self.frame.take().unwrap_or_default();
        frame.drain(..intervals(&values[0]).count());
        (self.count, self.value) = (frame.len() as i64, None);
        frame.iter().try_for_each(|value| self.add(*value))?;
        self.frame = Some(frame);
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        self.frame.is_some()
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.count += states[1].as_primitive::<Int64Type>().iter().flatten().sum::<i64>();
        intervals(&states[0]).try_for_each(|value| self.add(value))
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![ScalarValue::IntervalMonthDayNano(self.value), self.count.into()])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let mean = |sum| interval::scale(sum, |part| part / self.count as f64);
        Ok(ScalarValue::IntervalMonthDayNano(if self.name == "avg" {
            self.value.and_then(mean)
        } else {
            self.value
        }))
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.frame.as_ref().map_or(0, |frame| frame.capacity() * size_of::<Interval>())
    }
}
