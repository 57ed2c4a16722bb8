//! The columns of a CSV file, which convert its rows to records whose values are JSON objects.
//!
//! Contract: a column's type comes from the schema, or else from the first rows. Without a schema, a later cell of another type is written
//! as a string. That, and each column whose notation is converted, is reported once.

use std::{borrow::Cow, collections::HashSet};

use klamm_client::Record;
use klamm_schema::{Field, SchemaType, Shape};
use klamm_text_files::{CsvDialect, FilePiece, excerpt, is_totals_row};

use super::{
    cells::{CellType, Notation, detect_decimal, find_non_number},
    source::{InputProblem, ReadSettings, RecordError},
};

/// The number of names that a message lists.
const LISTED_NAMES_MAX: usize = 30;

struct Column {
    /// The index of the column's cell in a row.
    index: usize,
    name: String,
    cell_type: CellType,
    /// True if the type comes from a schema.
    is_declared: bool,
    /// True if the schema's type is an integer.
    is_integer: bool,
    /// True if an empty cell gives no field at all.
    omits_empty: bool,
    has_reported_conversion: bool,
    has_reported_misfit: bool,
}

/// The source of each record's key.
enum Key {
    None,
    /// The cell with this index, as it is.
    Text(usize),
    /// A cell that is converted for the schema of keys.
    Value(Column),
    /// The same, if that schema is a record.
    Object(Column),
}

/// The settings that the conversion of each cell needs.
struct CellWriter<'a> {
    file: &'a str,
    settings: &'a ReadSettings,
    notation: Notation,
}

pub(super) struct Columns<'a> {
    writer: CellWriter<'a>,
    values: Vec<Column>,
    key: Key,
}

impl<'a> Columns<'a> {
    /// Determines the names and types of the columns from the first piece of a file.
    pub(super) fn infer(
        file: &'a str,
        dialect: &CsvDialect,
        piece: &FilePiece,
        settings: &'a ReadSettings,
    ) -> Result<Self, InputProblem> {
        let (flags, types) = (&settings.input.csv, &settings.types);
        let names = column_names(dialect, &flags.columns)?;
        let split = |index| {
            let mut cells = Vec::new();
            let row = piece.record(index).trim_start_matches('\u{feff}');
            dialect.split_record(row, &mut cells).ok().map(|()| cells)
        };
        let mut rows: Vec<_> = (0..piece.record_count()).filter_map(split).collect();
        if rows.len() > 1 {
            // The label of a last row of totals must not turn its column into strings.
            rows.pop_if(|row| is_totals_row(row));
        }
        let sample = |index| {
            Vec::from_iter(rows.iter().map(|row| cell_at(row, index)).filter(|cell| !cell.is_empty()))
        };
        let samples: Vec<_> = (0..names.len()).map(sample).collect();
        let is_guessed = flags.first_row.is_none() && flags.columns.is_empty();
        if is_guessed
            && dialect.names.iter().zip(&samples).any(|((name, _), cells)| looks_like_cells(name, cells))
        {
            return Err(InputProblem::DoubtfulFirstRow);
        }
        let separator = dialect.syntax.delimiter;
        let notation = Notation {
            separator,
            decimal: flags.decimal().or_else(|| detect_decimal(separator, &samples)),
            is_decimal_specified: flags.decimal().is_some(),
            dates: flags.dates(),
        };
        let writer = CellWriter { file, settings, notation };
        let key_index = settings.input.key_column.as_ref().map(|name| {
            let columns = || list(names.iter().map(|(name, _)| name));
            let index = find_name(names.iter().map(|(known, _)| known), name);
            index.ok_or_else(|| InputProblem::NoKeyColumn { name: name.clone(), columns: columns() })
        });
        let key_index = key_index.transpose()?;
        let (schema_type, shape) =
            types.value.as_ref().map(|(schema_type, shape)| (*schema_type, shape)).unzip();
        let (mut values, mut taken) = (Vec::new(), HashSet::new());
        for (index, (name, is_unnamed)) in names.iter().enumerate() {
            let is_unused = *is_unnamed && samples[index].is_empty();
            let (name, shape) = match shape {
                Some(Shape::Record(fields)) => match find_field(fields, name) {
                    Some(field) => (&field.name, Some(&field.shape)),
                    // JSON Schema may allow other properties.
                    None if schema_type == Some(SchemaType::Json) || is_unused => (name, None),
                    None if key_index == Some(index) => continue,
                    None => {
                        let fields = list(fields.iter().map(|field| &field.name));
                        return Err(InputProblem::NoField { column: name.clone(), fields });
                    }
                },
                Some(Shape::Map(entry)) => (name, Some(&**entry)),
                _ => (name, None),
            };
            if !taken.insert(name) {
                return Err(InputProblem::RepeatedColumn(name.clone()));
            }
            let mut column = writer.column(index, name, shape, &samples[index]);
            // JSON Schema tells an optional property from one that may be null, and the former is far more common.
            column.omits_empty =
                is_unused || schema_type == Some(SchemaType::Json) && writer.is_empty_null(&column);
            values.push(column);
        }
        let key = match (key_index, &types.key) {
            (None, _) => Key::None,
            (Some(index), None) => Key::Text(index),
            (Some(index), Some((_, Shape::Record(fields)))) => {
                let name = &names[index].0;
                let field = find_field(fields, name).or(fields.first().filter(|_| fields.len() == 1));
                let name = field.map_or(name, |field| &field.name);
                Key::Object(writer.column(index, name, field.map(|field| &field.shape), &samples[index]))
            }
            (Some(index), Some((_, shape))) => {
                Key::Value(writer.column(index, &names[index].0, Some(shape), &samples[index]))
            }
        };
        let shown =
            names.iter().zip(&samples).filter(|((_, is_unnamed), cells)| !is_unnamed || !cells.is_empty());
        settings
            .reporter
            .hint(format_args!("the columns of {file} are {}", list(shown.map(|((name, _), _)| name))));
        Ok(Self { writer, values, key })
    }

    /// Converts the cells of a row to a record.
    pub(super) fn record(
        &mut self,
        cells: &[Cow<'_, str>],
        line: u64,
        now_ms: i64,
    ) -> Result<Record, RecordError> {
        let (writer, format) = (&self.writer, &self.writer.settings.format);
        let key = match &mut self.key {
            Key::None => None,
            Key::Text(index) | Key::Value(Column { index, .. }) | Key::Object(Column { index, .. })
                if format.empty_is_null && cell_at(cells, *index).is_empty() =>
            {
                None
            }
            Key::Text(index) => Some(cell_at(cells, *index).as_bytes().to_vec()),
            Key::Value(column) => {
                let mut json = Vec::new();
                writer.write_cell(&mut json, column, cell_at(cells, column.index), line)?;
                Some(json)
            }
            Key::Object(column) => Some(writer.object(std::slice::from_mut(column), cells, line)?),
        };
        let value = Some(writer.object(&mut self.values, cells, line)?.into());
        let record =
            Record { offset: -1, timestamp_ms: now_ms, key: key.map(Into::into), value, headers: vec![] };
        Ok(format.with_headers(format.encoders.encode(record)?))
    }
}

/// Returns whether a column's name is a code or an address of the same form as its cells, such as `A-100` above `A-101`.
fn looks_like_cells(name: &str, cells: &[&str]) -> bool {
    let form = |text: &str| {
        let class = |one: char| {
            if one.is_alphabetic() {
                'a'
            } else if one.is_numeric() {
                '9'
            } else {
                one
            }
        };
        let mut form = Vec::from_iter(text.chars().map(class));
        form.dedup();
        form
    };
    let own = form(name);
    let is_code =
        own.contains(&'@') || own.contains(&'9') && own.contains(&'a') && !name.starts_with("column_");
    is_code && !cells.is_empty() && cells.iter().all(|cell| form(cell) == own)
}

impl CellWriter<'_> {
    fn column(&self, index: usize, name: &str, shape: Option<&Shape>, sample: &[&str]) -> Column {
        let declared = shape.and_then(CellType::of_shape);
        let specified = declared.or(self.settings.input.csv.all_text.then_some(CellType::Text));
        let cell_type = specified.unwrap_or_else(|| self.notation.infer(sample));
        if specified.is_none() && cell_type == CellType::Text {
            if let Some(cell) = self.notation.find_ambiguous(sample) {
                let cell = excerpt(cell.as_bytes());
                let remedy = "--decimal . or --decimal , converts them";
                self.warn(
                    name,
                    &format!("has ambiguous numbers such as {cell}, and is written as strings; {remedy}"),
                );
            } else if let Some(cell) = self.notation.find_non_date(sample) {
                let cell = excerpt(cell.as_bytes());
                self.warn(name, &format!("is not converted, because {cell} does not fit --dates"));
            } else if let Some(cell) = find_non_number(sample) {
                self.warn(
                    name,
                    &format!("is written as strings, because {} is not a number", excerpt(cell.as_bytes())),
                );
            }
        }
        Column {
            index,
            name: name.to_owned(),
            cell_type,
            is_declared: declared.is_some(),
            is_integer: matches!(shape, Some(Shape::Int32 | Shape::Int64 | Shape::UInt32 | Shape::UInt64)),
            omits_empty: false,
            has_reported_conversion: false,
            has_reported_misfit: false,
        }
    }

    fn is_empty_null(&self, column: &Column) -> bool {
        column.cell_type != CellType::Text || self.settings.format.empty_is_null
    }

    fn object(
        &self,
        columns: &mut [Column],
        cells: &[Cow<'_, str>],
        line: u64,
    ) -> Result<Vec<u8>, RecordError> {
        let mut json = vec![b'{'];
        for column in columns {
            let cell = cell_at(cells, column.index);
            if cell.is_empty() && column.omits_empty {
                continue;
            }
            json.extend((json.len() > 1).then_some(b','));
            write_string(&mut json, &column.name);
            json.push(b':');
            self.write_cell(&mut json, column, cell, line)?;
        }
        json.push(b'}');
        Ok(json)
    }

    fn write_cell(
        &self,
        json: &mut Vec<u8>,
        column: &mut Column,
        cell: &str,
        line: u64,
    ) -> Result<(), RecordError> {
        let (cell_type, shown) = (column.cell_type, || excerpt(cell.as_bytes()));
        let converted = match self.notation.convert(cell, cell_type) {
            _ if cell.is_empty() && self.is_empty_null(column) => {
                json.extend(b"null");
                return Ok(());
            }
            _ if column.is_integer && self.notation.is_ambiguous_integer(cell) => {
                return Err(RecordError::NotNumber {
                    column: excerpt(column.name.as_bytes()),
                    cell: shown(),
                });
            }
            None if column.is_declared
                && cell_type == CellType::Number
                && !["NaN", "Infinity", "-Infinity"].contains(&cell) =>
            {
                let error =
                    || RecordError::NotNumber { column: excerpt(column.name.as_bytes()), cell: shown() };
                Some(self.notation.declared_number(cell).ok_or_else(error)?.into())
            }
            converted => converted,
        };
        let Some(converted) = converted else {
            // With a schema, the encoder accepts the string or rejects the row.
            if !column.is_declared && !std::mem::replace(&mut column.has_reported_misfit, true) {
                let message = format!(
                    "has {} in line {line}, unlike its first rows; such cells are written as strings",
                    shown()
                );
                self.warn(&column.name, &message);
            }
            write_string(json, cell);
            return Ok(());
        };
        if cell_type == CellType::Number
            && !self.notation.is_decimal_specified
            && converted != cell.trim_ascii()
            && !std::mem::replace(&mut column.has_reported_conversion, true)
        {
            self.warn(
                &column.name,
                &format!("is read with {} as {converted}; --decimal or --all-text changes that", shown()),
            );
        }
        match cell_type {
            CellType::Text | CellType::Date => write_string(json, &converted),
            CellType::Number | CellType::Boolean | CellType::Nested => json.extend(converted.as_bytes()),
        }
        Ok(())
    }

    fn warn(&self, column: &str, message: &str) {
        self.settings
            .reporter
            .warn(self.file, format_args!("column {} {message}", excerpt(column.as_bytes())));
    }
}

/// Returns each column's name, and whether it was generated for an empty cell of the header.
fn column_names(dialect: &CsvDialect, given: &[String]) -> Result<Vec<(String, bool)>, InputProblem> {
    match (given.len(), dialect.names.len()) {
        (0, _) => Ok(dialect.names.clone()),
        (given, found) if given != found => Err(InputProblem::ColumnCount { given, found }),
        _ => Ok(given.iter().map(|name| (name.clone(), false)).collect()),
    }
}

/// Returns the index of this name, or else of the only one that differs in case and separators, as `order_id` does from `Order ID`.
fn find_name<'a>(known: impl Iterator<Item = &'a String> + Clone, name: &str) -> Option<usize> {
    let letters = |name: &str| name.to_lowercase().replace([' ', '_', '-'], "");
    known.clone().position(|known| known == name).or_else(|| {
        let wanted = letters(name);
        let mut similar = known.enumerate().filter(|(_, known)| letters(known) == wanted);
        similar.next().filter(|_| similar.next().is_none()).map(|(index, _)| index)
    })
}

fn find_field<'a>(fields: &'a [Field], name: &str) -> Option<&'a Field> {
    find_name(fields.iter().map(|field| &field.name), name).map(|index| &fields[index])
}

fn cell_at<'a>(cells: &'a [Cow<'_, str>], index: usize) -> &'a str {
    cells.get(index).map_or("", |cell| cell)
}

fn write_string(json: &mut Vec<u8>, text: &str) {
    serde_json::to_writer(json, text).expect("a string can be written to memory");
}

fn list<'a>(mut names: impl Iterator<Item = &'a String>) -> String {
    let listed: Vec<_> = names.by_ref().take(LISTED_NAMES_MAX).map(|name| excerpt(name.as_bytes())).collect();
    listed.join(", ") + if names.next().is_some() { ", …" } else { "" }
}
