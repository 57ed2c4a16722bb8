//! The columns of some files: the union of their names, in the order in which they appear, with types that hold all observed values.

use std::{collections::HashMap, sync::Arc};

use datafusion::arrow::datatypes::{DataType, Field, Fields};

use super::{
    Piece, ReadOptions, TextFormat,
    spelling::{Context, Observed, Reading},
};
use crate::infer::Inference;

/// Further fields of JSON are left out, with a warning.
const JSON_COLUMNS_MAX: usize = 4096;

/// What was learnt from the records so far.
#[derive(Debug, Clone)]
pub struct Columns {
    pub(super) format: TextFormat,
    pub(super) options: Arc<ReadOptions>,
    names: Vec<String>,
    places: HashMap<String, usize>,
    /// Only JSON has this.
    pub(super) objects: Inference,
    /// Only CSV has these: one for each name, with whether some header has that name.
    cells: Vec<(Observed, bool)>,
    /// A semicolon if any file has it, since that makes points doubtful.
    delimiter: Option<u8>,
}

impl Columns {
    /// Without any column.
    pub fn new(format: TextFormat, options: Arc<ReadOptions>) -> Self {
        let (names, places, objects, cells) = Default::default();
        Self { format, options, names, places, objects, cells, delimiter: None }
    }

    /// Learns from these records of a piece. Broken ones don't count.
    pub fn observe(&mut self, piece: &Piece, records: impl Iterator<Item = usize>) {
        let Some(dialect) = &piece.dialect else {
            return records.for_each(|record| self.observe_object(piece.record(record).as_bytes()));
        };
        if self.delimiter.is_none() || dialect.syntax.delimiter == b';' {
            self.delimiter = Some(dialect.syntax.delimiter);
        }
        let places: Vec<_> = dialect.names.iter().map(|(name, _)| self.place(name)).collect();
        self.cells.resize_with(self.names.len(), Default::default);
        for (place, (_, is_gap)) in places.iter().zip(&dialect.names) {
            self.cells[*place].1 |= !is_gap;
        }
        let mut cells = Vec::new();
        for record in records {
            if dialect.read(piece.record(record), &mut cells).is_ok() {
                for (place, cell) in places.iter().zip(&cells).filter(|(_, cell)| !self.options.is_null(cell))
                {
                    self.cells[*place].0.observe(cell);
                }
            }
        }
    }

    /// The columns. One of CSV that has neither a name nor values is none.
    pub fn fields(&self) -> Fields {
        if self.format == TextFormat::Json {
            let mut fields = self.objects.fields(JSON_COLUMNS_MAX).to_vec();
            fields.sort_by_key(|field| self.places.get(field.name()));
            return fields.into();
        }
        let context = self.context();
        let field = |(name, (observed, is_named)): (&String, &(Observed, bool))| {
            let inference = observed.reading(context, &self.options).inference;
            (*is_named || observed.has_values())
                .then(|| Field::new(name, inference.map_or(DataType::Utf8, Inference::data_type), true))
        };
        self.names.iter().zip(&self.cells).filter_map(field).collect()
    }

    /// Whether a new field would become a column.
    pub fn has_room(&self) -> bool {
        self.objects.field_count() < JSON_COLUMNS_MAX
    }

    /// Whether some texts are read as timestamps.
    pub fn has_times(&self) -> bool {
        self.objects.has_times()
            || self.fields().iter().any(|field| matches!(field.data_type(), DataType::Timestamp(..)))
    }

    /// Leaves times the texts that they are.
    pub fn keep_times_as_text(&mut self) {
        self.objects.keep_times_as_text();
        self.cells.iter_mut().for_each(|(observed, _)| observed.keep_times_as_text());
    }

    pub(super) fn context(&self) -> Context {
        Context::of(self.delimiter.unwrap_or(b','), self.cells.iter().map(|(observed, _)| observed))
    }

    pub(super) fn reading(&self, name: &str, context: Context) -> Reading<'_> {
        match self.places.get(name).and_then(|place| self.cells.get(*place)) {
            Some((observed, _)) => observed.reading(context, &self.options),
            None => Reading { inference: self.objects.field(name), ..Reading::default() },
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
                self.place(name);
            }
            key = json.next_skip().and_then(|()| json.next_key());
        }
    }

    fn place(&mut self, name: &str) -> usize {
        *self.places.entry(name.to_owned()).or_insert_with(|| {
            self.names.push(name.to_owned());
            self.names.len() - 1
        })
    }
}
