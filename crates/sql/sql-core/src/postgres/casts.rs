//! Replaces the casts that Arrow refuses, or does in another way than PostgreSQL: mainly those from text.
//!
//! Invariant: no expression changes its type or its name.

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::{
            Array as _, ArrayRef, AsArray as _, Int64Array, IntervalMonthDayNanoArray, ListArray,
            StringViewArray,
        },
        buffer::OffsetBuffer,
        compute::cast,
        datatypes::{DataType, Field, FieldRef, IntervalMonthDayNanoType, IntervalUnit, TimeUnit},
    },
    common::{
        DFSchema, ScalarValue, exec_err,
        tree_node::{Transformed, TreeNode as _, TreeNodeRecursion},
    },
    error::Result,
    logical_expr::{
        Cast, ColumnarValue, Expr, ExprSchemable as _, LogicalPlan, ReturnFieldArgs, ScalarFunctionArgs,
        ScalarUDF, ScalarUDFImpl, Signature, TryCast, Volatility, lit,
    },
};

use super::{
    functions::{Kind, TEXT},
    interval, text,
};
use crate::{
    excerpt,
    legacy::transform_current,
    rewrite::rewrite_node,
    time::{DAY_NANOS, unit_nanos},
    zones::Zone,
};

pub(super) fn replace(plan: LogicalPlan) -> Result<LogicalPlan> {
    Ok(transform_current(plan, |node| rewrite_node(node, replace_cast))?.data)
}

/// Makes an `INSERT` or an `UPDATE` store PostgreSQL's text for a value that is assigned to a column of texts.
///
/// # Errors
/// If the plan is invalid.
pub fn assign_texts(write: LogicalPlan) -> Result<LogicalPlan> {
    let print = |mut expr: Expr, schema: &DFSchema| match &mut expr {
        Expr::Cast(Cast { expr: value, field })
            if field.data_type().is_string()
                && value
                    .get_type(schema)
                    .is_ok_and(|from| !matches!(Kind::of(&from), Kind::Text | Kind::Any)) =>
        {
            **value = TEXT.call(vec![std::mem::take(value)]);
            Ok(Transformed::yes(expr))
        }
        _ => Ok(Transformed::no(expr)),
    };
    let assigned = write.transform_down(|node| match node {
        LogicalPlan::Dml(_) => Ok(Transformed::no(node)),
        LogicalPlan::Projection(_) | LogicalPlan::Values(_) => {
            Ok(Transformed::yes(rewrite_node(node, print)?.data))
        }
        _ => Ok(Transformed::new(node, false, TreeNodeRecursion::Jump)),
    });
    Ok(assigned?.data)
}

fn replace_cast(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let (Expr::Cast(Cast { expr: value, field }) | Expr::TryCast(TryCast { expr: value, field })) = &expr
    else {
        return Ok(Transformed::no(expr));
    };
    let (to, Ok(from)) = (field.data_type(), value.get_type(schema)) else {
        return Ok(Transformed::no(expr));
    };
    let is_replaced = match (Kind::of(&from), to) {
        (Kind::Text, DataType::Timestamp(..) | DataType::Date32 | DataType::List(_)) => true,
        (Kind::Text | Kind::Time, DataType::Interval(IntervalUnit::MonthDayNano)) => true,
        (Kind::Text | Kind::Interval, DataType::Time64(TimeUnit::Nanosecond)) => true,
        (Kind::Text, integer) => integer.is_integer(),
        _ => false,
    };
    if !is_replaced {
        return Ok(Transformed::no(expr));
    }
    let conversion = Conversion {
        to: to.clone(),
        is_try: matches!(expr, Expr::TryCast(_)),
        signature: Signature::any(1, Volatility::Immutable),
    };
    // A literal that does not convert fails only if it is evaluated.
    if let Some(Ok(constant)) = value.as_literal().map(|literal| conversion.convert(&literal.to_array()?)) {
        return Ok(Transformed::yes(lit(ScalarValue::try_from_array(&constant, 0)?)));
    }
    Ok(Transformed::yes(ScalarUDF::from(conversion).call(vec![Expr::clone(value)])))
}

/// Returns whether a text is the form of a value of this type.
pub(super) fn is_readable_as(text: &str, to: &DataType) -> bool {
    convert(&(Arc::new(StringViewArray::from(vec![text])) as ArrayRef), to)
        .is_ok_and(|value| value.is_valid(0))
}

/// Converts values, and gives NULL for those that have no counterpart.
fn convert(values: &ArrayRef, to: &DataType) -> Result<ArrayRef> {
    match Kind::of(values.data_type()) {
        Kind::Time => {
            let nanos = cast(&cast(values, &Kind::Time.data_type())?, &DataType::Int64)?;
            let intervals = nanos.as_primitive::<datafusion::arrow::datatypes::Int64Type>();
            return Ok(Arc::new(
                intervals.unary::<_, IntervalMonthDayNanoType>(|nanos| interval::Interval::new(0, 0, nanos)),
            ));
        }
        Kind::Interval => {
            let intervals = cast(values, &Kind::Interval.data_type())?;
            let nanos: Int64Array = intervals
                .as_primitive::<IntervalMonthDayNanoType>()
                .unary(|value| value.nanoseconds.rem_euclid(DAY_NANOS as i64));
            return Ok(cast(&nanos, to)?);
        }
        _ => {}
    }
    let texts = cast(values, &DataType::Utf8View)?;
    let texts = texts.as_string_view();
    let counts = |read: &dyn Fn(&str) -> Option<i128>| {
        texts.iter().map(|text| read(text?.trim())?.try_into().ok()).collect::<Int64Array>()
    };
    Ok(match to {
        DataType::Timestamp(unit, zone) => {
            let unit = unit_nanos(*unit);
            cast(
                &counts(&|text| Some((read_timestamp(text, zone.is_some())? + unit / 2).div_euclid(unit))),
                to,
            )?
        }
        DataType::Date32 => cast(
            &cast(
                &counts(&|text| Some(read_timestamp(text, false)?.div_euclid(DAY_NANOS))),
                &DataType::Int32,
            )?,
            to,
        )?,
        DataType::Time64(_) => cast(&counts(&read_time), to)?,
        DataType::Interval(_) => Arc::new(
            texts.iter().map(|text| interval::parse(text?, "second")).collect::<IntervalMonthDayNanoArray>(),
        ),
        DataType::List(item) => {
            let lists: Vec<_> = texts.iter().map(|text| text::parse_list(text?)).collect();
            let given: ArrayRef =
                Arc::new(lists.iter().flatten().flatten().map(Option::as_deref).collect::<StringViewArray>());
            let items = convert(&given, item.data_type())?;
            let offsets =
                OffsetBuffer::<i32>::from_lengths(lists.iter().map(|list| list.as_ref().map_or(0, Vec::len)));
            let is_whole = |row: usize| {
                (offsets[row]..offsets[row + 1])
                    .all(|at| items.is_valid(at as usize) == given.is_valid(at as usize))
            };
            let validity = (0..lists.len()).map(|row| lists[row].is_some() && is_whole(row)).collect();
            Arc::new(ListArray::try_new(Arc::clone(item), offsets, items, Some(validity))?)
        }
        text if text.is_string() => cast(texts, to)?,
        _ => cast(&texts.iter().map(|text| Some(text?.trim())).collect::<StringViewArray>(), to)?,
    })
}

/// Returns the offset of an abbreviation that is also the name of a zone with summer time. PostgreSQL takes it for the abbreviation.
pub(super) fn abbreviated_offset(name: &str) -> Option<&'static str> {
    match &*name.to_ascii_uppercase() {
        "WET" => Some("+00:00"),
        "CET" | "MET" => Some("+01:00"),
        "EET" => Some("+02:00"),
        _ => None,
    }
}

/// Reads a timestamp. A type without a zone ignores the zone in the text.
fn read_timestamp(text: &str, has_zone: bool) -> Option<i128> {
    let reading = text::parse_timestamp(text)?;
    let offset_s = match reading.zone {
        "" | "Z" | "z" => 0,
        zone => {
            let zone = abbreviated_offset(zone).unwrap_or(zone);
            // An offset may have an hour of one digit.
            let zone = if zone.starts_with(['+', '-']) && zone.split(':').next()?.len() == 2 {
                format!("{}0{}", &zone[..1], &zone[1..])
            } else {
                zone.to_owned()
            };
            Zone::parse(&zone)
                .ok()?
                .offset_of_local_s(reading.local_nanos.div_euclid(interval::SECOND_NANOS) as i64)
        }
    };
    Some(reading.local_nanos - if has_zone { i128::from(offset_s) * interval::SECOND_NANOS } else { 0 })
}

fn read_time(text: &str) -> Option<i128> {
    match text::parse_clock(text) {
        Some((nanos, zone)) if zone.is_empty() || Zone::parse(zone).is_ok() => Some(nanos),
        _ => Some(read_timestamp(text, false).filter(|_| text.contains(':'))?.rem_euclid(DAY_NANOS)),
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Conversion {
    to: DataType,
    is_try: bool,
    signature: Signature,
}

impl Conversion {
    fn convert(&self, given: &ArrayRef) -> Result<ArrayRef> {
        let values = convert(given, &self.to)?;
        if self.is_try || values.null_count() == given.logical_null_count() {
            return Ok(values);
        }
        let row = (0..given.len()).find(|row| values.is_null(*row) && given.is_valid(*row)).unwrap_or(0);
        let given = text::format(given, row)?;
        if matches!(self.to, DataType::Timestamp(..)) && read_timestamp(&given, true).is_some() {
            return Err(crate::exact::overflow(format!(
                "the time '{}' is out of range; cast it to TIMESTAMP(6)",
                excerpt(given.as_bytes())
            )));
        }
        exec_err!("can't cast the text '{given:.100}' to {}; TRY_CAST gives NULL for such values", self.to)
    }
}

impl ScalarUDFImpl for Conversion {
    fn name(&self) -> &str {
        if self.is_try { "try_parse" } else { "parse" }
    }

    fn schema_name(&self, args: &[Expr]) -> Result<String> {
        Ok(format!("{}({} AS {})", self.name(), args[0].schema_name(), self.to))
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.to.clone())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        Ok(Arc::new(Field::new(
            self.name(),
            self.to.clone(),
            self.is_try || args.arg_fields[0].is_nullable(),
        )))
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        Ok(match &call.args[0] {
            ColumnarValue::Array(values) => self.convert(values)?.into(),
            ColumnarValue::Scalar(value) => {
                ScalarValue::try_from_array(&self.convert(&value.to_array()?)?, 0)?.into()
            }
        })
    }
}
