//! The columns of an object's fields.
//!
//! Contract: of a name that an object has twice, the last value counts. A declared column also takes a field whose name differs only in case,
//! unless the object has the exact name, too.

use std::collections::HashMap;

use datafusion::{
    arrow::{array::ArrayRef, datatypes::Fields},
    error::Result,
};
use jiter::{Jiter, JiterError};

use super::{Column, Fault, FaultKind, template::Template, truncate};
use crate::infer::Inference;

/// Up to so many names are searched one by one.
const SEARCHED_MAX: usize = 16;

pub(crate) struct Object {
    /// The wanted fields first, in the order of `columns`.
    names: Vec<String>,
    /// The places in `names`, if there are many.
    places: HashMap<String, usize>,
    /// For each position in the last object, the place of the name that it had there. Records mostly repeat their order.
    expected: Vec<usize>,
    /// Each with the last row in which its exact name was seen.
    columns: Vec<(Column, Option<usize>)>,
    is_inferred: bool,
    template: Option<Template>,
    /// How many records had not the template's form.
    misses: usize,
    /// At most one for each row.
    new_fields: Vec<Fault>,
}

impl Object {
    pub(crate) fn new(all: &Fields, wanted: &Fields, inference: Option<&Inference>, capacity: usize) -> Self {
        let unknown = Inference::default();
        let columns = wanted.iter().map(|field| {
            let inference = inference.map(|object| object.field(field.name()).unwrap_or(&unknown));
            (Column::new(field.data_type(), inference, capacity), None)
        });
        let (mut names, mut places) = (Vec::new(), HashMap::new());
        for field in wanted.iter().chain(all) {
            places.entry(field.name().clone()).or_insert_with(|| {
                names.push(field.name().clone());
                names.len() - 1
            });
        }
        let (columns, is_inferred) = (columns.collect(), inference.is_some());
        Self {
            names,
            places,
            expected: Vec::new(),
            template: None,
            misses: 0,
            columns,
            is_inferred,
            new_fields: Vec::new(),
        }
    }

    /// Reads a whole record if it has the form of those before it. If not, it returns false, and has added nothing.
    #[inline]
    pub(crate) fn read_alike(&mut self, record: &[u8], row: usize) -> bool {
        // Records that mostly differ are not worth the attempts.
        if self.misses > 8 + row / 4 {
            return false;
        }
        if self.template.as_ref().and_then(|template| template.read(record, &mut self.columns, row)).is_some()
        {
            return true;
        }
        self.resize(row);
        self.misses += 1;
        if self.template.is_none() || self.misses.is_power_of_two() {
            self.template = Template::of(record, |name| self.places.get(name).copied());
        }
        false
    }

    /// Reads the object that comes next.
    pub(crate) fn read(&mut self, json: &mut Jiter<'_>, row: usize) -> Result<(), JiterError> {
        let (mut key, mut position) = (json.known_object()?, 0);
        while let Some(name) = key {
            let found = match self.expected.get(position) {
                Some(&place) if self.names.get(place).is_some_and(|known| known == name) => {
                    Some((place, true))
                }
                _ => self.find(name, position, row),
            };
            match found.and_then(|(place, is_exact)| Some((self.columns.get_mut(place)?, is_exact))) {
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

    /// The place of a name, and whether it is the exact one.
    fn find(&mut self, name: &str, position: usize, row: usize) -> Option<(usize, bool)> {
        let exact = match self.names.len() {
            ..=SEARCHED_MAX => self.names.iter().position(|known| known == name),
            _ => self.places.get(name).copied(),
        };
        match self.expected.get_mut(position) {
            Some(expected) => *expected = exact.unwrap_or(usize::MAX),
            None => self.expected.push(exact.unwrap_or(usize::MAX)),
        }
        if exact.is_some() {
            return exact.map(|place| (place, true));
        }
        if !self.is_inferred {
            return self
                .names
                .iter()
                .position(|known| known.eq_ignore_ascii_case(name))
                .map(|place| (place, false));
        }
        if self.new_fields.last().is_none_or(|last| last.row != row) {
            self.new_fields.push(Fault {
                row,
                column: name.to_owned(),
                value: String::new(),
                kind: FaultKind::NewField,
            });
        }
        None
    }

    /// Drops rows, or adds NULLs.
    pub(crate) fn resize(&mut self, rows: usize) {
        truncate(&mut self.new_fields, rows);
        for (column, exact_row) in &mut self.columns {
            column.resize(rows);
            exact_row.take_if(|row| *row >= rows);
        }
    }

    pub(crate) fn finish(mut self, rows: usize) -> Result<(Vec<ArrayRef>, Vec<Fault>)> {
        self.resize(rows);
        let (mut arrays, mut faults) = (Vec::new(), self.new_fields);
        for ((column, _), name) in self.columns.into_iter().zip(&self.names) {
            let (array, inner) = column.finish()?;
            arrays.push(array);
            faults.extend(inner.into_iter().map(|fault| fault.within(name)));
        }
        Ok((arrays, faults))
    }
}
