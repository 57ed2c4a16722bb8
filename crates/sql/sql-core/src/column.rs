//! Column builders that append one value at a time. Unlike Arrow's builders they can be truncated, so a partly decoded row can be rolled
//! back.
//!
//! Contract: each value that a column can't store exactly is recorded as a [`ValueFault`].

mod object;
mod scalar;
mod template;

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::{Array as _, ArrayRef, ListArray, StructArray},
        buffer::{NullBuffer, OffsetBuffer},
        datatypes::DataType,
        util::display::array_value_to_string,
    },
    error::Result,
};
use jiter::{Jiter, JiterError, Peek};

pub(crate) use self::object::ObjectBuilder;
use self::scalar::{ScalarBuilder, ValueFit};
use crate::{
    excerpt,
    infer::{Inference, ValueCategory},
};

/// A value that could not be stored exactly: it does not fit its column's type, was rounded, or has no column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValueFault {
    /// The index of the value's row.
    pub row: usize,
    /// The path of the value's column and nested fields, such as `address.zip`.
    pub column: String,
    /// An excerpt from the start of the value's text.
    pub value: String,
    /// The reason why the value was not stored exactly.
    pub kind: ValueFaultKind,
}

/// The reason why a value was not stored exactly in a column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ValueFaultKind {
    /// The value is not valid for this type, so NULL was stored.
    Misfit(DataType),
    /// The value was rounded, because it has more digits than this declared type.
    Rounded(DataType),
    /// The value's field is not among the inferred columns.
    NewField,
}

pub(crate) struct ColumnBuilder {
    data_type: DataType,
    is_valid: Vec<bool>,
    values: Values,
    /// The faults in row order. Their column names are empty until the parent, which knows this column's name, adds it.
    faults: Vec<ValueFault>,
}

enum Values {
    Scalars(ScalarBuilder),
    /// The offsets of the lists (0, then the end of each list), and the column of their items.
    Lists(Vec<i32>, Box<ColumnBuilder>),
    Objects(ObjectBuilder),
}

impl ColumnBuilder {
    /// Creates an empty column. With an inference, it accepts only values that would not change the inferred type. Without one, the type is
    /// declared, and the column accepts any spelling of its values.
    pub(crate) fn new(data_type: &DataType, inference: Option<&Inference>, capacity: usize) -> Self {
        let values = match data_type {
            DataType::List(item) => {
                let unknown = Inference::default();
                let inference = inference.map(|list| list.item().unwrap_or(&unknown));
                Values::Lists(vec![0], Box::new(Self::new(item.data_type(), inference, capacity)))
            }
            DataType::Struct(fields) => {
                Values::Objects(ObjectBuilder::new(fields, fields, inference, capacity))
            }
            _ => Values::Scalars(ScalarBuilder::new(
                data_type,
                inference.map(Inference::class).as_ref(),
                capacity,
            )),
        };
        Self {
            data_type: data_type.clone(),
            is_valid: Vec::with_capacity(capacity),
            values,
            faults: Vec::new(),
        }
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.is_valid.len()
    }

    /// Parses the next JSON value and appends it.
    #[inline]
    fn read(&mut self, json: &mut Jiter<'_>, next: Peek) -> Result<(), JiterError> {
        let (row, start) = (self.len(), json.current_index());
        let fit = match (&mut self.values, next) {
            (_, Peek::Null) => {
                self.resize(row + 1);
                return json.known_null();
            }
            (Values::Scalars(scalars), _) => scalars.read(json, next)?,
            (Values::Lists(offsets, items), Peek::Array) => {
                let mut item = json.known_array()?;
                while let Some(next) = item {
                    items.read(json, next)?;
                    item = json.array_step()?;
                }
                offsets.push(items.len() as i32);
                ValueFit::Exact
            }
            (Values::Objects(object), Peek::Object) => object.read(json, row).map(|()| ValueFit::Exact)?,
            _ => json.known_skip(next).map(|()| ValueFit::Rejected)?,
        };
        self.record_fit(fit, || json.slice_to_current(start));
        Ok(())
    }

    /// Appends a CSV cell. For a list or struct column, the cell is parsed as JSON.
    pub(crate) fn push_cell(&mut self, cell: &str) {
        let row = self.len();
        let fit = match &mut self.values {
            Values::Scalars(scalars) => scalars.push_cell(cell),
            _ => {
                let mut json = crate::json_syntax::parser(cell.as_bytes());
                if json
                    .peek()
                    .and_then(|next| self.read(&mut json, next))
                    .and_then(|()| json.finish())
                    .is_ok()
                {
                    return;
                }
                self.resize(row);
                ValueFit::Rejected
            }
        };
        self.record_fit(fit, || cell.as_bytes());
    }

    #[inline]
    fn record_fit<'a>(&mut self, fit: ValueFit, value: impl FnOnce() -> &'a [u8]) {
        self.is_valid.push(fit != ValueFit::Rejected);
        if fit != ValueFit::Exact {
            self.add_fault(fit, value());
        }
    }

    #[cold]
    fn add_fault(&mut self, fit: ValueFit, value: &[u8]) {
        let kind = if fit == ValueFit::Rejected { ValueFaultKind::Misfit } else { ValueFaultKind::Rounded }(
            self.data_type.clone(),
        );
        self.faults.push(ValueFault {
            row: self.len() - 1,
            column: String::new(),
            value: excerpt(value),
            kind,
        });
        self.resize(self.len());
    }

    /// Sets the number of rows, by truncating the column or by appending NULLs.
    pub(crate) fn resize(&mut self, rows: usize) {
        self.is_valid.resize(rows, false);
        truncate_faults(&mut self.faults, rows);
        match &mut self.values {
            Values::Scalars(scalars) => scalars.resize(rows),
            Values::Lists(offsets, items) => items.resize(resize_offsets(offsets, rows)),
            Values::Objects(object) => object.resize(rows),
        }
    }

    /// Returns the Arrow array and the faults, whose column paths are relative to this column.
    pub(crate) fn finish(self) -> Result<(ArrayRef, Vec<ValueFault>)> {
        let Self { data_type, is_valid, values, mut faults } = self;
        let nulls = is_valid.contains(&false).then(|| NullBuffer::from(&is_valid[..]));
        let array: ArrayRef = match (values, &data_type) {
            (Values::Scalars(scalars), _) => {
                let (uncast, array) = scalars.finish(nulls, &data_type)?;
                if array.null_count() > uncast.null_count() {
                    for row in (0..array.len()).filter(|row| is_valid[*row] && array.is_null(*row)) {
                        let value = array_value_to_string(&uncast, row)?;
                        let kind = ValueFaultKind::Misfit(data_type.clone());
                        faults.push(ValueFault {
                            row,
                            column: String::new(),
                            value: excerpt(value.as_bytes()),
                            kind,
                        });
                    }
                }
                array
            }
            (Values::Lists(offsets, items), DataType::List(item)) => {
                let (items, inner) = items.finish()?;
                let row = |item_index: usize| offsets.partition_point(|end| *end as usize <= item_index) - 1;
                faults.extend(inner.into_iter().map(|fault| ValueFault { row: row(fault.row), ..fault }));
                Arc::new(ListArray::try_new(
                    Arc::clone(item),
                    OffsetBuffer::new(offsets.into()),
                    items,
                    nulls,
                )?)
            }
            (Values::Objects(object), DataType::Struct(fields)) => {
                let (columns, inner) = object.finish(is_valid.len())?;
                faults.extend(inner);
                Arc::new(StructArray::try_new_with_length(fields.clone(), columns, nulls, is_valid.len())?)
            }
            (Values::Lists(..) | Values::Objects(_), _) => unreachable!("the values were chosen by the type"),
        };
        Ok((array, faults))
    }
}

impl ValueFault {
    pub(crate) fn with_parent(self, name: &str) -> Self {
        let column = if self.column.is_empty() { name.to_owned() } else { format!("{name}.{}", self.column) };
        Self { column, ..self }
    }

    /// Returns the description of this fault for the `_decode_error` column.
    pub fn reason(&self) -> String {
        let column = excerpt(self.column.as_bytes());
        match &self.kind {
            ValueFaultKind::Misfit(data_type) => format!("field {column} is not a valid {data_type}"),
            ValueFaultKind::Rounded(data_type) => format!("field {column} was rounded to fit {data_type}"),
            ValueFaultKind::NewField => format!("field {column} is not among the inferred columns"),
        }
    }

    /// Describes how this fault contradicts the inferred columns. `location` identifies the record, such as `orders[0] offset 7`. The
    /// caller appends the remedy.
    pub fn contradiction(&self, location: &str) -> String {
        let (column, value) = (excerpt(self.column.as_bytes()), &self.value);
        match &self.kind {
            ValueFaultKind::Misfit(data_type) | ValueFaultKind::Rounded(data_type) => {
                format!(
                    "the column {column} was inferred as {data_type}, and {location} has the value {value}"
                )
            }
            ValueFaultKind::NewField => format!("{location} has the field {column}, which was not inferred"),
        }
    }
}

fn truncate_faults(faults: &mut Vec<ValueFault>, rows: usize) {
    while faults.pop_if(|fault| fault.row >= rows).is_some() {}
}

/// Resizes the offsets to `rows` rows, and returns the last offset.
fn resize_offsets(offsets: &mut Vec<i32>, rows: usize) -> usize {
    offsets.resize(rows + 1, offsets[offsets.len() - 1]);
    offsets[rows] as usize
}

/// Returns whether a text column of this class stores values other than strings as their JSON text. `None` is a declared column.
fn accepts_any_json(class: Option<&ValueCategory>) -> bool {
    matches!(class, None | Some(ValueCategory::Any | ValueCategory::List | ValueCategory::Object))
}
