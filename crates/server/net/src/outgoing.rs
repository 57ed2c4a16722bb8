//! The write queue of a connection: response segments in order, written with as few system calls as the kernel allows.

use std::{
    collections::VecDeque,
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, Bytes};
use klamm_env::Connection;

/// The kernel's limit on the number of slices in one vectored write.
const IO_SLICES_MAX: usize = 1024;
/// A vectored write of up to this many slices uses a stack array, and needs no allocation.
const STACK_SLICES_MAX: usize = 16;
/// A queue whose capacity grew beyond this frees its allocation once it is empty.
const RETAINED_CAPACITY_MAX: usize = 16;

/// Response segments that are not yet written.
#[derive(Debug, Default)]
pub(crate) struct ResponseQueue {
    segments: VecDeque<Bytes>,
    bytes: usize,
}

impl ResponseQueue {
    pub(crate) fn push(&mut self, frame: Vec<Bytes>) {
        for segment in frame {
            if !segment.is_empty() {
                self.bytes += segment.len();
                self.segments.push_back(segment);
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.segments.is_empty()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn segments(&self) -> usize {
        self.segments.len()
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Performs one write and returns the number of bytes written. The queue must not be empty.
    pub(crate) fn poll_write(
        &mut self,
        connection: &mut dyn Connection,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let connection = Pin::new(connection);
        let count = self.segments.len().min(IO_SLICES_MAX);
        let slices = self.segments.iter().map(|segment| IoSlice::new(segment));
        let written = if count == 1 {
            connection.poll_write(cx, &self.segments[0])
        } else if count <= STACK_SLICES_MAX {
            let mut few = [IoSlice::new(&[]); STACK_SLICES_MAX];
            few.iter_mut().zip(slices).for_each(|(slot, slice)| *slot = slice);
            connection.poll_write_vectored(cx, &few[..count])
        } else {
            connection.poll_write_vectored(cx, &slices.take(count).collect::<Vec<_>>())
        };
        let written = ready!(written)?;
        if written == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        self.advance(written);
        Poll::Ready(Ok(written))
    }

    fn advance(&mut self, mut written: usize) {
        self.bytes -= written;
        while written > 0 {
            let first = self.segments.front_mut().expect("no more is written than was given");
            if written < first.len() {
                first.advance(written);
                return;
            }
            written -= first.len();
            self.segments.pop_front();
        }
        if self.segments.is_empty() && self.segments.capacity() > RETAINED_CAPACITY_MAX {
            self.segments = VecDeque::new();
        }
    }
}
