//! Builds one column for each field of JSON objects.
//!
//! Contract: if an object has a duplicate key, the last value wins. A declared column also matches a key that differs only in case, unless
//! the object also has the exact key.

use std::collections::HashMap;

use datafusion::{
    arrow::{array::ArrayRef, datatypes::Fields},
    error::Result,
};
use jiter::{Jiter, JiterError};

use super::{ColumnBuilder, ValueFault, ValueFaultKind, template::RecordTemplate, truncate_faults};
use crate::infer::Inference;

/// The maximum number of field names for a linear search. With more names, the hash map is used.
const LINEAR_SEARCH_NAMES_MAX: usize = 16;

pub(crate) struct ObjectBuilder {
    /// The names of all known fields. The projected fields come first, in the order of `columns`.
    names: Vec<String>,
    /// The index in `names` of each field name, for objects with many fields.
    name_indexes: HashMap<String, usize>,
    /// For each key position in the previous object, the index of that key in `names`. Records usually repeat their key order.
    previous_key_order: Vec<usize>,
    /// The projected columns, each with the last row in which its exact name occurred.
    columns: Vec<(ColumnBuilder, Option<usize>)>,
    is_inferred: bool,
    template: Option<RecordTemplate>,
    /// The number of records that did not match the template.
    template_misses: usize,
    /// The fields that were not inferred, at most one for each row.
    new_fields: Vec<ValueFault>,
}

impl ObjectBuilder {
    pub(crate) fn new(
        all: &Fields,
        projected: &Fields,
        inference: Option<&Inference>,
        capacity: usize,
    ) -> Self {
        let unknown = Inference::default();
        let columns = projected.iter().map(|field| {
            let inference = inference.map(|object| object.field(field.name()).unwrap_or(&unknown));
            (ColumnBuilder::new(field.data_type(), inference, capacity), None)
        });
        let (mut names, mut name_indexes) = (Vec::new(), HashMap::new());
        for field in projected.iter().chain(all) {
            name_indexes.entry(field.name().clone()).or_insert_with(|| {
                names.push(field.name().clone());
                names.len() - 1
            });
        }
        let (columns, is_inferred) = (columns.collect(), inference.is_some());
        Self {
            names,
            name_indexes,
            previous_key_order: Vec::new(),
            template: None,
            template_misses: 0,
            columns,
            is_inferred,
            new_fields: Vec::new(),
        }
    }

    /// Fast path: reads an entire record if it matches the template from earlier records. Otherwise it appends nothing and returns false.
    #[inline]
    pub(crate) fn read_with_template(&mut self, record: &[u8], row: usize) -> bool {
        // Stop trying the template if too many records don't match it.
        if self.template_misses > 8 + row / 4 {
            return false;
        }
        if self.template.as_ref().and_then(|template| template.read(record, &mut self.columns, row)).is_some()
        {
            return true;
        }
        self.resize(row);
        self.template_misses += 1;
        if self.template.is_none() || self.template_misses.is_power_of_two() {
            self.template = RecordTemplate::from_record(record, |name| self.name_indexes.get(name).copied());
        }
        false
    }

    /// Parses the next JSON object and appends its fields to their columns.
    pub(crate) fn read(&mut self, json: &mut Jiter<'_>, row: usize) -> Result<(), JiterError> {
        let (mut key, mut position) = (json.known_object()?, 0);
        while let Some(name) = key {
            let found = match self.previous_key_order.get(position) {
                Some(&index) if self.names.get(index).is_some_and(|field_name| field_name == name) => {
                    Some((index, true))
                }
                _ => self.find(name, position, row),
            };
            match found.and_then(|(index, is_exact)| Some((self.columns.get_mut(index)?, is_exact))) {
                Some(((column, exact_row), is_exact)) if is_exact || *exact_row != Some(row) => {
                    if is_exact {
                        *exact_row = Some(row);
                    }
                    if column.len() != row {
                        column.resize(row);
                    }
                    let next = json.peek()?;
                    column.read(json, next)?;
                }
                _ => json.next_skip()?,
            }
            (key, position) = (json.next_key()?, position + 1);
        }
        Ok(())
    }

    /// Returns the index of a key in `names`, and whether its case matches exactly. If the columns are inferred, an unknown key is recorded
    /// as a fault.
    fn find(&mut self, name: &str, position: usize, row: usize) -> Option<(usize, bool)> {
        let exact = match self.names.len() {
            ..=LINEAR_SEARCH_NAMES_MAX => self.names.iter().position(|field_name| field_name == name),
            _ => self.name_indexes.get(name).copied(),
        };
        match self.previous_key_order.get_mut(position) {
            Some(expected) => *expected = exact.unwrap_or(usize::MAX),
            None => self.previous_key_order.push(exact.unwrap_or(usize::MAX)),
        }
        if exact.is_some() {
            return exact.map(|index| (index, true));
        }
        if !self.is_inferred {
            return self
                .names
                .iter()
                .position(|field_name| field_name.eq_ignore_ascii_case(name))
                .map(|index| (index, false));
        }
        if self.new_fields.last().is_none_or(|last| last.row != row) {
            self.new_fields.push(ValueFault {
                row,
                column: name.to_owned(),
                value: String::new(),
                kind: ValueFaultKind::NewField,
            });
        }
        None
    }

    /// Sets the number of rows, by truncating the columns or by appending NULLs.
    pub(crate) fn resize(&mut self, rows: usize) {
        truncate_faults(&mut self.new_fields, rows);
        for (column, exact_row) in &mut self.columns {
            column.resize(rows);
            exact_row.take_if(|row| *row >= rows);
        }
    }

    pub(crate) fn finish(mut self, rows: usize) -> Result<(Vec<ArrayRef>, Vec<ValueFault>)> {
        self.resize(rows);
        let (mut arrays, mut faults) = (Vec::new(), self.new_fields);
        for ((column, _), name) in self.columns.into_iter().zip(&self.names) {
            let (array, inner) = column.finish()?;
            arrays.push(array);
            faults.extend(inner.into_iter().map(|fault| fault.with_parent(name)));
        }
        Ok((arrays, faults))
    }
}
