//! Limits the responses to repeated and unknown names. Kafka answers a name each time that a request repeats it, so a
//! few more bytes in the request may ask for the same megabyte again.
//!
//! The repeated answers may take four times the size of the request's frame plus 1 MiB. A request that exceeds this
//! closes its connection. So does a request that names very many unknown partitions: the number of existing
//! partitions is limited by what this broker has, the number of unknown ones is not.

use std::{collections::HashSet, hash::Hash};

use crate::request::context::{Incoming, Stop};

/// What answers to repeated names may take, in sizes of the frame, and beside that.
const FRAMES_MAX: usize = 4;
const BYTES_MAX: usize = 1 << 20;

/// Partitions that are not there, in a request. An answer to each takes far more memory than its name.
const UNKNOWN_MAX: usize = 10_000;

/// How many of those that a request names are not there.
#[derive(Default)]
pub(crate) struct Unknown(usize);

impl Unknown {
    /// Notes one more, unless it is one too many.
    pub(crate) fn one(&mut self) -> Result<(), Stop> {
        if self.0 == UNKNOWN_MAX {
            let why = format!("a request names more than {UNKNOWN_MAX} unknown partitions");
            return Err(Stop::Close(why));
        }
        self.0 += 1;
        Ok(())
    }
}

/// The names that a request was answered.
pub(crate) struct Repeats<N> {
    told: HashSet<N>,
    left_bytes: usize,
}

impl<N: Eq + Hash> Repeats<N> {
    pub(crate) fn of(incoming: &Incoming) -> Self {
        Self { told: HashSet::new(), left_bytes: FRAMES_MAX * incoming.frame.len() + BYTES_MAX }
    }

    /// Notes that a name is answered with so many bytes, unless that is too much to be told again.
    pub(crate) fn tell(&mut self, name: N, bytes: usize) -> Result<(), Stop> {
        if self.told.insert(name) {
            return Ok(());
        }
        match self.left_bytes.checked_sub(bytes) {
            Some(left) => self.left_bytes = left,
            None => return Err(Stop::Close("a request repeats names; name each once".to_owned())),
        }
        Ok(())
    }
}
