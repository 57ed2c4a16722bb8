//! Infers the columns of a set of files: the union of their column names in order of appearance, with types that hold all observed values.

use std::{collections::HashMap, sync::Arc};

use datafusion::arrow::datatypes::{DataType, Field, Fields};

use super::{
    FilePiece, ReadOptions, TextFormat,
    spelling::{ColumnInterpretation, ColumnObservations, SpellingHints},
};
use crate::infer::Inference;

/// The maximum number of columns of JSON files. Further fields are skipped, with a warning.
const JSON_COLUMNS_MAX: usize = 4096;

/// The column names and types that have been inferred from the records observed so far.
#[derive(Debug, Clone)]
pub struct InferredColumns {
    pub(super) format: TextFormat,
    pub(super) options: Arc<ReadOptions>,
    names: Vec<String>,
    name_indexes: HashMap<String, usize>,
    /// The inference of the records' fields. It is used only for JSON.
    pub(super) objects: Inference,
    /// Only for CSV: for each entry of `names`, the observations of its cells, and whether any file's header names the column.
    cells: Vec<(ColumnObservations, bool)>,
    /// The files' delimiter. A semicolon takes precedence, because it makes the meaning of a point in a number ambiguous.
    delimiter: Option<u8>,
}

impl InferredColumns {
    /// Creates an empty set of columns.
    pub fn new(format: TextFormat, options: Arc<ReadOptions>) -> Self {
        let (names, name_indexes, objects, cells) = Default::default();
        Self { format, options, names, name_indexes, objects, cells, delimiter: None }
    }

    /// Updates the inference with the given records of a piece. Malformed records are ignored.
    pub fn observe(&mut self, piece: &FilePiece, records: impl Iterator<Item = usize>) {
        let Some(dialect) = &piece.dialect else {
            return records.for_each(|record| self.observe_object(piece.record(record).as_bytes()));
        };
        if self.delimiter.is_none() || dialect.syntax.delimiter == b';' {
            self.delimiter = Some(dialect.syntax.delimiter);
        }
        let indexes: Vec<_> = dialect.names.iter().map(|(name, _)| self.column_index(name)).collect();
        self.cells.resize_with(self.names.len(), Default::default);
        for (index, (_, is_gap)) in indexes.iter().zip(&dialect.names) {
            self.cells[*index].1 |= !is_gap;
        }
        let mut cells = Vec::new();
        for record in records {
            if dialect.split_record(piece.record(record), &mut cells).is_ok() {
                for (index, cell) in
                    indexes.iter().zip(&cells).filter(|(_, cell)| !self.options.is_null(cell))
                {
                    self.cells[*index].0.observe(cell);
                }
            }
        }
    }

    /// Returns the inferred columns. A CSV column that has neither a name nor any value is omitted.
    pub fn fields(&self) -> Fields {
        if self.format == TextFormat::Json {
            let mut fields = self.objects.fields(JSON_COLUMNS_MAX).to_vec();
            fields.sort_by_key(|field| self.name_indexes.get(field.name()));
            return fields.into();
        }
        let context = self.context();
        let field = |(name, (observed, is_named)): (&String, &(ColumnObservations, bool))| {
            let inference = observed.interpretation(context, &self.options).inference;
            (*is_named || observed.has_values())
                .then(|| Field::new(name, inference.map_or(DataType::Utf8, Inference::data_type), true))
        };
        self.names.iter().zip(&self.cells).filter_map(field).collect()
    }

    /// Returns whether the column limit allows a new JSON field to become a column.
    pub fn accepts_new_fields(&self) -> bool {
        self.objects.field_count() < JSON_COLUMNS_MAX
    }

    /// Returns whether any column is inferred as a timestamp.
    pub fn has_times(&self) -> bool {
        self.objects.has_times()
            || self.fields().iter().any(|field| matches!(field.data_type(), DataType::Timestamp(..)))
    }

    /// Makes all columns treat timestamps as text.
    pub fn keep_times_as_text(&mut self) {
        self.objects.keep_times_as_text();
        self.cells.iter_mut().for_each(|(observed, _)| observed.keep_times_as_text());
    }

    pub(super) fn context(&self) -> SpellingHints {
        SpellingHints::from_columns(
            self.delimiter.unwrap_or(b','),
            self.cells.iter().map(|(observed, _)| observed),
        )
    }

    pub(super) fn interpretation(&self, name: &str, context: SpellingHints) -> ColumnInterpretation<'_> {
        match self.name_indexes.get(name).and_then(|index| self.cells.get(*index)) {
            Some((observed, _)) => observed.interpretation(context, &self.options),
            None => ColumnInterpretation {
                inference: self.objects.field(name),
                ..ColumnInterpretation::default()
            },
        }
    }

    fn observe_object(&mut self, record: &[u8]) {
        if !self.objects.observe_json(record) || self.objects.field_count() == self.names.len() {
            return;
        }
        let mut json = crate::json_syntax::parser(record);
        let mut key = json.next_object();
        while let Ok(Some(name)) = key {
            if self.objects.field(name).is_some() {
                self.column_index(name);
            }
            key = json.next_skip().and_then(|()| json.next_key());
        }
    }

    fn column_index(&mut self, name: &str) -> usize {
        *self.name_indexes.entry(name.to_owned()).or_insert_with(|| {
            self.names.push(name.to_owned());
            self.names.len() - 1
        })
    }
}
