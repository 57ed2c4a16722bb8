//! Writes records to standard output, up to the limit of `--count`. A record that can't be decoded is reported on standard error instead,
//! and also counts toward the limit.

use std::io::{self, Write as _};

use bytes::{BufMut as _, BytesMut};
use klamm_client::{Fetched, Record, TopicPartition, json};
use klamm_env::StdoutWriter;
use klamm_registry_client::Decoder;

use super::{frame_hint::FrameHint, local_filter::LocalFilter};
use crate::cli::{CliError, format::Format, say::print_stderr};

/// The buffer is flushed when it reaches this size.
const BUFFER_BYTES: usize = 64 << 10;

/// Formats records, and buffers them for standard output.
pub(super) struct Printer {
    stdout: StdoutWriter,
    buffer: BytesMut,
    /// The record format. `None` selects JSON.
    format: Option<Format>,
    decoder: Option<Decoder>,
    frame_hint: FrameHint,
    records_left: Option<u64>,
    local_filter: Option<LocalFilter>,
    undecoded: usize,
    /// Whether a group would be done with a record that is passed. The printer then stops at one whose schema may still come.
    has_group: bool,
}

impl Printer {
    pub(super) fn new(
        format: Option<Format>,
        decoder: Option<Decoder>,
        frame_hint: FrameHint,
        count: Option<u64>,
        has_group: bool,
    ) -> io::Result<Self> {
        Ok(Self {
            stdout: StdoutWriter::new()?,
            buffer: BytesMut::new(),
            format,
            decoder,
            frame_hint,
            records_left: count,
            local_filter: None,
            undecoded: 0,
            has_group,
        })
    }

    /// Makes the printer skip the records that `filter` does not admit.
    pub(super) fn set_local_filter(&mut self, filter: Option<LocalFilter>) {
        self.local_filter = filter;
    }

    /// Returns the number of records that could not be decoded.
    pub(super) fn undecoded(&self) -> usize {
        self.undecoded
    }

    pub(super) fn stdout_is_pipe(&self) -> bool {
        self.stdout.stdout_is_pipe()
    }

    /// Returns the number of records left before the limit, or `usize::MAX` without a limit.
    pub(super) fn remaining(&self) -> usize {
        self.records_left.and_then(|left| usize::try_from(left).ok()).unwrap_or(usize::MAX)
    }

    /// Returns true if the limit of `--count` is reached.
    pub(super) fn is_at_limit(&self) -> bool {
        self.records_left == Some(0)
    }

    /// Returns true if the limit is reached, or the reader has closed standard output.
    pub(super) fn is_done(&self) -> io::Result<bool> {
        Ok(self.is_at_limit() || self.stdout.is_closed()?)
    }

    /// Writes the records up to the limit. The last ones may stay in the buffer until the next [`Printer::flush`].
    pub(super) async fn print(&mut self, fetched: &Fetched) -> Result<(), CliError> {
        for record in &fetched.records {
            if self.is_at_limit() {
                break;
            }
            if let Err(error) = self.add(&fetched.of, record).await {
                // Write the valid records that precede the failed one.
                self.flush().await?;
                return Err(error);
            }
            if self.buffer.len() >= BUFFER_BYTES {
                self.flush().await?;
            }
        }
        Ok(())
    }

    /// Writes the buffered records. Cancel-safe.
    pub(super) async fn flush(&mut self) -> io::Result<()> {
        self.stdout.write(&mut self.buffer).await
    }

    /// Buffers a record for `Printer::deliver`. Returns false if it can't be decoded. If the future is dropped, nothing is buffered.
    pub(super) async fn add(
        &mut self,
        partition: &TopicPartition,
        record: &Record,
    ) -> Result<bool, CliError> {
        if let Some(filter) = &self.local_filter
            && !Box::pin(filter.admits(record)).await?
        {
            return Ok(true);
        }
        let decoded = match &self.decoder {
            Some(decoder) => Some(decoder.decode(record).await?),
            None => {
                self.frame_hint.observe(record).await;
                None
            }
        };
        self.records_left = self.records_left.map(|left| left - 1);
        let mut out = (&mut self.buffer).writer();
        match (decoded, &self.format) {
            (Some(decoded), _) if !decoded.failures.is_empty() => {
                for (side, error) in &decoded.failures {
                    print_stderr(format_args!(
                        "klamm: {partition}, offset {}: can't decode the {}: {error}",
                        record.offset,
                        side.name()
                    ));
                }
                if decoded.lacks_schema && self.has_group {
                    return Err(CliError::failed(
                        "the group stays at that record until the registry has its schema; a run without --decode passes it",
                    ));
                }
                self.undecoded += 1;
                return Ok(false);
            }
            (Some(decoded), Some(format)) => format.write(&mut out, partition, &decoded.record)?,
            (Some(decoded), None) => writeln!(out, "{}", decoded.into_json(partition))?,
            (None, Some(format)) => format.write(&mut out, partition, record)?,
            (None, None) => writeln!(out, "{}", json::write(partition, record))?,
        }
        Ok(true)
    }

    /// Writes the buffered records, and waits until the reader has read them. Cancel-safe.
    pub(super) async fn deliver(&mut self) -> io::Result<()> {
        self.stdout.deliver(&mut self.buffer).await
    }
}
