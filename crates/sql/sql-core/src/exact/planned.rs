//! The forms in which quotients and averages of exact numbers are planned. They only have the right types, and `division` replaces them
//! once the types of their operands are final.

use std::sync::Arc;

use datafusion::{
    arrow::datatypes::{DataType, Field},
    common::{ScalarValue, internal_err, plan_err},
    error::Result,
    functions_aggregate::average::avg_udaf,
    logical_expr::{
        Accumulator, AggregateUDF, AggregateUDFImpl, ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF,
        ScalarUDFImpl, Signature, Volatility, function::AccumulatorArgs,
        type_coercion::functions::fields_with_udf,
    },
};

use super::numeric::{divide, quotient_type};

/// Builds a quotient that has a fraction even if both operands are integers.
pub(crate) fn quotient(dividend: Expr, divisor: Expr) -> Expr {
    ScalarUDF::from(Quotient(Signature::any(2, Volatility::Immutable))).call(vec![dividend, divisor])
}

/// Returns the operands of a [`quotient`].
pub(crate) fn quotient_operands(expr: &Expr) -> Option<&[Expr]> {
    let Expr::ScalarFunction(call) = expr else { return None };
    call.func.inner().is::<Quotient>().then_some(&call.args)
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Quotient(Signature);

impl ScalarUDFImpl for Quotient {
    fn name(&self) -> &str {
        "numeric_quotient"
    }

    fn schema_name(&self, args: &[Expr]) -> Result<String> {
        Ok((args[0].clone() / args[1].clone()).schema_name().to_string())
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, given: &[DataType]) -> Result<DataType> {
        Ok(quotient_type(&given[0], &given[1], false).unwrap_or(DataType::Float64))
    }

    /// The constant arguments of a table function are evaluated while it is planned.
    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let ([ColumnarValue::Scalar(dividend), ColumnarValue::Scalar(divisor)], true) =
            (&call.args[..], call.return_type().is_decimal())
        else {
            return plan_err!("expected a constant here");
        };
        let (values, _) = divide(&dividend.to_array()?, &divisor.to_array()?, call.return_type())?;
        Ok(ScalarValue::try_from_array(&values, 0)?.into())
    }
}

/// Returns an `avg` that is a decimal for integers and decimals.
pub(crate) fn average() -> Arc<AggregateUDF> {
    Arc::new(Average(Signature::user_defined(Volatility::Immutable)).into())
}

pub(super) fn is_average(function: &AggregateUDF) -> bool {
    function.inner().is::<Average>()
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Average(Signature);

fn average_type(given: &[DataType]) -> Option<DataType> {
    let [argument] = given else { return None };
    quotient_type(argument, &DataType::Int64, false)
}

impl AggregateUDFImpl for Average {
    fn name(&self) -> &str {
        "avg"
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn coerce_types(&self, given: &[DataType]) -> Result<Vec<DataType>> {
        if average_type(given).is_some() {
            return Ok(given.to_vec());
        }
        let fields: Vec<_> =
            given.iter().map(|given| Arc::new(Field::new("", given.clone(), true))).collect();
        Ok(fields_with_udf(&fields, &*avg_udaf())?.iter().map(|field| field.data_type().clone()).collect())
    }

    fn return_type(&self, given: &[DataType]) -> Result<DataType> {
        average_type(given).map_or_else(|| avg_udaf().return_type(given), Ok)
    }

    fn accumulator(&self, _: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        internal_err!("the analyzer has not replaced an average")
    }
}
