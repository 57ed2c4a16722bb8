//! Derives columns from Hive partition directories such as `year=2026/`.
//!
//! Contract: types are inferred by the rules for CSV, so `zip=01067` is text. For a file outside of a partition, the column is NULL.

use datafusion::{
    arrow::{
        array::{RecordBatch, RecordBatchOptions},
        datatypes::{DataType, Field, Fields, Schema},
    },
    error::Result,
};
use klamm_sql_core::{Warnings, cells::CsvColumnBuilder, infer::Inference};

use super::file::ListedFile;

const NULL_PARTITION_VALUE: &str = "__HIVE_DEFAULT_PARTITION__";

/// Returns the partition columns, with one row for each file. A column in `file_fields` hides a partition column of the same name.
pub(super) fn partition_columns(
    files: &[ListedFile],
    file_fields: &Fields,
    is_text: bool,
    warnings: &Warnings,
) -> Result<RecordBatch> {
    let pairs: Vec<Vec<_>> =
        files.iter().map(|file| partition_key_values(&file.relative_path).collect()).collect();
    let mut names = Vec::new();
    for (name, _) in pairs.iter().flatten() {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    let (mut fields, mut columns) = (Vec::new(), Vec::new());
    for name in names {
        if file_fields.find(name).is_some() {
            warnings.note(&format!(
                "the column {name} is read from the files, and not from the names of their folders"
            ));
            continue;
        }
        let values = pairs.iter().map(|pairs| Some(&*pairs.iter().rfind(|(key, _)| key == name)?.1));
        let values: Vec<_> = values
            .map(|value| value.filter(|value| !value.is_empty() && *value != NULL_PARTITION_VALUE))
            .collect();
        let mut inference = Inference::default();
        values.iter().flatten().for_each(|value| inference.observe_cell(value));
        let field = Field::new(name, if is_text { DataType::Utf8 } else { inference.data_type() }, true);
        let mut cells = CsvColumnBuilder::new(&field, None, values.len());
        values.into_iter().for_each(|value| cells.push(value));
        columns.push(cells.finish()?.0);
        fields.push(field);
    }
    let rows = RecordBatchOptions::new().with_row_count(Some(files.len()));
    Ok(RecordBatch::try_new_with_options(Schema::new(fields).into(), columns, &rows)?)
}

fn partition_key_values(path: &str) -> impl Iterator<Item = (String, String)> {
    let folders = path.rsplit_once('/').map_or("", |(folders, _)| folders).split('/');
    let pairs = folders.filter_map(|folder| folder.split_once('=')).filter(|(name, _)| !name.is_empty());
    pairs.map(|(name, value)| (percent_decode(name), percent_decode(value)))
}

/// Decodes percent escapes such as `%2F`. Returns the text unchanged if the result is not valid UTF-8.
fn percent_decode(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8().map_or_else(|_| text.to_owned(), Into::into)
}
