//! Limits the size of responses to repeated and unknown names. Kafka responds to a name each time that a request repeats it, so a few more
//! bytes in the request can add the same megabyte to the response again.
//!
//! The repeated entries may take four times the size of the request's frame plus 1 MiB. A request that exceeds this closes its connection.
//! So does a request that names very many unknown partitions: the number of existing partitions is bounded by what this broker has, but the
//! number of unknown ones is not.

use std::{collections::HashSet, hash::Hash};

use crate::request::context::{Incoming, NoResponse};

/// The response entries for repeated names may take this multiple of the request's size, plus `REPEAT_BUDGET_EXTRA_BYTES`.
const REPEAT_BUDGET_REQUEST_SIZE_FACTOR: usize = 4;
const REPEAT_BUDGET_EXTRA_BYTES: usize = 1 << 20;

/// The maximum number of unknown partitions in one request. Each one's response entry takes far more memory than its name.
pub(crate) const UNKNOWN_PARTITIONS_MAX: usize = 10_000;

/// Counts the unknown partitions that a request names, to enforce their limit.
#[derive(Default)]
pub(crate) struct UnknownPartitionCounter(usize);

impl UnknownPartitionCounter {
    /// Counts one more unknown partition. If that exceeds the limit, returns an error that closes the connection.
    pub(crate) fn count_one(&mut self) -> Result<(), NoResponse> {
        if self.0 == UNKNOWN_PARTITIONS_MAX {
            let reason = format!("a request names more than {UNKNOWN_PARTITIONS_MAX} unknown partitions");
            return Err(NoResponse::Close(reason));
        }
        self.0 += 1;
        Ok(())
    }
}

/// The names that a response already covers, and the bytes that it may still spend on repeated names.
pub(crate) struct RepeatedNameBudget<N> {
    seen: HashSet<N>,
    left_bytes: usize,
}

impl<N: Eq + Hash> RepeatedNameBudget<N> {
    pub(crate) fn of(incoming: &Incoming) -> Self {
        Self {
            seen: HashSet::new(),
            left_bytes: REPEAT_BUDGET_REQUEST_SIZE_FACTOR * incoming.frame.len() + REPEAT_BUDGET_EXTRA_BYTES,
        }
    }

    /// Records a response entry of `bytes` for `name`. Only repeats are charged; if they exceed the budget, the error closes the
    /// connection.
    pub(crate) fn charge(&mut self, name: N, bytes: usize) -> Result<(), NoResponse> {
        if self.seen.insert(name) {
            return Ok(());
        }
        match self.left_bytes.checked_sub(bytes) {
            Some(left) => self.left_bytes = left,
            None => return Err(NoResponse::Close("a request repeats names; name each once".to_owned())),
        }
        Ok(())
    }
}
