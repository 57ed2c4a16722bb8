//! Arithmetic and casts that fail where DataFusion's would wrap or cut off. They are functions that only the rules can call.

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::{Array as _, ArrayRef, AsArray as _, Datum, ListArray, Scalar},
        buffer::OffsetBuffer,
        compute::{self, kernels::numeric},
        datatypes::{
            DataType, Decimal128Type, Field, FieldRef, TimestampMicrosecondType, TimestampNanosecondType,
        },
        error::ArrowError,
        util::display::array_value_to_string,
    },
    common::{ScalarValue, exec_err},
    error::{DataFusionError, Result},
    logical_expr::{
        ColumnarValue, Expr, Operator, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl,
        Signature, Volatility,
    },
};

use super::{
    convert::{Converted, Ties, convert},
    digits::NUMERIC,
    overflow::{Reporter, is_within_precision, of_columns, overflow, sql_name, wider_name},
};
use crate::excerpt;

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) enum Kind {
    /// The operators between the arguments, from left to right. Nested calls would take cubic time to plan.
    Arithmetic(Vec<Operator>),
    Negate,
    /// With `is_try`, a value that does not fit becomes NULL.
    Cast {
        ties: Ties,
        is_try: bool,
    },
    /// A cast that the statement does not have, and which reports lost digits.
    Coerce,
    /// From microseconds to nanoseconds. Times beyond those become the first or the last one.
    Clamp,
    /// The same times in microseconds. It fails for one that nanoseconds don't reach.
    Near,
    /// The same counts of a shift. It fails for one that is negative, or not less than the bits of its type.
    Shift,
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Operation {
    kind: Kind,
    to: DataType,
    /// For messages.
    columns: String,
    reporter: Reporter,
    signature: Signature,
}

impl Operation {
    pub(super) fn call(kind: Kind, args: Vec<Expr>, to: &DataType, reporter: &Reporter) -> Expr {
        let signature = Signature::any(args.len(), Volatility::Immutable);
        let operation =
            Self { kind, to: to.clone(), columns: of_columns(&args), reporter: reporter.clone(), signature };
        ScalarUDF::from(operation).call(args)
    }

    /// `left op right`, in one call with the arithmetic of `left`.
    pub(super) fn chain(left: Expr, op: Operator, right: Expr, to: &DataType, reporter: &Reporter) -> Expr {
        let (mut ops, mut args) = match left {
            Expr::ScalarFunction(call) => match call.func.inner().downcast_ref::<Self>() {
                Some(Self { kind: Kind::Arithmetic(ops), .. }) => (ops.clone(), call.args),
                _ => (Vec::new(), vec![Expr::ScalarFunction(call)]),
            },
            other => (Vec::new(), vec![other]),
        };
        ops.push(op);
        args.push(right);
        Self::call(Kind::Arithmetic(ops), args, to, reporter)
    }

    fn calculate(&self, op: Operator, left: &dyn Datum, right: &dyn Datum) -> Result<ArrayRef> {
        let (kernel, result): (fn(&dyn Datum, &dyn Datum) -> _, _) = match op {
            Operator::Plus => (numeric::add, "a sum"),
            Operator::Minus => (numeric::sub, "a difference"),
            Operator::Multiply => (numeric::mul, "a product"),
            Operator::Divide => (numeric::div, "a quotient"),
            _ => (numeric::rem, "a remainder"),
        };
        match kernel(left, right) {
            Ok(values) if is_within_precision(&values) => Ok(values),
            Ok(_) => Err(self.out_of_range(result, "")),
            Err(ArrowError::ArithmeticOverflow(text)) => Err(self.out_of_range(result, &text)),
            Err(other) => Err(other.into()),
        }
    }

    /// `cause` is Arrow's message, which ends with the operands. It has decimals without their point.
    fn out_of_range(&self, result: &str, cause: &str) -> DataFusionError {
        let operands = cause.split_once(": ").filter(|_| self.to.is_integer());
        let message = format!(
            "{result}{}{} is out of range for {}; CAST an operand to {}",
            self.columns,
            operands.map_or(String::new(), |(_, operands)| format!(" ({operands})")),
            sql_name(&self.to),
            wider_name(&self.to)
        );
        // Signed integers keep their types, as in PostgreSQL.
        if self.to.is_signed_integer() { DataFusionError::Execution(message) } else { overflow(message) }
    }

    fn shift_counts(&self, counts: ArrayRef) -> Result<ArrayRef> {
        let bits = self.to.primitive_width().map_or(0, |bytes| bytes as i128 * 8);
        let wide = compute::cast(&counts, &DataType::Decimal128(38, 0))?;
        match wide.as_primitive::<Decimal128Type>().iter().flatten().find(|count| !(0..bits).contains(count))
        {
            Some(count) => exec_err!(
                "a shift by {count}{} is out of range for {}; it takes 0 to {}",
                self.columns,
                sql_name(&self.to),
                bits - 1
            ),
            None => Ok(counts),
        }
    }

    fn cast(&self, given: &ArrayRef, target: &DataType, ties: Ties, is_try: bool) -> Result<ArrayRef> {
        if let (Some(lists), DataType::List(item)) = (given.as_list_opt::<i32>(), target) {
            let (first, last) = (lists.offsets()[0] as usize, lists.offsets()[lists.len()] as usize);
            let items =
                self.cast(&lists.values().slice(first, last - first), item.data_type(), ties, is_try)?;
            let offsets = OffsetBuffer::from_lengths(lists.offsets().lengths());
            return Ok(Arc::new(ListArray::try_new(
                Arc::clone(item),
                offsets,
                items,
                lists.nulls().cloned(),
            )?));
        }
        let Converted { values, is_rounded } = convert(given, target, ties)?;
        let (columns, to) = (&self.columns, || sql_name(target));
        if !is_try && values.null_count() > given.null_count() {
            let row = (0..given.len()).find(|row| values.is_null(*row) && given.is_valid(*row)).unwrap_or(0);
            let value = excerpt(array_value_to_string(given, row)?.as_bytes());
            let message = format!(
                "the value {value}{columns} does not fit {}; use a wider type, or TRY_CAST for NULL",
                to()
            );
            // Only a cast between decimals may be one that DataFusion has chosen too narrow.
            let may_widen =
                self.to.is_decimal() && (self.kind == Kind::Coerce || given.data_type().is_decimal());
            return Err(if may_widen { overflow(message) } else { DataFusionError::Execution(message) });
        }
        if is_rounded && self.kind == Kind::Coerce {
            self.reporter.lost_digits(format!(
                "values{columns} lose digits as {}, in which decimals and floating-point numbers meet; CAST all to one type",
                to()
            ))?;
        } else if is_rounded && *target == NUMERIC.data_type() {
            self.reporter.warnings.note(&format!(
                "values{columns} are rounded to the {} decimals of NUMERIC; NUMERIC(precision, scale) keeps more",
                NUMERIC.scale
            ));
        }
        Ok(values)
    }
}

impl ScalarUDFImpl for Operation {
    fn name(&self) -> &str {
        match self.kind {
            Kind::Arithmetic(_) => "checked_arithmetic",
            Kind::Negate => "checked_negation",
            Kind::Cast { .. } | Kind::Coerce => "checked_cast",
            Kind::Clamp => "clamped_nanoseconds",
            Kind::Near => "checked_time",
            Kind::Shift => "checked_shift",
        }
    }

    /// Different calls have different names, since the optimizer makes columns of them.
    fn schema_name(&self, args: &[Expr]) -> Result<String> {
        let mut names = args.iter().map(Expr::schema_name);
        let first = names.next().map(|name| name.to_string()).unwrap_or_default();
        Ok(match &self.kind {
            Kind::Arithmetic(ops) => {
                ops.iter().zip(names).fold(first, |all, (op, name)| all + &format!(" {op} {name}"))
            }
            _ => format!("{}({first} AS {})", self.name(), self.to),
        })
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.to.clone())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let is_nullable = matches!(self.kind, Kind::Cast { is_try: true, .. })
            || args.arg_fields.iter().any(|field| field.is_nullable());
        let field = Field::new(self.name(), self.to.clone(), is_nullable);
        Ok(Arc::new(match args.arg_fields {
            [only] => field.with_metadata(only.metadata().clone()),
            _ => field,
        }))
    }

    fn is_strict(&self) -> bool {
        true
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let is_scalar = |arg: &ColumnarValue| matches!(arg, ColumnarValue::Scalar(_));
        let array = |at: usize| match &call.args[at] {
            ColumnarValue::Array(values) => Ok(Arc::clone(values)),
            ColumnarValue::Scalar(value) => value.to_array(),
        };
        let datum = |values: ArrayRef, is_scalar| -> Box<dyn Datum> {
            if is_scalar { Box::new(Scalar::new(values)) } else { Box::new(values) }
        };
        let values = match self.kind {
            Kind::Arithmetic(ref ops) => {
                let (mut left, mut are_scalars) = (array(0)?, is_scalar(&call.args[0]));
                for (at, op) in (1..).zip(ops) {
                    let is_scalar = is_scalar(&call.args[at]);
                    left = self.calculate(*op, &*datum(left, are_scalars), &*datum(array(at)?, is_scalar))?;
                    are_scalars &= is_scalar;
                }
                left
            }
            Kind::Near => {
                let times = array(0)?;
                let is_far = |time: Option<i64>| time.is_some_and(|time| time.checked_mul(1000).is_none());
                if let Some(row) = times.as_primitive::<TimestampMicrosecondType>().iter().position(is_far) {
                    let (time, columns) = (array_value_to_string(&times, row)?, &self.columns);
                    return exec_err!(
                        "date_bin takes times from 1677 to 2262, and not {time}{columns}; leave it out with WHERE, or use date_trunc"
                    );
                }
                times
            }
            Kind::Shift => self.shift_counts(array(0)?)?,
            Kind::Negate => numeric::neg(&array(0)?).map_err(|_| self.out_of_range("the negative", ""))?,
            Kind::Cast { ties, is_try } => self.cast(&array(0)?, &self.to, ties, is_try)?,
            Kind::Coerce => self.cast(&array(0)?, &self.to, Ties::ToEven, false)?,
            Kind::Clamp => {
                let times = array(0)?;
                let times = times.as_primitive::<TimestampMicrosecondType>();
                Arc::new(
                    times
                        .unary::<_, TimestampNanosecondType>(|time| time.saturating_mul(1000))
                        .with_data_type(self.to.clone()),
                )
            }
        };
        Ok(match call.args.iter().all(is_scalar) {
            true => ColumnarValue::Scalar(ScalarValue::try_from_array(&values, 0)?),
            false => ColumnarValue::Array(values),
        })
    }
}
