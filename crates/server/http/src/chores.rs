//! Limits the copies and applies that a broker runs for REST, because each holds tens of megabytes.

use std::{sync::Arc, time::Duration};

use axum::http::StatusCode;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

use crate::problem::Problem;

const RUNNING_MAX: usize = 2;
const WAIT_MAX: Duration = Duration::from_secs(20);

/// The slots of a broker's copies and applies.
#[derive(Clone)]
pub struct ChoreSlots(Arc<Semaphore>);

impl Default for ChoreSlots {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(RUNNING_MAX)))
    }
}

impl ChoreSlots {
    /// Waits for a slot, in the order of arrival.
    pub(crate) async fn admit(&self) -> Result<OwnedSemaphorePermit, Problem> {
        let permit = timeout(WAIT_MAX, Arc::clone(&self.0).acquire_owned()).await.ok().and_then(Result::ok);
        permit.ok_or_else(|| {
            Problem::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "this broker is busy with other copies and applies; try again",
            )
        })
    }
}
