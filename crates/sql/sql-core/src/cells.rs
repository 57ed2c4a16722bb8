//! Makes a column of the cells of CSV, by the rules that hold for JSON.

use datafusion::{
    arrow::{array::ArrayRef, datatypes::Field},
    error::Result,
};

use crate::{Fault, column::Column, infer::Inference};

/// A column that grows cell by cell.
pub struct Cells {
    name: String,
    column: Column,
}

impl Cells {
    /// `inference` is what the field's type was inferred from, or None if it is declared.
    pub fn new(field: &Field, inference: Option<&Inference>, capacity: usize) -> Self {
        Self { name: field.name().clone(), column: Column::new(field.data_type(), inference, capacity) }
    }

    /// Adds a cell, or NULL.
    #[inline]
    pub fn push(&mut self, cell: Option<&str>) {
        match cell {
            Some(cell) => self.column.push_cell(cell),
            None => self.column.resize(self.column.len() + 1),
        }
    }

    /// The column, and the cells that it does not hold as they are.
    ///
    /// # Errors
    /// If the type can't be made of text.
    pub fn finish(self) -> Result<(ArrayRef, Vec<Fault>)> {
        let (array, faults) = self.column.finish()?;
        Ok((array, faults.into_iter().map(|fault| fault.within(&self.name)).collect()))
    }
}
