//! Decodes map columns, which the JSON reader does not support: it reads each map as a list of entries, which is then converted. It
//! performs no I/O.

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::{Array as _, ArrayRef, AsArray as _, ListArray, MapArray, StructArray},
        datatypes::{DataType, Field, FieldRef, Fields},
    },
    error::Result,
};
use klamm_sql_core::json::{DecodedColumns, ObjectDecoder};

/// Decodes declared columns like [`ObjectDecoder::decode`], and also supports map types.
pub(super) fn decode<'a>(
    all: &Fields,
    wanted: &Fields,
    values: impl ExactSizeIterator<Item = Option<&'a [u8]>>,
) -> Result<DecodedColumns> {
    let mut decoded =
        ObjectDecoder { all, wanted: &wanted.iter().map(maps_to_lists).collect(), inference: None }
            .decode(values)?;
    for (column, field) in decoded.columns.iter_mut().zip(wanted) {
        *column = lists_to_maps(column, field.data_type())?;
    }
    Ok(decoded)
}

fn maps_to_lists(field: &FieldRef) -> FieldRef {
    let data_type = match field.data_type() {
        DataType::List(item) | DataType::Map(item, _) => DataType::List(maps_to_lists(item)),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(maps_to_lists).collect()),
        _ => return Arc::clone(field),
    };
    Arc::new(Field::clone(field).with_data_type(data_type))
}

fn lists_to_maps(column: &ArrayRef, data_type: &DataType) -> Result<ArrayRef> {
    let nulls = column.nulls().cloned();
    Ok(match data_type {
        _ if column.data_type() == data_type => Arc::clone(column),
        DataType::List(item) => {
            let list = column.as_list::<i32>();
            let items = lists_to_maps(list.values(), item.data_type())?;
            Arc::new(ListArray::try_new(Arc::clone(item), list.offsets().clone(), items, nulls)?)
        }
        DataType::Map(entry, is_sorted) => {
            let list = column.as_list::<i32>();
            let entries = lists_to_maps(list.values(), entry.data_type())?.as_struct().clone();
            Arc::new(MapArray::try_new(
                Arc::clone(entry),
                list.offsets().clone(),
                entries,
                nulls,
                *is_sorted,
            )?)
        }
        DataType::Struct(fields) => {
            let columns = column.as_struct().columns().iter().zip(fields);
            let columns = columns.map(|(column, field)| lists_to_maps(column, field.data_type()));
            Arc::new(StructArray::try_new(fields.clone(), columns.collect::<Result<_>>()?, nulls)?)
        }
        _ => Arc::clone(column),
    })
}
