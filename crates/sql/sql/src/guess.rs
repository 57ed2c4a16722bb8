//! Tracks the assumptions that a statement makes about its data, such as inferred column types, and whether the data has disproved them
//! (`docs/adr/0041`).
//!
//! Contract: a statement is retried only while no row has reached its caller and nothing has been written. Each retry has more information
//! than the attempt before it. A scan that finds a misfit (a value that its inferred column can't hold) first widens the cached columns, so
//! that the next lookup of its table returns wider ones, and then fails with `TypeAssumptions::retry_error`.

use std::{
    fmt,
    mem::{replace, take},
};

use datafusion::error::{DataFusionError, Result};
use futures_util::future::BoxFuture;
use klamm_sql_core::exact::OverflowRetry;
use parking_lot::Mutex;

use crate::ErrorKind;

/// The current statement's assumptions about column types, which decide whether the statement is retried.
#[derive(Default)]
pub(crate) struct TypeAssumptions(Mutex<State>, OverflowRetry);

#[derive(Default)]
struct State {
    /// Once set, this applies to all later attempts of the statement.
    keeps_times_as_text: bool,
    attempt: Attempt,
}

#[derive(Default)]
struct Attempt {
    can_retry: bool,
    writes: bool,
    has_inferred_columns: bool,
    has_inferred_times: bool,
    takes_all_fields: bool,
    needs_retry: bool,
    /// Inference passes to run before a retry. Each reads all the data that one scan would, and widens the columns to fit it.
    passes: Vec<BoxFuture<'static, Result<()>>>,
}

impl fmt::Debug for TypeAssumptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TypeAssumptions")
    }
}

impl TypeAssumptions {
    /// Records that a table's columns are inferred from a sample. `has_times` is true if some strings were inferred as timestamps.
    pub(crate) fn record_inferred_columns(&self, has_times: bool) {
        let attempt = &mut self.0.lock().attempt;
        attempt.has_inferred_columns = true;
        attempt.has_inferred_times |= has_times;
    }

    /// Returns true if any table's columns are inferred. A query then buffers its first rows, so that it can still be retried.
    pub(crate) fn has_inferred_columns(&self) -> bool {
        self.0.lock().attempt.has_inferred_columns
    }

    /// Returns true if inferred timestamps must be read as text, because the statement uses them as text.
    pub(crate) fn keeps_times_as_text(&self) -> bool {
        self.0.lock().keeps_times_as_text
    }

    /// Returns true if this attempt reads some strings of a table as timestamps.
    pub(crate) fn reads_text_as_times(&self) -> bool {
        let state = self.0.lock();
        state.attempt.has_inferred_times && !state.keeps_times_as_text
    }

    /// Makes later attempts read inferred timestamps as text, and returns the error that fails the current attempt.
    pub(crate) fn retry_with_times_as_text(&self) -> DataFusionError {
        self.0.lock().keeps_times_as_text = true;
        self.retry_error("the statement uses inferred times as text; declare the columns".to_owned(), None)
    }

    /// Records that the statement needs every field, because it has a `*` or returns entire objects.
    pub(crate) fn record_takes_all_fields(&self) {
        self.0.lock().attempt.takes_all_fields = true;
    }

    /// Returns true if the statement needs every field, so that a field which inference missed would be missing from the result. Valid once
    /// the statement is planned.
    pub(crate) fn takes_all_fields(&self) -> bool {
        self.0.lock().attempt.takes_all_fields
    }

    /// Returns the state of the assumption that no sum or other result overflows DataFusion's default types.
    pub(crate) fn overflow_retry(&self) -> &OverflowRetry {
        &self.1
    }

    /// Records that the statement is about to write.
    pub(crate) fn mark_as_writing(&self) {
        self.1.forbid_retry();
        self.0.lock().attempt.writes = true;
    }

    /// Returns true if the statement writes, so that it can't be retried once it executes. `TableProvider::scan` then validates all of its
    /// data first.
    pub(crate) fn writes(&self) -> bool {
        self.0.lock().attempt.writes
    }

    /// Requests a retry, if one is still allowed, because a table's columns were widened. `pass` runs before the retry, unless it is the
    /// first retry.
    pub(crate) fn request_retry(&self, pass: Option<BoxFuture<'static, Result<()>>>) {
        let attempt = &mut self.0.lock().attempt;
        if attempt.can_retry {
            attempt.needs_retry = true;
            attempt.passes.extend(pass);
        }
    }

    /// Requests a retry, and returns the error that fails this attempt. The caller sees `message` if no retry follows, so it must name the
    /// column, the location and the remedy.
    pub(crate) fn retry_error(
        &self,
        message: String,
        pass: Option<BoxFuture<'static, Result<()>>>,
    ) -> DataFusionError {
        self.request_retry(pass);
        ErrorKind::Invalid.with_message(message)
    }

    /// Disallows further retries of the statement. Returns false if a retry was already requested, in which case this attempt is invalid.
    pub(crate) fn stop_retrying(&self) -> bool {
        let attempt = &mut self.0.lock().attempt;
        attempt.can_retry = false;
        if !attempt.needs_retry {
            self.1.forbid_retry();
        }
        !attempt.needs_retry
    }

    /// Clears all assumptions, for a new statement.
    pub(crate) fn reset(&self) {
        // Bind the old state, so that its passes are dropped after the lock is released.
        let _state = take(&mut *self.0.lock());
    }

    /// Starts an attempt. `can_retry` is true if another attempt may follow it.
    pub(crate) fn start_attempt(&self, can_retry: bool) {
        // Bind the old attempt, so that its passes are dropped after the lock is released.
        let _earlier = replace(&mut self.0.lock().attempt, Attempt { can_retry, ..Attempt::default() });
    }

    /// Prepares a retry after a failed attempt, and returns the inference passes for it. Returns `None` if a retry is not allowed or would
    /// also fail.
    pub(crate) fn prepare_retry(
        &self,
        error: Option<&DataFusionError>,
    ) -> Option<Vec<BoxFuture<'static, Result<()>>>> {
        let state = &mut *self.0.lock();
        if state.attempt.needs_retry {
            return Some(take(&mut state.attempt.passes));
        }
        let error = error.filter(|_| state.attempt.can_retry)?;
        if self.1.should_retry_after(error) {
            return Some(Vec::new());
        }
        if state.attempt.has_inferred_times && !state.keeps_times_as_text && uses_time_as_text(error) {
            state.keeps_times_as_text = true;
            return Some(Vec::new());
        }
        None
    }
}

/// Returns true if a statement failed because it uses a timestamp as text. DataFusion and Arrow name the offending type only in their
/// messages.
fn uses_time_as_text(error: &DataFusionError) -> bool {
    let message = error.to_string();
    message.contains("Timestamp(") || message.contains("Error parsing timestamp")
}
