//! Columns that grow value by value. Unlike Arrow's builders they can shrink, so half a row can be taken back.
//!
//! Contract: a value that a column does not hold as it is leaves a [`Fault`].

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

pub(crate) use self::object::Object;
use self::scalar::{Fit, Scalars};
use crate::{
    excerpt,
    infer::{Class, Inference},
};

/// A value that a column does not hold as it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// The number of its row.
    pub row: usize,
    /// Its column, and the nested fields in that: `address.zip`.
    pub column: String,
    /// The start of its text.
    pub value: String,
    /// What became of it.
    pub kind: FaultKind,
}

/// What became of a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FaultKind {
    /// It is NULL, since it is no value of this type.
    Misfit(DataType),
    /// It has more digits than this declared type.
    Rounded(DataType),
    /// The inference does not know its field.
    NewField,
}

pub(crate) struct Column {
    data_type: DataType,
    is_valid: Vec<bool>,
    values: Values,
    /// By row. Their columns are named by whoever knows the name.
    faults: Vec<Fault>,
}

enum Values {
    Scalars(Scalars),
    /// The end of each list, after a first 0.
    Lists(Vec<i32>, Box<Column>),
    Objects(Object),
}

impl Column {
    /// With an inference, only the values fit that leave it as it is. Without one, the type is declared, and takes any spelling of its values.
    pub(crate) fn new(data_type: &DataType, inference: Option<&Inference>, capacity: usize) -> Self {
        let values = match data_type {
            DataType::List(item) => {
                let unknown = Inference::default();
                let inference = inference.map(|list| list.item().unwrap_or(&unknown));
                Values::Lists(vec![0], Box::new(Self::new(item.data_type(), inference, capacity)))
            }
            DataType::Struct(fields) => Values::Objects(Object::new(fields, fields, inference, capacity)),
            _ => Values::Scalars(Scalars::new(data_type, inference.map(Inference::class).as_ref(), capacity)),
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

    /// Adds the next value of JSON.
    #[inline]
    fn read(&mut self, json: &mut Jiter<'_>, next: Peek) -> Result<(), JiterError> {
        let (row, begin) = (self.len(), json.current_index());
        let fit = match (&mut self.values, next) {
            (_, Peek::Null) => {
                self.resize(row + 1);
                return json.known_null();
            }
            (Values::Scalars(scalars), _) => scalars.read(json, next)?,
            (Values::Lists(ends, items), Peek::Array) => {
                let mut item = json.known_array()?;
                while let Some(next) = item {
                    items.read(json, next)?;
                    item = json.array_step()?;
                }
                ends.push(items.len() as i32);
                Fit::Exact
            }
            (Values::Objects(object), Peek::Object) => object.read(json, row).map(|()| Fit::Exact)?,
            _ => json.known_skip(next).map(|()| Fit::No)?,
        };
        self.settle(fit, || json.slice_to_current(begin));
        Ok(())
    }

    /// Adds a cell of CSV. A list or an object is JSON there.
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
                Fit::No
            }
        };
        self.settle(fit, || cell.as_bytes());
    }

    #[inline]
    fn settle<'a>(&mut self, fit: Fit, value: impl FnOnce() -> &'a [u8]) {
        self.is_valid.push(fit != Fit::No);
        if fit != Fit::Exact {
            self.add_fault(fit, value());
        }
    }

    #[cold]
    fn add_fault(&mut self, fit: Fit, value: &[u8]) {
        let kind =
            if fit == Fit::No { FaultKind::Misfit } else { FaultKind::Rounded }(self.data_type.clone());
        self.faults.push(Fault { row: self.len() - 1, column: String::new(), value: excerpt(value), kind });
        self.resize(self.len());
    }

    /// Drops rows, or adds NULLs.
    pub(crate) fn resize(&mut self, rows: usize) {
        self.is_valid.resize(rows, false);
        truncate(&mut self.faults, rows);
        match &mut self.values {
            Values::Scalars(scalars) => scalars.resize(rows),
            Values::Lists(ends, items) => items.resize(resize_ends(ends, rows)),
            Values::Objects(object) => object.resize(rows),
        }
    }

    /// The faults' columns are relative to this one.
    pub(crate) fn finish(self) -> Result<(ArrayRef, Vec<Fault>)> {
        let Self { data_type, is_valid, values, mut faults } = self;
        let nulls = is_valid.contains(&false).then(|| NullBuffer::from(&is_valid[..]));
        let array: ArrayRef = match (values, &data_type) {
            (Values::Scalars(scalars), _) => {
                let (plain, array) = scalars.finish(nulls, &data_type)?;
                if array.null_count() > plain.null_count() {
                    for row in (0..array.len()).filter(|row| is_valid[*row] && array.is_null(*row)) {
                        let value = array_value_to_string(&plain, row)?;
                        let kind = FaultKind::Misfit(data_type.clone());
                        faults.push(Fault {
                            row,
                            column: String::new(),
                            value: excerpt(value.as_bytes()),
                            kind,
                        });
                    }
                }
                array
            }
            (Values::Lists(ends, items), DataType::List(item)) => {
                let (items, inner) = items.finish()?;
                let row = |at: usize| ends.partition_point(|end| *end as usize <= at) - 1;
                faults.extend(inner.into_iter().map(|fault| Fault { row: row(fault.row), ..fault }));
                Arc::new(ListArray::try_new(Arc::clone(item), OffsetBuffer::new(ends.into()), items, nulls)?)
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

impl Fault {
    pub(crate) fn within(self, name: &str) -> Self {
        let column = if self.column.is_empty() { name.to_owned() } else { format!("{name}.{}", self.column) };
        Self { column, ..self }
    }

    /// What `_decode_error` says of it.
    pub fn reason(&self) -> String {
        let column = excerpt(self.column.as_bytes());
        match &self.kind {
            FaultKind::Misfit(data_type) => format!("field {column} is not a valid {data_type}"),
            FaultKind::Rounded(data_type) => format!("field {column} was rounded to fit {data_type}"),
            FaultKind::NewField => format!("field {column} is not among the inferred columns"),
        }
    }

    /// How it proves an inference wrong. `place` is such as `orders[0] offset 7`. The remedy is the caller's to add.
    pub fn contradiction(&self, place: &str) -> String {
        let (column, value) = (excerpt(self.column.as_bytes()), &self.value);
        match &self.kind {
            FaultKind::Misfit(data_type) | FaultKind::Rounded(data_type) => {
                format!("the column {column} was inferred as {data_type}, and {place} has the value {value}")
            }
            FaultKind::NewField => format!("{place} has the field {column}, which was not inferred"),
        }
    }
}

fn truncate(faults: &mut Vec<Fault>, rows: usize) {
    while faults.pop_if(|fault| fault.row >= rows).is_some() {}
}

/// Returns the last end.
fn resize_ends(ends: &mut Vec<i32>, rows: usize) -> usize {
    ends.resize(rows + 1, ends[ends.len() - 1]);
    ends[rows] as usize
}

/// Whether the class takes values that are no strings as their JSON text.
fn takes_anything(class: Option<&Class>) -> bool {
    matches!(class, None | Some(Class::Any | Class::List | Class::Object))
}
