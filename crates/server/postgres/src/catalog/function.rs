//! The definition of one catalog function, which computes a row at a time.
//!
//! Contract: a function returns NULL if its first argument is NULL.

use std::{
    fmt,
    hash::{Hash, Hasher},
    ops::RangeInclusive,
    sync::Arc,
};

use datafusion::{
    arrow::datatypes::DataType,
    common::plan_err,
    error::Result,
    logical_expr::{
        ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, TypeSignature, Volatility,
    },
};

use super::{cell::Cell, schema::LatestSnapshot, snapshot::Snapshot};

pub(super) struct Function {
    pub(super) name: &'static str,
    /// How many arguments it takes.
    pub(super) arity: RangeInclusive<usize>,
    pub(super) returns: Returns,
    pub(super) body: Body,
}

#[derive(Clone, Copy)]
pub(super) enum Returns {
    Bool,
    Int,
    BigInt,
    Text,
    Texts,
    /// JSON text that is built from the arguments. They must have types that a [`Cell`] keeps apart from text.
    Json,
}

#[derive(Clone, Copy)]
pub(super) enum Body {
    /// Reads at most the snapshot's login.
    Plain(fn(&Snapshot, &[Cell]) -> Result<Cell>),
    /// Reads the snapshot's classes, so its statement has to take a new snapshot.
    Describing(fn(&Snapshot, &[Cell]) -> Result<Cell>),
}

impl Function {
    /// Returns the name under which the session knows the function. Some have an internal one, so that only a translated statement can
    /// call them. In a stored view or default they would read an old snapshot, or keep other interfaces from opening the relation.
    pub(super) fn registered_name(&self) -> String {
        let is_keyword = matches!(self.name, "current_user" | "current_catalog" | "user");
        if is_keyword || matches!(self.body, Body::Describing(_)) {
            format!("__{}", self.name)
        } else {
            self.name.to_owned()
        }
    }

    pub(super) fn bind(&'static self, snapshot: LatestSnapshot) -> ScalarUDF {
        let signature =
            Signature::one_of(vec![TypeSignature::Nullary, TypeSignature::VariadicAny], Volatility::Stable);
        BoundFunction { name: self.registered_name(), function: self, snapshot, signature }.into()
    }
}

struct BoundFunction {
    name: String,
    function: &'static Function,
    snapshot: LatestSnapshot,
    signature: Signature,
}

impl ScalarUDFImpl for BoundFunction {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, given: &[DataType]) -> Result<DataType> {
        if !self.function.arity.contains(&given.len()) {
            return plan_err!("{} does not take {} arguments", self.function.name, given.len());
        }
        let is_exact = |given: &DataType| {
            given.is_string() || given.is_integer() || matches!(given, DataType::Boolean | DataType::Null)
        };
        Ok(match self.function.returns {
            Returns::Bool => DataType::Boolean,
            Returns::Int => DataType::Int32,
            Returns::BigInt => DataType::Int64,
            Returns::Json if let Some(other) = given.iter().find(|given| !is_exact(given)) => {
                return plan_err!("{} takes texts, integers and booleans, and not {other}", self.name());
            }
            Returns::Text | Returns::Json => DataType::Utf8,
            Returns::Texts => DataType::new_list(DataType::Utf8, true),
        })
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let (Body::Plain(body) | Body::Describing(body)) = self.function.body;
        let snapshot = Arc::clone(&self.snapshot.lock());
        let mut rows = vec![Vec::new(); call.number_rows];
        for argument in &call.args {
            let cells = Cell::from_array(&argument.to_array(call.number_rows)?)?;
            rows.iter_mut().zip(cells).for_each(|(row, cell)| row.push(cell));
        }
        let results = rows
            .iter()
            .map(|row| if row.first() == Some(&Cell::Null) { Ok(Cell::Null) } else { body(&snapshot, row) });
        let results = results.collect::<Result<Vec<_>>>()?;
        Cell::to_array(&results.iter().collect::<Vec<_>>(), call.return_type()).map(ColumnarValue::Array)
    }
}

impl fmt::Debug for BoundFunction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl PartialEq for BoundFunction {
    fn eq(&self, other: &Self) -> bool {
        self.name() == other.name()
    }
}

impl Eq for BoundFunction {}

impl Hash for BoundFunction {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name().hash(state);
    }
}
