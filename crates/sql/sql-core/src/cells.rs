//! Builds a column from CSV cells, with the same conversion rules as for JSON values.

use datafusion::{
    arrow::{array::ArrayRef, datatypes::Field},
    error::Result,
};

use crate::{ValueFault, column::ColumnBuilder, infer::Inference};

/// Builds one Arrow column from CSV cells.
pub struct CsvColumnBuilder {
    name: String,
    column: ColumnBuilder,
}

impl CsvColumnBuilder {
    /// Creates an empty column. `inference` is the inference that produced the field's type, or `None` if the type is declared.
    pub fn new(field: &Field, inference: Option<&Inference>, capacity: usize) -> Self {
        Self {
            name: field.name().clone(),
            column: ColumnBuilder::new(field.data_type(), inference, capacity),
        }
    }

    /// Appends a cell, or NULL for `None`.
    #[inline]
    pub fn push(&mut self, cell: Option<&str>) {
        match cell {
            Some(cell) => self.column.push_cell(cell),
            None => self.column.resize(self.column.len() + 1),
        }
    }

    /// Returns the column, and a fault for each cell that it could not store exactly.
    ///
    /// # Errors
    /// If text can't be cast to the column's type.
    pub fn finish(self) -> Result<(ArrayRef, Vec<ValueFault>)> {
        let (array, faults) = self.column.finish()?;
        Ok((array, faults.into_iter().map(|fault| fault.with_parent(&self.name)).collect()))
    }
}
