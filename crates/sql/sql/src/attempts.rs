//! The loop that retries a statement when the data disproves its assumptions, such as inferred column types.
//!
//! Contract: the retry rules are those of the `guess` module. A statement has a bounded number of attempts.

use datafusion::error::{DataFusionError, Result};
use futures_util::future::BoxFuture;

use crate::{Error, ErrorKind, scope::Scope, topic::TopicTable};

/// The maximum number of attempts for one statement. A column widens only a few times: from integer to double, decimal and text.
const ATTEMPTS_MAX: u32 = 8;

/// Returns true if DataFusion found text where it needs another type. It names the offending type only in its message.
fn is_text_type_error(error: &DataFusionError) -> bool {
    let root = error.find_root();
    matches!(root, DataFusionError::Plan(_) | DataFusionError::Internal(_) | DataFusionError::Execution(_))
        && root.message().contains("Utf8")
}

impl Scope {
    /// Calls `attempt` until its assumptions hold. `attempt` must call [`TypeAssumptions::stop_retrying`](crate::guess::TypeAssumptions::stop_retrying)
    /// before it writes rows that cannot be rolled back.
    pub(crate) async fn run_with_retries<'a, T>(
        &'a self,
        attempt: impl Fn() -> BoxFuture<'a, Result<T>>,
    ) -> Result<T> {
        let (guesses, mut error_with_times) = (&self.progress.guesses, None);
        guesses.reset();
        guesses.overflow_retry().allow_retry();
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
                // If the retry with timestamps as text also has a type error, the statement meant them as timestamps, so report the first
                // error.
                return outcome.map_err(|error| match error_with_times {
                    _ if !is_text_type_error(&error) => error,
                    Some(first) => first,
                    None => self.explain_text_columns(error),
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
        unreachable!("the last attempt cannot be retried")
    }

    /// Extends a type error about text with the reasons why inferred columns have the type text.
    fn explain_text_columns(&self, error: DataFusionError) -> DataFusionError {
        if !self.progress.guesses.has_inferred_columns() {
            return error;
        }
        let tables: Vec<_> = self.resolved.lock().tables.values().cloned().collect();
        let topics = tables.iter().filter_map(|table| table.downcast_ref::<TopicTable>());
        let mut reasons: Vec<_> = topics.flat_map(TopicTable::mixed_type_explanations).take(3).collect();
        if reasons.is_empty() {
            reasons.push("an inferred column is text if its values have several types".to_owned());
        }
        let message = Error::from(error).message;
        ErrorKind::Invalid.with_message(format!(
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
