//! The loop that runs a statement again when the data prove its guesses wrong.
//!
//! Contract: that of `guess`. A statement has a bounded number of attempts.

use datafusion::error::{DataFusionError, Result};
use futures_util::future::BoxFuture;

use crate::{Error, ErrorKind, scope::Scope, topic::TopicTable};

/// Widening takes a few steps at most: a whole number, a double, a decimal, text.
const ATTEMPTS_MAX: u32 = 8;

/// Whether DataFusion has found text where it needs another type. It names the offending type only in its message.
fn is_about_text(error: &DataFusionError) -> bool {
    let root = error.find_root();
    matches!(root, DataFusionError::Plan(_) | DataFusionError::Internal(_) | DataFusionError::Execution(_))
        && root.message().contains("Utf8")
}

impl Scope {
    /// Calls `attempt` until its assumptions hold. It calls [`Guesses::stop_retrying`](crate::guess::Guesses::stop_retrying) before it writes rows that it can't take back.
    pub(crate) async fn attempts<'a, T>(
        &'a self,
        attempt: impl Fn() -> BoxFuture<'a, Result<T>>,
    ) -> Result<T> {
        let (guesses, mut error_with_times) = (&self.progress.guesses, None);
        guesses.reset();
        guesses.widening().allow_retry();
        for number in 1.. {
            self.start_statement();
            guesses.start_attempt(number < ATTEMPTS_MAX);
            let (had_times, outcome) = (!guesses.keeps_times_as_text(), attempt().await);
            if outcome.is_ok() && guesses.stop_retrying() {
                if !had_times {
                    self.progress.warnings.note("the statement uses times as text, so all inferred times are read and compared as text");
                }
                return outcome;
            }
            let Some(passes) = guesses.prepare_retry(outcome.as_ref().err()) else {
                // If text does not fit either, the statement has meant the times.
                return outcome.map_err(|error| match error_with_times {
                    _ if !is_about_text(&error) => error,
                    Some(first) => first,
                    None => self.explained(error),
                });
            };
            match outcome {
                Err(error) if had_times && guesses.keeps_times_as_text() => error_with_times = Some(error),
                other => drop(other),
            }
            for pass in passes.into_iter().filter(|_| number > 1) {
                pass.await?;
            }
        }
        unreachable!("the last attempt is not open")
    }

    /// Adds to an error about a text why inferred columns are text.
    fn explained(&self, error: DataFusionError) -> DataFusionError {
        if !self.progress.guesses.has_inferred() {
            return error;
        }
        let tables: Vec<_> = self.resolved.lock().tables.values().cloned().collect();
        let topics = tables.iter().filter_map(|table| table.downcast_ref::<TopicTable>());
        let mut reasons: Vec<_> = topics.flat_map(TopicTable::mixed_type_explanations).take(3).collect();
        if reasons.is_empty() {
            reasons.push("an inferred column is text if its values have several types".to_owned());
        }
        let message = Error::from(error).message;
        ErrorKind::Invalid.because(format!(
            "{}; {}. `try_cast(c AS DOUBLE)` gives NULL for the values that are no numbers",
            message
                .trim_start_matches("Internal error: ")
                .lines()
                .next()
                .unwrap_or_default()
                .trim_end_matches('.'),
            reasons.join("; ")
        ))
    }
}
