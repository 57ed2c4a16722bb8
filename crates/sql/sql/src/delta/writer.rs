//! Writes rows into new data files of a table. No version refers to them yet, and a vacuum deletes them if none does within a day.
//!
//! Contract: each row satisfies `NOT NULL` and the lengths of `VARCHAR` columns.

use std::{collections::BTreeMap, num::NonZeroU64, sync::Arc};

use datafusion::{
    arrow::{
        array::{ArrayRef, AsArray as _, RecordBatch, StringArray},
        compute::{CastOptions, cast, cast_with_options},
        datatypes::{DataType, Field, SchemaRef},
    },
    error::Result,
    execution::SendableRecordBatchStream,
};
use deltalake_core::{
    DeltaTable,
    datafile::writer::{DeltaWriter, WriterConfig},
    kernel::Add,
    operations::write::WriterStatsConfig,
};
use futures_util::TryStreamExt as _;

use super::{MERGED_FILE_BYTES, TableProperties};
use crate::ErrorKind;

/// The target size of a written file. An index lookup opens one such file, and an `UPDATE` of one row rewrites one.
const TARGET_FILE_BYTES: NonZeroU64 = NonZeroU64::new(2 * MERGED_FILE_BYTES.get()).unwrap();

pub(crate) struct FileWriter {
    writer: DeltaWriter,
    schema: SchemaRef,
    lengths: BTreeMap<String, u64>,
}

impl FileWriter {
    pub(crate) fn new(table: &DeltaTable, schema: SchemaRef, properties: &TableProperties) -> Result<Self> {
        let snapshot = table.snapshot()?;
        let statistics = WriterStatsConfig::from_config(snapshot.snapshot().table_configuration());
        let config = WriterConfig::new(
            Arc::clone(&schema),
            snapshot.metadata().partition_columns().to_vec(),
            Some(properties.writer_properties(&schema)),
            Some(TARGET_FILE_BYTES),
            None,
            statistics.num_indexed_cols,
            statistics.stats_columns,
        );
        let writer = DeltaWriter::new(table.object_store(), config);
        Ok(Self { writer, schema, lengths: properties.lengths.clone() })
    }

    /// Returns the rows as they are stored. Their first columns must be the table's, in its order.
    pub(crate) fn conform(&self, rows: &RecordBatch) -> Result<RecordBatch> {
        let mut columns = Vec::new();
        for (field, column) in self.schema.fields().iter().zip(rows.columns()) {
            if !field.is_nullable() && column.logical_null_count() > 0 {
                let message = format!("the column {} is NOT NULL, and a row has NULL there", field.name());
                return Err(ErrorKind::NullValue.with_message(message));
            }
            let column = match self.lengths.get(field.name()) {
                Some(length) => limit_length(field, column, *length)?,
                None => Arc::clone(column),
            };
            let strict = CastOptions { safe: false, ..CastOptions::default() };
            columns.push(cast_with_options(&column, field.data_type(), &strict)?);
        }
        Ok(RecordBatch::try_new(Arc::clone(&self.schema), columns)?)
    }

    /// Writes rows as for [`Self::conform`], and returns its result.
    pub(crate) async fn write(&mut self, rows: &RecordBatch) -> Result<RecordBatch> {
        let rows = self.conform(rows)?;
        Box::pin(self.writer.write(&rows)).await?;
        Ok(rows)
    }

    pub(crate) async fn write_all(mut self, mut rows: SendableRecordBatchStream) -> Result<Vec<Add>> {
        while let Some(batch) = rows.try_next().await? {
            self.write(&batch).await?;
        }
        self.finish().await
    }

    pub(crate) async fn finish(self) -> Result<Vec<Add>> {
        Ok(Box::pin(self.writer.close()).await?)
    }
}

/// Refuses a text of more than `length` characters, or cuts it if the excess consists of spaces, as the SQL standard says.
fn limit_length(field: &Field, column: &ArrayRef, length: u64) -> Result<ArrayRef> {
    let texts = cast(column, &DataType::Utf8)?;
    let limited = texts.as_string::<i32>().iter().map(|text| {
        let Some(text) = text else { return Ok(None) };
        match text.char_indices().nth(length as usize).map(|(end, _)| text.split_at(end)) {
            None => Ok(Some(text)),
            Some((kept, excess)) if excess.bytes().all(|byte| byte == b' ') => Ok(Some(kept)),
            Some(_) => Err(ErrorKind::TooLong.with_message(format!(
                "a value of {} characters is too long for the column {}, a VARCHAR({length})",
                text.chars().count(),
                field.name()
            ))),
        }
    });
    Ok(Arc::new(limited.collect::<Result<StringArray>>()?))
}
