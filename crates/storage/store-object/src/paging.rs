//! Gives each page of a listing its own deadline. The library hides pages that have no objects, and a store sends many of those where
//! objects were deleted softly.

use std::{cell::Cell, pin::pin, time::Duration};

use tokio::time::timeout;

/// A listing that only ever gives empty pages fails after this many deadlines.
const DEADLINES_MAX: usize = 100;

tokio::task_local! {
    static HAS_RESPONSE: Cell<bool>;
}

/// Notes that the store has responded to a request of the current task.
pub(crate) fn note_response() {
    let _ = HAS_RESPONSE.try_with(|has_response| has_response.set(true));
}

/// Awaits a call that makes any number of requests. Returns None once a whole `deadline` has passed without a response.
pub(crate) async fn while_responding<T>(deadline: Duration, call: impl Future<Output = T>) -> Option<T> {
    let waiting = async {
        let mut call = pin!(call);
        for _ in 0..DEADLINES_MAX {
            match timeout(deadline, &mut call).await {
                Err(_) if HAS_RESPONSE.with(Cell::take) => {}
                result => return result.ok(),
            }
        }
        None
    };
    HAS_RESPONSE.scope(Cell::new(false), waiting).await
}
