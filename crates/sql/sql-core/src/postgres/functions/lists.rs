//! The functions of lists.

use datafusion::{
    arrow::{
        array::{Array as _, ArrayRef, AsArray as _},
        compute::SortOptions,
        row::{RowConverter, SortField},
    },
    common::exec_err,
    error::Result,
};

use super::overload::{
    Function,
    Kind::{Any, Boolean, Bytes, Text},
    Overload, Row, Value,
};
use crate::postgres::text;

pub(super) const FUNCTIONS: &[&Function] = &[
    &Function {
        name: "array_to_string",
        overloads: &[
            Overload(&[Any, Text], Text, |row| join(row, row.text(1), |_| {})),
            Overload(&[Any, Text, Any], Text, |row| {
                let null = row.any(2).map(|(column, at)| text::format(column, at)).transpose()?;
                join(row, row.text(1), |items| {
                    items.iter_mut().filter(|item| item.is_none()).for_each(|item| item.clone_from(&null))
                })
            }),
        ],
    },
    // The boolean says whether the order is descending.
    &Function {
        name: "__join_sorted",
        overloads: &[Overload(&[Any, Boolean, Text], Text, |row| {
            join(row, row.text(2), |items| {
                items.sort_unstable_by(|a, b| if row.boolean(1) { b.cmp(a) } else { a.cmp(b) })
            })
        })],
    },
];

/// Returns bytes that are ordered as lists are in PostgreSQL.
pub(in crate::postgres) const LIST_KEY: Function = Function {
    name: "order of {}",
    overloads: &[Overload(&[Any], Bytes, |row| {
        let Some((lists, at)) = row.any(0) else { return Ok(Value::Null) };
        let order = SortField::new_with_options(
            lists.data_type().clone(),
            SortOptions { descending: false, nulls_first: false },
        );
        Ok(Value::Bytes(
            RowConverter::new(vec![order])?.convert_columns(&[lists.slice(at, 1)])?.row(0).data().to_vec(),
        ))
    })],
};

/// Joins the texts of the items in the first argument, after `prepare`. It leaves out NULLs.
fn join(row: &Row<'_>, separator: &str, prepare: impl FnOnce(&mut [Option<String>])) -> Result<Value> {
    let Some((lists, at)) = row.any(0) else { return Ok(Value::Null) };
    if !lists.data_type().is_list() {
        return exec_err!("array_to_string takes a list");
    }
    let mut items = Vec::new();
    collect_texts(&lists.slice(at, 1), &mut items)?;
    prepare(&mut items);
    Ok(Value::Text(Vec::from_iter(items.into_iter().flatten()).join(separator)))
}

fn collect_texts(values: &ArrayRef, texts: &mut Vec<Option<String>>) -> Result<()> {
    let nulls = values.logical_nulls();
    for at in 0..values.len() {
        let items = values.as_list_opt::<i32>().map(|lists| lists.value(at));
        let items = items
            .or_else(|| Some(values.as_list_opt::<i64>()?.value(at)))
            .or_else(|| Some(values.as_fixed_size_list_opt()?.value(at)));
        match items {
            _ if nulls.as_ref().is_some_and(|nulls| nulls.is_null(at)) => texts.push(None),
            Some(items) => collect_texts(&items, texts)?,
            None => texts.push(Some(text::format(values, at)?)),
        }
    }
    Ok(())
}
