//! Sends the rows of a query that runs: as DataRows, or as the data of a `COPY`. Its warnings follow the last row.

use std::{collections::BTreeSet, mem::take};

use bytes::{Bytes, BytesMut};
use datafusion::arrow::{array::RecordBatch, datatypes::SchemaRef};
use klamm_sql::Answer;
use pgwire::{
    error::PgWireResult,
    messages::{
        PgWireBackendMessage as Told,
        copy::{CopyData, CopyDone, CopyOutResponse},
        data::DataRow,
        extendedquery::PortalSuspended,
    },
};

use crate::{
    copy::{BINARY_TRAILER, Form, Layout},
    encode::{self, Column},
    types,
    wire::{Output, of_sql},
};

pub(crate) struct Cursor {
    answer: Answer,
    unsent: Option<RecordBatch>,
    /// The columns that have lost nanoseconds.
    cut: BTreeSet<String>,
}

impl Cursor {
    pub(crate) fn new(answer: Answer) -> Self {
        Self { answer, unsent: None, cut: BTreeSet::new() }
    }

    pub(crate) fn schema(&self) -> &SchemaRef {
        self.answer.schema()
    }

    /// `codes` are the formats of a Bind.
    pub(crate) async fn send(
        &mut self,
        codes: &[i16],
        rows_max: usize,
        output: &mut Output,
    ) -> PgWireResult<()> {
        let (formats, mut sent) = (types::formats(codes, self.schema().fields().len())?, 0);
        let framed = |columns: &[Column], row| {
            let mut out = Vec::new();
            columns.iter().try_for_each(|column| column.framed(row, &mut out)).map(|()| out)
        };
        while sent < rows_max {
            let Some(rows) = self.next(rows_max - sent, formats.clone(), framed).await? else {
                return self.end(&format!("SELECT {sent}"), output).await;
            };
            sent += rows.len();
            for row in rows {
                output
                    .add(Told::DataRow(DataRow::new(BytesMut::from(Bytes::from(row)), formats.len() as i16)))
                    .await?;
            }
        }
        output.add(Told::PortalSuspended(PortalSuspended::new())).await
    }

    /// As in PostgreSQL, each row is a message, and the binary header is part of the first. ADBC depends on that.
    pub(crate) async fn copy(mut self, layout: &Layout, output: &mut Output) -> PgWireResult<()> {
        let (width, is_binary) = (self.schema().fields().len(), layout.form == Form::Binary);
        let response = CopyOutResponse::new(is_binary.into(), width as i16, vec![is_binary.into(); width]);
        output.add(Told::CopyOutResponse(response)).await?;
        let data = |bytes: Vec<u8>| Told::CopyData(CopyData::new(bytes.into()));
        let (mut header, mut sent) =
            (layout.header(self.schema().fields().iter().map(|field| field.name().as_str())), 0);
        if !is_binary && !header.is_empty() {
            output.add(data(take(&mut header))).await?;
        }
        loop {
            let own = layout.clone();
            let write = move |columns: &[Column], row| own.row(columns, row);
            let Some(rows) = self.next(usize::MAX, vec![is_binary; width], write).await? else { break };
            sent += rows.len();
            for row in rows {
                output.add(data([take(&mut header), row].concat())).await?;
            }
        }
        if is_binary {
            output.add(data([&header, BINARY_TRAILER].concat())).await?;
        }
        output.add(Told::CopyDone(CopyDone::new())).await?;
        self.end(&format!("COPY {sent}"), output).await
    }

    /// Up to `rows_max` rows, each as `write` gives it.
    async fn next(
        &mut self,
        rows_max: usize,
        formats: Vec<bool>,
        write: impl Fn(&[Column], usize) -> PgWireResult<Vec<u8>> + Send + 'static,
    ) -> PgWireResult<Option<Vec<Vec<u8>>>> {
        let next = if self.unsent.is_some() {
            self.unsent.take()
        } else {
            self.answer.next().await.map_err(of_sql)?
        };
        let Some(rows) = next else { return Ok(None) };
        let count = rows.num_rows().min(rows_max);
        self.unsent = (count < rows.num_rows()).then(|| rows.slice(count, rows.num_rows() - count));
        let encoded = self.answer.aside(move || {
            let columns = encode::columns(&rows.slice(0, count), &formats)?;
            let written = (0..count).map(|row| write(&columns, row)).collect::<PgWireResult<_>>()?;
            let cut: Vec<_> = columns.into_iter().filter(Column::was_cut).map(|column| column.name).collect();
            PgWireResult::Ok((written, cut))
        });
        let (written, cut) = encoded.await.map_err(of_sql)??;
        self.cut.extend(cut);
        Ok(Some(written))
    }

    async fn end(&self, tag: &str, output: &mut Output) -> PgWireResult<()> {
        for name in &self.cut {
            output.warn(&format!("the column {name} is cut to microseconds, as PostgreSQL has no finer times; cast it to text for all digits")).await?;
        }
        output.complete(tag, self.answer.warnings()).await
    }
}
