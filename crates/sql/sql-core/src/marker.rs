//! A function that returns its argument. It marks an expression for a later rule, or hides it from DataFusion's.

use std::hash::{Hash, Hasher};

use datafusion::{
    arrow::{array::ArrayRef, datatypes::DataType},
    error::Result,
    logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility},
};

/// Creates such a function. Its result counts as nullable, whatever its argument is.
pub(crate) fn marker(name: &'static str) -> ScalarUDF {
    same_type(name, |values| Ok(ArrayRef::clone(values)))
}

/// Creates a function that gives each value in another layout. Functions of one name must have one body.
pub(crate) fn same_type(name: &'static str, body: fn(&ArrayRef) -> Result<ArrayRef>) -> ScalarUDF {
    Marker { name, body: Body(body), signature: Signature::any(1, Volatility::Immutable) }.into()
}

#[derive(Debug)]
struct Body(fn(&ArrayRef) -> Result<ArrayRef>);

impl PartialEq for Body {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Body {}

impl Hash for Body {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Marker {
    name: &'static str,
    body: Body,
    signature: Signature,
}

impl ScalarUDFImpl for Marker {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, given: &[DataType]) -> Result<DataType> {
        Ok(given[0].clone())
    }

    fn invoke_with_args(&self, mut call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        match call.args.swap_remove(0) {
            ColumnarValue::Array(values) => self.body.0(&values).map(ColumnarValue::Array),
            constant => Ok(constant),
        }
    }
}
