//! What a statement has assumed about its data, and whether the data have proved that wrong (`docs/adr/0041`).
//!
//! Contract: a statement runs again only while no row has reached its caller, and nothing was written. Each further attempt knows more.
//! A scan that meets a misfit first learns from it, so that the next lookup of its table has wider columns, and then fails with [`Guesses::refuted`].

use std::{
    fmt,
    mem::{replace, take},
};

use datafusion::error::{DataFusionError, Result};
use futures_util::future::BoxFuture;
use klamm_sql_core::exact::Widening;
use parking_lot::Mutex;

use crate::ErrorKind;

/// The assumptions of the current statement.
#[derive(Default)]
pub(crate) struct Guesses(Mutex<State>, Widening);

#[derive(Default)]
struct State {
    /// These hold for all attempts.
    keeps_times_as_text: bool,
    attempt: Attempt,
}

#[derive(Default)]
struct Attempt {
    is_open: bool,
    writes: bool,
    has_inferred: bool,
    has_inferred_times: bool,
    takes_all_fields: bool,
    is_refuted: bool,
    /// Each reads all that a scan would, and learns from it.
    passes: Vec<BoxFuture<'static, Result<()>>>,
}

impl fmt::Debug for Guesses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Guesses")
    }
}

impl Guesses {
    /// A table's columns are inferred from a sample. `has_times` if some texts are read as timestamps.
    pub(crate) fn note_inferred(&self, has_times: bool) {
        let attempt = &mut self.0.lock().attempt;
        attempt.has_inferred = true;
        attempt.has_inferred_times |= has_times;
    }

    /// Whether any table's columns are inferred. Then a query holds its first rows back.
    pub(crate) fn has_inferred(&self) -> bool {
        self.0.lock().attempt.has_inferred
    }

    /// Whether inferred times are to stay text, since the statement uses them as text.
    pub(crate) fn keeps_times_as_text(&self) -> bool {
        self.0.lock().keeps_times_as_text
    }

    /// Whether some texts of a table are read as timestamps.
    pub(crate) fn reads_times(&self) -> bool {
        let state = self.0.lock();
        state.attempt.has_inferred_times && !state.keeps_times_as_text
    }

    /// The error that ends this attempt, so that the next one has times as text.
    pub(crate) fn needs_times_as_text(&self) -> DataFusionError {
        self.0.lock().keeps_times_as_text = true;
        self.refuted("the statement uses inferred times as text; declare the columns".to_owned(), None)
    }

    /// The statement has a `*`, or gives whole objects.
    pub(crate) fn note_takes_all_fields(&self) {
        self.0.lock().attempt.takes_all_fields = true;
    }

    /// Whether a field that the inference lacks is missing from the result. It is known once the statement is planned.
    pub(crate) fn takes_all_fields(&self) -> bool {
        self.0.lock().attempt.takes_all_fields
    }

    /// The guess that DataFusion's types hold all sums and results.
    pub(crate) fn widening(&self) -> &Widening {
        &self.1
    }

    /// The statement is about to write.
    pub(crate) fn note_writes(&self) {
        self.1.close();
        self.0.lock().attempt.writes = true;
    }

    /// Whether the statement can't run again once it has begun. Then `TableProvider::scan` checks all of its data first.
    pub(crate) fn writes(&self) -> bool {
        self.0.lock().attempt.writes
    }

    /// Asks for another attempt, since a table has wider columns by now. `pass` runs before it if this is not the first time.
    pub(crate) fn revise(&self, pass: Option<BoxFuture<'static, Result<()>>>) {
        let attempt = &mut self.0.lock().attempt;
        if attempt.is_open {
            attempt.is_refuted = true;
            attempt.passes.extend(pass);
        }
    }

    /// The same, and the error that ends this attempt. The caller sees it if there is no other: it has the column, the place and the remedy.
    pub(crate) fn refuted(
        &self,
        message: String,
        pass: Option<BoxFuture<'static, Result<()>>>,
    ) -> DataFusionError {
        self.revise(pass);
        ErrorKind::Invalid.because(message)
    }

    /// From now on the statement does not run again. False if it has to.
    pub(crate) fn close(&self) -> bool {
        let attempt = &mut self.0.lock().attempt;
        attempt.is_open = false;
        if !attempt.is_refuted {
            self.1.close();
        }
        !attempt.is_refuted
    }

    /// Forgets all.
    pub(crate) fn reset(&self) {
        // The passes are dropped outside of the lock.
        let _state = take(&mut *self.0.lock());
    }

    /// Begins an attempt. `is_open` if another may follow.
    pub(crate) fn begin(&self, is_open: bool) {
        // The passes are dropped outside of the lock.
        let _earlier = replace(&mut self.0.lock().attempt, Attempt { is_open, ..Attempt::default() });
    }

    /// Prepares another attempt after a failed one. None if it would fail, too.
    pub(crate) fn next(
        &self,
        error: Option<&DataFusionError>,
    ) -> Option<Vec<BoxFuture<'static, Result<()>>>> {
        let state = &mut *self.0.lock();
        if state.attempt.is_refuted {
            return Some(take(&mut state.attempt.passes));
        }
        let error = error.filter(|_| state.attempt.is_open)?;
        if self.1.widens_after(error) {
            return Some(Vec::new());
        }
        if state.attempt.has_inferred_times && !state.keeps_times_as_text && uses_time_as_text(error) {
            state.keeps_times_as_text = true;
            return Some(Vec::new());
        }
        None
    }
}

/// Whether a statement failed because it uses a timestamp as text. DataFusion and Arrow name the offending type only in their messages.
fn uses_time_as_text(error: &DataFusionError) -> bool {
    let message = error.to_string();
    message.contains("Timestamp(") || message.contains("Error parsing timestamp")
}
