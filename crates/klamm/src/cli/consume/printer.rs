//! Writes records to standard output, up to a count.

use std::io::{self, Write as _};

use bytes::{BufMut as _, BytesMut};
use klamm_client::{Fetched, Record, TopicPartition, json};

use super::outlet::Outlet;
use crate::cli::format::Format;

/// So much is written at a time.
const BUFFER_BYTES: usize = 64 << 10;

/// Writes records.
pub(super) struct Printer {
    outlet: Outlet,
    buffer: BytesMut,
    /// `None` is JSON.
    format: Option<Format>,
    left: Option<u64>,
}

impl Printer {
    pub(super) fn new(format: Option<Format>, count: Option<u64>) -> io::Result<Self> {
        Ok(Self { outlet: Outlet::new()?, buffer: BytesMut::new(), format, left: count })
    }

    /// Whether standard output is a pipe.
    pub(super) fn is_pipe(&self) -> bool {
        self.outlet.is_pipe()
    }

    /// How many more records it writes.
    pub(super) fn room(&self) -> usize {
        self.left.and_then(|left| usize::try_from(left).ok()).unwrap_or(usize::MAX)
    }

    /// Whether the count is reached.
    pub(super) fn is_full(&self) -> bool {
        self.left == Some(0)
    }

    /// Whether there is no more to write: the count is reached, or nobody reads.
    pub(super) fn is_done(&self) -> io::Result<bool> {
        Ok(self.is_full() || self.outlet.is_closed()?)
    }

    /// Writes the records up to the count; the last of them maybe with the next [`Printer::flush`].
    pub(super) async fn print(&mut self, fetched: &Fetched) -> io::Result<()> {
        for record in &fetched.records {
            if self.is_full() {
                break;
            }
            self.add(&fetched.of, record)?;
            if self.buffer.len() >= BUFFER_BYTES {
                self.flush().await?;
            }
        }
        Ok(())
    }

    /// Writes what is left. Dropping the future loses nothing.
    pub(super) async fn flush(&mut self) -> io::Result<()> {
        self.outlet.write(&mut self.buffer).await
    }

    /// Adds a record that [`Printer::hand_over`] gives to the reader.
    pub(super) fn add(&mut self, of: &TopicPartition, record: &Record) -> io::Result<()> {
        self.left = self.left.map(|left| left - 1);
        let mut out = (&mut self.buffer).writer();
        match &self.format {
            Some(format) => format.write(&mut out, of, record),
            None => writeln!(out, "{}", json::write(of, record)),
        }
    }

    /// Writes what was added, and waits until the reader has taken it. Dropping the future loses nothing.
    pub(super) async fn hand_over(&mut self) -> io::Result<()> {
        self.outlet.hand_over(&mut self.buffer).await
    }
}
