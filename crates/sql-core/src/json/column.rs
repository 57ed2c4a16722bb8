//! Columns that grow value by value. Unlike Arrow's builders they can shrink, so half a row can be taken back.

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::{
            Array as _, ArrayRef, BooleanArray, Float64Array, Int64Array, ListArray, StringArray,
            StructArray, TimestampNanosecondArray,
        },
        buffer::{NullBuffer, OffsetBuffer},
        compute::{cast, kernels::cast_utils::string_to_timestamp_nanos},
        datatypes::{DataType, Fields},
    },
    error::Result,
};
use jiter::{Jiter, JiterError, Peek};

/// The columns of an object's fields.
pub(super) struct Object {
    names: Vec<String>,
    columns: Vec<Column>,
}

struct Column {
    data_type: DataType,
    cells: Vec<Cell>,
    values: Values,
}

#[derive(Clone, Copy, PartialEq)]
enum Cell {
    Null,
    Valid,
    /// The value has another type than the column.
    Misfit,
}

/// Other types are cast from these. Texts and lists have their ends, after a first 0.
enum Values {
    Whole(Vec<i64>),
    Float(Vec<f64>),
    Bool(Vec<bool>),
    Nanos(Vec<i64>),
    Text(Vec<i32>, Vec<u8>),
    List(Vec<i32>, Box<Column>),
    Object(Object),
}

impl Object {
    pub(super) fn new(fields: &Fields, capacity: usize) -> Self {
        let columns = fields.iter().map(|field| Column::new(field.data_type(), capacity)).collect();
        Self { names: fields.iter().map(|field| field.name().clone()).collect(), columns }
    }

    /// Reads the object that comes next. Of a name that it has twice, the last value counts.
    pub(super) fn read(&mut self, json: &mut Jiter<'_>, row: usize) -> Result<(), JiterError> {
        let mut key = json.known_object()?;
        while let Some(name) = key {
            match self.names.iter().position(|known| known == name) {
                Some(index) => {
                    let column = &mut self.columns[index];
                    if column.cells.len() != row {
                        column.resize(row);
                    }
                    let next = json.peek()?;
                    column.read(json, next)?;
                }
                None => json.next_skip()?,
            }
            key = json.next_key()?;
        }
        Ok(())
    }

    /// Drops rows, or adds NULLs.
    pub(super) fn resize(&mut self, rows: usize) {
        self.columns.iter_mut().for_each(|column| column.resize(rows));
    }

    /// `misfit` is told the row and the field of each value that was lost.
    pub(super) fn finish(
        mut self,
        rows: usize,
        misfit: &mut dyn FnMut(usize, usize),
    ) -> Result<Vec<ArrayRef>> {
        self.resize(rows);
        self.columns
            .into_iter()
            .enumerate()
            .map(|(field, column)| column.finish(&mut |row| misfit(row, field)))
            .collect()
    }
}

impl Column {
    fn new(data_type: &DataType, capacity: usize) -> Self {
        let values = match data_type {
            whole if whole.is_integer() => Values::Whole(Vec::with_capacity(capacity)),
            float if float.is_floating() => Values::Float(Vec::with_capacity(capacity)),
            DataType::Boolean => Values::Bool(Vec::with_capacity(capacity)),
            DataType::Timestamp(..) => Values::Nanos(Vec::with_capacity(capacity)),
            DataType::List(item) => Values::List(vec![0], Box::new(Self::new(item.data_type(), capacity))),
            DataType::Struct(fields) => Values::Object(Object::new(fields, capacity)),
            _ => Values::Text(vec![0], Vec::new()),
        };
        Self { data_type: data_type.clone(), cells: Vec::with_capacity(capacity), values }
    }

    fn read(&mut self, json: &mut Jiter<'_>, next: Peek) -> Result<(), JiterError> {
        let row = self.cells.len();
        if next != Peek::Null && self.values.read(json, next, row)? {
            self.cells.push(Cell::Valid);
            return Ok(());
        }
        self.cells.push(if next == Peek::Null {
            json.known_null().map(|()| Cell::Null)?
        } else {
            Cell::Misfit
        });
        self.resize(row + 1);
        Ok(())
    }

    fn resize(&mut self, rows: usize) {
        let resize_ends = |ends: &mut Vec<i32>| {
            ends.resize(rows + 1, ends[ends.len() - 1]);
            ends[rows] as usize
        };
        self.cells.resize(rows, Cell::Null);
        match &mut self.values {
            Values::Whole(values) | Values::Nanos(values) => values.resize(rows, 0),
            Values::Float(values) => values.resize(rows, 0.0),
            Values::Bool(values) => values.resize(rows, false),
            Values::Text(ends, bytes) => bytes.truncate(resize_ends(ends)),
            Values::List(ends, items) => items.resize(resize_ends(ends)),
            Values::Object(object) => object.resize(rows),
        }
    }

    fn finish(self, misfit: &mut dyn FnMut(usize)) -> Result<ArrayRef> {
        let Self { data_type, cells, values } = self;
        let is_valid = || cells.iter().map(|cell| *cell == Cell::Valid);
        let nulls = (!is_valid().all(|is| is)).then(|| is_valid().collect::<NullBuffer>());
        let array: ArrayRef = match (values, &data_type) {
            (Values::Whole(values), _) => Arc::new(Int64Array::new(values.into(), nulls)),
            (Values::Float(values), _) => Arc::new(Float64Array::new(values.into(), nulls)),
            (Values::Bool(values), _) => Arc::new(BooleanArray::new(values.into(), nulls)),
            (Values::Nanos(values), _) => {
                Arc::new(TimestampNanosecondArray::new(values.into(), nulls).with_timezone_utc())
            }
            (Values::Text(ends, bytes), _) => {
                Arc::new(StringArray::try_new(OffsetBuffer::new(ends.into()), bytes.into(), nulls)?)
            }
            (Values::List(ends, items), DataType::List(item)) => {
                let items =
                    items.finish(&mut |at| misfit(ends.partition_point(|end| *end as usize <= at) - 1))?;
                Arc::new(ListArray::try_new(Arc::clone(item), OffsetBuffer::new(ends.into()), items, nulls)?)
            }
            (Values::Object(object), DataType::Struct(fields)) => {
                let columns = object.finish(cells.len(), &mut |row, _| misfit(row))?;
                Arc::new(StructArray::try_new(fields.clone(), columns, nulls)?)
            }
            (Values::List(..) | Values::Object(_), _) => unreachable!("the values were chosen by the type"),
        };
        let array = cast(&array, &data_type)?;
        if array.null_count() > 0 {
            (0..cells.len()).filter(|row| cells[*row] != Cell::Null && array.is_null(*row)).for_each(misfit);
        }
        Ok(array)
    }
}

impl Values {
    /// Reads the next value, and adds it if it fits.
    fn read(&mut self, json: &mut Jiter<'_>, next: Peek, row: usize) -> Result<bool, JiterError> {
        let add =
            |values: &mut Vec<i64>, value: Option<i64>| Ok(value.map(|value| values.push(value)).is_some());
        match (self, next) {
            (Self::Whole(values), _) if next.is_num() => {
                return add(values, whole(json.known_number_bytes(next)?));
            }
            (Self::Nanos(values), _) if next.is_num() => {
                return add(
                    values,
                    whole(json.known_number_bytes(next)?).and_then(|ms| ms.checked_mul(1_000_000)),
                );
            }
            (Self::Nanos(values), Peek::String) => {
                return add(values, string_to_timestamp_nanos(json.known_str()?).ok());
            }
            (Self::Float(values), _) if next.is_num() => values.push(json.known_float(next)?),
            (Self::Bool(values), Peek::True | Peek::False) => values.push(json.known_bool(next)?),
            (Self::Text(ends, bytes), Peek::String) => {
                bytes.extend_from_slice(json.known_str()?.as_bytes());
                ends.push(bytes.len() as i32);
            }
            (Self::Text(ends, bytes), _) => {
                let begin = json.current_index();
                json.known_skip(next)?;
                bytes.extend_from_slice(String::from_utf8_lossy(json.slice_to_current(begin)).as_bytes());
                ends.push(bytes.len() as i32);
            }
            (Self::List(ends, items), Peek::Array) => {
                let mut item = json.known_array()?;
                while let Some(next) = item {
                    items.read(json, next)?;
                    item = json.array_step()?;
                }
                ends.push(items.cells.len() as i32);
            }
            (Self::Object(object), Peek::Object) => object.read(json, row)?,
            _ => return json.known_skip(next).map(|()| false),
        }
        Ok(true)
    }
}

/// `1.0` and `1e3` are whole, too.
fn whole(number: &[u8]) -> Option<i64> {
    let text = str::from_utf8(number).ok()?;
    let exact = || text.parse::<f64>().ok().filter(|number| number.fract() == 0.0 && number.abs() < 9e15);
    text.parse().ok().or_else(|| exact().map(|number| number as i64))
}
