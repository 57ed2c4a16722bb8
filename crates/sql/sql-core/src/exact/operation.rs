//! Checked arithmetic and casts, which fail where DataFusion's would wrap or truncate. They are unregistered scalar functions, so only the
//! analyzer rules can create calls to them.

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::{Array as _, ArrayRef, AsArray as _, Datum, ListArray, Scalar},
        buffer::OffsetBuffer,
        compute::{
            self,
            kernels::{cmp::distinct, numeric},
        },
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
    convert::{CastOutput, TieRounding, convert},
    digits::DEFAULT_NUMERIC_DIGITS,
    overflow::{
        PrecisionLossReporter, describe_columns, is_within_precision, overflow, sql_name, wider_type_name,
    },
    quotient::{divide, round_quotients},
};
use crate::excerpt;

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) enum OperationKind {
    /// A chain of operators between the arguments, applied from left to right. Nested calls would take cubic time to plan.
    Arithmetic(Vec<Operator>),
    /// A division of exact numbers, to PostgreSQL's places.
    NumericQuotient,
    /// A division of decimals in a view of an earlier release.
    Quotient,
    /// Rounds a double that derives from a `Quotient` to this many places.
    RoundQuotient(u8),
    /// Stores whole numbers in a floating-point column. It warns of those that change.
    Assign,
    Negate,
    /// A cast. With `is_try`, a value that does not fit becomes NULL instead of an error.
    Cast {
        ties: TieRounding,
        is_try: bool,
    },
    /// An implicit cast, which the statement does not contain. It reports lost digits.
    Coerce,
    /// Converts microsecond timestamps to nanoseconds, and clamps them to the range of that unit.
    ClampToNanoseconds,
    /// Returns microsecond timestamps unchanged, but fails for one outside the range of nanosecond timestamps.
    CheckNanosecondRange,
    /// Returns the counts of a bit shift unchanged, but fails for one that is negative or not less than the bit width of its type.
    CheckShiftCount,
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct CheckedOperation {
    kind: OperationKind,
    to: DataType,
    /// The names of the operands' columns, formatted for error messages and warnings.
    columns: String,
    reporter: PrecisionLossReporter,
    signature: Signature,
}

impl CheckedOperation {
    pub(super) fn call(
        kind: OperationKind,
        args: Vec<Expr>,
        to: &DataType,
        reporter: &PrecisionLossReporter,
    ) -> Expr {
        let signature = Signature::any(args.len(), Volatility::Immutable);
        let operation = Self {
            kind,
            to: to.clone(),
            columns: describe_columns(&args),
            reporter: reporter.clone(),
            signature,
        };
        ScalarUDF::from(operation).call(args)
    }

    /// Builds `left op right`. If `left` is already checked arithmetic, its call is extended instead of nested.
    pub(super) fn chain(
        left: Expr,
        op: Operator,
        right: Expr,
        to: &DataType,
        reporter: &PrecisionLossReporter,
    ) -> Expr {
        let (mut ops, mut args) = match left {
            Expr::ScalarFunction(call) => match call.func.inner().downcast_ref::<Self>() {
                Some(Self { kind: OperationKind::Arithmetic(ops), .. }) => (ops.clone(), call.args),
                _ => (Vec::new(), vec![Expr::ScalarFunction(call)]),
            },
            other => (Vec::new(), vec![other]),
        };
        ops.push(op);
        args.push(right);
        Self::call(OperationKind::Arithmetic(ops), args, to, reporter)
    }

    pub(super) fn is_quotient(expr: &Expr) -> bool {
        let Expr::ScalarFunction(call) = expr else { return false };
        matches!(
            call.func.inner().downcast_ref(),
            Some(Self { kind: OperationKind::Quotient | OperationKind::NumericQuotient, .. })
        )
    }

    fn quotient(&self, dividends: &ArrayRef, divisors: &ArrayRef) -> Result<ArrayRef> {
        let is_numeric = self.kind == OperationKind::NumericQuotient;
        let divide = if is_numeric { super::numeric::divide } else { divide };
        let (values, has_lost_digits) = match divide(dividends, divisors, &self.to) {
            Ok((values, has_lost_digits)) if is_within_precision(&values) => (values, has_lost_digits),
            Ok(_) | Err(ArrowError::ArithmeticOverflow(_)) => return Err(self.out_of_range("a quotient", "")),
            Err(other) => return Err(other.into()),
        };
        if has_lost_digits {
            let remedy = if self.to.is_decimal() { "DOUBLE" } else { "a DECIMAL of more than 38 digits" };
            let (columns, to) = (&self.columns, sql_name(&self.to));
            let message = format!("quotients{columns} lose digits as {to}; CAST an operand to {remedy}");
            match is_numeric {
                true => self.reporter.report_lost_digits(message)?,
                // A retry with wider types would fail a prepared statement, because a double would become a decimal.
                false => self.reporter.warnings.note(&message),
            }
        }
        Ok(values)
    }

    fn assign(&self, numbers: &ArrayRef) -> Result<ArrayRef> {
        let values = self.cast(numbers, &self.to, TieRounding::ToEven, false)?;
        let changed = distinct(numbers, &compute::cast(&values, numbers.data_type())?)?;
        if let Some(row) = changed.values().set_indices().next() {
            let message =
                format!("whole numbers{} that were rounded to fit {}", self.columns, sql_name(&self.to));
            let example = array_value_to_string(numbers, row)?;
            self.reporter.warnings.count(&message, changed.true_count(), || example);
        }
        Ok(values)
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

    /// Creates the error for an overflow. `cause` is Arrow's message, which ends with the operands. They are quoted only for integers,
    /// since Arrow prints decimals without their point.
    fn out_of_range(&self, result: &str, cause: &str) -> DataFusionError {
        let operands = cause.split_once(": ").filter(|_| self.to.is_integer());
        let message = format!(
            "{result}{}{} is out of range for {}; CAST an operand to {}",
            self.columns,
            operands.map_or(String::new(), |(_, operands)| format!(" ({operands})")),
            sql_name(&self.to),
            wider_type_name(&self.to)
        );
        // An overflow of a signed integer is not retried with a wider type, which matches PostgreSQL.
        if self.to.is_signed_integer() { DataFusionError::Execution(message) } else { overflow(message) }
    }

    fn check_shift_counts(&self, counts: ArrayRef) -> Result<ArrayRef> {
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

    fn cast(&self, input: &ArrayRef, target: &DataType, ties: TieRounding, is_try: bool) -> Result<ArrayRef> {
        if let (Some(lists), DataType::List(item)) = (input.as_list_opt::<i32>(), target) {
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
        let CastOutput { values, is_rounded } = convert(input, target, ties)?;
        let (columns, to) = (&self.columns, || sql_name(target));
        if !is_try && values.null_count() > input.null_count() {
            let row = (0..input.len()).find(|row| values.is_null(*row) && input.is_valid(*row)).unwrap_or(0);
            let value = excerpt(array_value_to_string(input, row)?.as_bytes());
            let message = format!(
                "the value {value}{columns} does not fit {}; use a wider type, or TRY_CAST for NULL",
                to()
            );
            // Wider types can help only with a coercion or a cast between decimals, whose target type DataFusion may have chosen too
            // narrow.
            let may_widen = self.to.is_decimal()
                && (self.kind == OperationKind::Coerce || input.data_type().is_decimal());
            return Err(if may_widen { overflow(message) } else { DataFusionError::Execution(message) });
        }
        if is_rounded && self.kind == OperationKind::Coerce {
            self.reporter.report_lost_digits(format!(
                "values{columns} lose digits as {}, in which decimals and floating-point numbers meet; CAST all to one type",
                to()
            ))?;
        } else if is_rounded && *target == DEFAULT_NUMERIC_DIGITS.data_type() {
            self.reporter.warnings.note(&format!(
                "values{columns} are rounded to the {} decimals of NUMERIC; NUMERIC(precision, scale) keeps more",
                DEFAULT_NUMERIC_DIGITS.scale
            ));
        }
        Ok(values)
    }
}

impl ScalarUDFImpl for CheckedOperation {
    fn name(&self) -> &str {
        match self.kind {
            OperationKind::Arithmetic(_) => "checked_arithmetic",
            OperationKind::NumericQuotient => "numeric_quotient",
            OperationKind::Quotient => "checked_quotient",
            OperationKind::RoundQuotient(_) => "round",
            OperationKind::Negate => "checked_negation",
            OperationKind::Cast { .. } | OperationKind::Coerce | OperationKind::Assign => "checked_cast",
            OperationKind::ClampToNanoseconds => "clamped_nanoseconds",
            OperationKind::CheckNanosecondRange => "checked_time",
            OperationKind::CheckShiftCount => "checked_shift",
        }
    }

    /// Includes the arguments in the name. The optimizer turns calls into columns, so different calls need different names.
    fn schema_name(&self, args: &[Expr]) -> Result<String> {
        let mut names = args.iter().map(Expr::schema_name);
        let first = names.next().map(|name| name.to_string()).unwrap_or_default();
        Ok(match &self.kind {
            OperationKind::Arithmetic(ops) => {
                ops.iter().zip(names).fold(first, |all, (op, name)| all + &format!(" {op} {name}"))
            }
            OperationKind::Quotient | OperationKind::NumericQuotient => {
                names.fold(first, |all, name| format!("({all}) / ({name})"))
            }
            OperationKind::RoundQuotient(places) => format!("round({first}, {places})"),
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
        let is_nullable = matches!(self.kind, OperationKind::Cast { is_try: true, .. })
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
        let array = |index: usize| match &call.args[index] {
            ColumnarValue::Array(values) => Ok(Arc::clone(values)),
            ColumnarValue::Scalar(value) => value.to_array(),
        };
        let datum = |values: ArrayRef, is_scalar| -> Box<dyn Datum> {
            if is_scalar { Box::new(Scalar::new(values)) } else { Box::new(values) }
        };
        let values = match self.kind {
            OperationKind::Arithmetic(ref ops) => {
                let (mut left, mut are_scalars) = (array(0)?, is_scalar(&call.args[0]));
                for (index, op) in (1..).zip(ops) {
                    let is_scalar = is_scalar(&call.args[index]);
                    left =
                        self.calculate(*op, &*datum(left, are_scalars), &*datum(array(index)?, is_scalar))?;
                    are_scalars &= is_scalar;
                }
                left
            }
            OperationKind::Quotient | OperationKind::NumericQuotient => {
                let rows = if call.args.iter().all(is_scalar) { 1 } else { call.number_rows };
                self.quotient(&call.args[0].to_array(rows)?, &call.args[1].to_array(rows)?)?
            }
            OperationKind::RoundQuotient(places) => round_quotients(&array(0)?, places),
            OperationKind::Assign => self.assign(&array(0)?)?,
            OperationKind::CheckNanosecondRange => {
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
            OperationKind::CheckShiftCount => self.check_shift_counts(array(0)?)?,
            OperationKind::Negate => {
                numeric::neg(&array(0)?).map_err(|_| self.out_of_range("the negative", ""))?
            }
            OperationKind::Cast { ties, is_try } => self.cast(&array(0)?, &self.to, ties, is_try)?,
            OperationKind::Coerce => self.cast(&array(0)?, &self.to, TieRounding::ToEven, false)?,
            OperationKind::ClampToNanoseconds => {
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
