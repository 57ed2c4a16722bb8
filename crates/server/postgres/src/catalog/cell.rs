//! One value of a system table or of a catalog function, and its conversion from and to Arrow.

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::{ArrayRef, AsArray as _, BooleanArray, Int64Array, ListArray, StringArray},
        buffer::OffsetBuffer,
        datatypes::{DataType, Int64Type},
    },
    common::exec_err,
    error::Result,
};

use crate::encode::strict_cast;

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) enum Cell {
    #[default]
    Null,
    Bool(bool),
    Int(i64),
    Text(String),
    List(Vec<Cell>),
}

impl Cell {
    /// Returns an integer. A text of digits counts as one, because clients write OIDs as quoted literals.
    pub(super) fn int(&self) -> Option<i64> {
        match self {
            Self::Int(number) => Some(*number),
            Self::Text(text) => text.parse().ok(),
            _ => None,
        }
    }

    /// Like [`Self::int`], for an argument that must be an integer.
    pub(super) fn require_int(&self) -> Result<i64> {
        self.int().map_or_else(|| exec_err!("expected an OID or another integer, and got {self:?}"), Ok)
    }

    /// Returns the text, which is empty for a value of another type.
    pub(super) fn text(&self) -> &str {
        if let Self::Text(text) = self { text } else { "" }
    }

    pub(super) fn list(items: impl IntoIterator<Item = impl Into<Self>>) -> Self {
        Self::List(items.into_iter().map(Into::into).collect())
    }

    /// Reads a column. Values that are neither booleans, integers nor lists become their text.
    pub(super) fn from_array(array: &ArrayRef) -> Result<Vec<Self>> {
        Ok(match array.data_type() {
            DataType::Boolean => array.as_boolean().iter().map(Self::from).collect(),
            DataType::List(_) => {
                let list = |items: Option<ArrayRef>| {
                    items.map_or(Ok(Self::Null), |items| Self::from_array(&items).map(Self::List))
                };
                array.as_list::<i32>().iter().map(list).collect::<Result<_>>()?
            }
            integer if integer.is_integer() => strict_cast(array, &DataType::Int64)?
                .as_primitive::<Int64Type>()
                .iter()
                .map(Self::from)
                .collect(),
            _ => strict_cast(array, &DataType::Utf8)?.as_string::<i32>().iter().map(Self::from).collect(),
        })
    }

    pub(super) fn to_array(cells: &[&Self], data_type: &DataType) -> Result<ArrayRef> {
        let array: ArrayRef = match data_type {
            DataType::Boolean => {
                let boolean = |cell: &&Self| if let Self::Bool(value) = cell { Some(*value) } else { None };
                Arc::new(cells.iter().map(boolean).collect::<BooleanArray>())
            }
            DataType::List(field) => {
                let lists =
                    || cells.iter().map(|cell| if let Self::List(items) = cell { Some(items) } else { None });
                let offsets = OffsetBuffer::from_lengths(lists().map(|items| items.map_or(0, Vec::len)));
                let items =
                    Self::to_array(&lists().flatten().flatten().collect::<Vec<_>>(), field.data_type())?;
                let nulls = lists().map(|items| items.is_some()).collect();
                Arc::new(ListArray::try_new(Arc::clone(field), offsets, items, Some(nulls))?)
            }
            number if number.is_numeric() => {
                Arc::new(cells.iter().map(|cell| cell.int()).collect::<Int64Array>())
            }
            _ => Arc::new(
                cells.iter().map(|cell| (**cell != Self::Null).then(|| cell.text())).collect::<StringArray>(),
            ),
        };
        Ok(strict_cast(&array, data_type)?)
    }
}

impl From<bool> for Cell {
    fn from(value: bool) -> Self {
        Self::Bool(value)
    }
}

impl From<i64> for Cell {
    fn from(value: i64) -> Self {
        Self::Int(value)
    }
}

impl From<String> for Cell {
    fn from(value: String) -> Self {
        Self::Text(value)
    }
}

impl From<&str> for Cell {
    fn from(value: &str) -> Self {
        Self::Text(value.to_owned())
    }
}

impl From<&String> for Cell {
    fn from(value: &String) -> Self {
        Self::Text(value.clone())
    }
}

impl<T: Into<Self>> From<Option<T>> for Cell {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}
