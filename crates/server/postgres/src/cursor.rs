//! Streams the rows of a running query, as DataRow messages or as the data of a `COPY`. The query's warnings follow the last row.

use std::{collections::BTreeSet, mem::take};

use bytes::{Bytes, BytesMut};
use datafusion::arrow::{array::RecordBatch, datatypes::SchemaRef};
use klamm_sql::{Answer, Statement};
use pgwire::{
    error::PgWireResult,
    messages::{
        PgWireBackendMessage as BackendMessage,
        copy::{CopyData, CopyDone, CopyOutResponse},
        data::DataRow,
        extendedquery::PortalSuspended,
    },
};

use crate::{
    copy::{BINARY_TRAILER, CopyFormat, CopyLayout},
    encode::{self, ColumnEncoder},
    local::command_tag,
    types,
    wire::{MessageWriter, sql_to_wire_error},
};

pub(crate) struct Cursor {
    result: Answer,
    unsent_rows: Option<RecordBatch>,
    /// The statement, if it is a write with `RETURNING`.
    pub(crate) write: Option<Statement>,
    /// The names of the columns in which a value was truncated to microseconds.
    truncated_columns: BTreeSet<String>,
}

impl Cursor {
    pub(crate) fn new(result: Answer) -> Self {
        Self { result, unsent_rows: None, write: None, truncated_columns: BTreeSet::new() }
    }

    pub(crate) fn schema(&self) -> &SchemaRef {
        self.result.schema()
    }

    /// Sends up to `rows_max` rows, followed by CommandComplete or PortalSuspended. `codes` are the result format codes of the Bind
    /// message.
    pub(crate) async fn send(
        &mut self,
        codes: &[i16],
        rows_max: usize,
        output: &mut MessageWriter,
    ) -> PgWireResult<()> {
        let (formats, mut sent) = (types::binary_flags(codes, self.schema().fields().len())?, 0);
        let encode_row = |columns: &[ColumnEncoder], row| {
            let mut out = Vec::new();
            columns.iter().try_for_each(|column| column.write_length_prefixed(row, &mut out)).map(|()| out)
        };
        while sent < rows_max {
            let Some(rows) = self.next_rows(rows_max - sent, formats.clone(), encode_row).await? else {
                let tag = self
                    .write
                    .as_ref()
                    .map_or_else(|| format!("SELECT {sent}"), |write| command_tag(write, sent as u64));
                return self.finish(&tag, output).await;
            };
            sent += rows.len();
            for row in rows {
                output
                    .enqueue(BackendMessage::DataRow(DataRow::new(
                        BytesMut::from(Bytes::from(row)),
                        formats.len() as i16,
                    )))
                    .await?;
            }
        }
        output.enqueue(BackendMessage::PortalSuspended(PortalSuspended::new())).await
    }

    /// Sends all rows as the data of a `COPY … TO STDOUT`. As in PostgreSQL, each row is one message, and the binary header is part of the
    /// first. ADBC depends on that.
    pub(crate) async fn send_copy_data(
        mut self,
        layout: &CopyLayout,
        output: &mut MessageWriter,
    ) -> PgWireResult<()> {
        let (width, is_binary) = (self.schema().fields().len(), layout.format == CopyFormat::Binary);
        let response = CopyOutResponse::new(is_binary.into(), width as i16, vec![is_binary.into(); width]);
        output.enqueue(BackendMessage::CopyOutResponse(response)).await?;
        let data = |bytes: Vec<u8>| BackendMessage::CopyData(CopyData::new(bytes.into()));
        let (mut header, mut sent) =
            (layout.encode_header(self.schema().fields().iter().map(|field| field.name().as_str())), 0);
        if !is_binary && !header.is_empty() {
            output.enqueue(data(take(&mut header))).await?;
        }
        loop {
            let row_layout = layout.clone();
            let write = move |columns: &[ColumnEncoder], row| row_layout.encode_row(columns, row);
            let Some(rows) = self.next_rows(usize::MAX, vec![is_binary; width], write).await? else { break };
            sent += rows.len();
            for row in rows {
                output.enqueue(data([take(&mut header), row].concat())).await?;
            }
        }
        if is_binary {
            output.enqueue(data([&header, BINARY_TRAILER].concat())).await?;
        }
        output.enqueue(BackendMessage::CopyDone(CopyDone::new())).await?;
        self.finish(&format!("COPY {sent}"), output).await
    }

    /// Returns up to `rows_max` rows, each encoded by `write`, or `None` at the end of the result.
    async fn next_rows(
        &mut self,
        rows_max: usize,
        formats: Vec<bool>,
        write: impl Fn(&[ColumnEncoder], usize) -> PgWireResult<Vec<u8>> + Send + 'static,
    ) -> PgWireResult<Option<Vec<Vec<u8>>>> {
        let next = if self.unsent_rows.is_some() {
            self.unsent_rows.take()
        } else {
            self.result.next().await.map_err(sql_to_wire_error)?
        };
        let Some(rows) = next else { return Ok(None) };
        let count = rows.num_rows().min(rows_max);
        self.unsent_rows = (count < rows.num_rows()).then(|| rows.slice(count, rows.num_rows() - count));
        let encoded = self.result.aside(move || {
            let columns = encode::column_encoders(&rows.slice(0, count), &formats)?;
            let written = (0..count).map(|row| write(&columns, row)).collect::<PgWireResult<_>>()?;
            let truncated: Vec<_> =
                columns.into_iter().filter(ColumnEncoder::lost_nanos).map(|column| column.name).collect();
            PgWireResult::Ok((written, truncated))
        });
        let (written, truncated) = encoded.await.map_err(sql_to_wire_error)??;
        self.truncated_columns.extend(truncated);
        Ok(Some(written))
    }

    async fn finish(&self, tag: &str, output: &mut MessageWriter) -> PgWireResult<()> {
        for name in &self.truncated_columns {
            output.warn(&format!("the column {name} is cut to microseconds, as PostgreSQL has no finer times; cast it to text for all digits")).await?;
        }
        output.complete_command(tag, self.result.warnings()).await
    }
}
