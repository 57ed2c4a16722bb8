//! Runs store requests and decoding jobs concurrently, for several files or pieces of files.
//!
//! Contract: results keep their order, and the number of jobs in flight is bounded.

use datafusion::{common::runtime::SpawnedTask, error::Result};
use futures_util::{
    FutureExt as _, StreamExt as _, TryStreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};

use crate::ErrorKind;

/// The maximum number of files whose schemas, statistics or first records are requested concurrently.
pub(super) const CONCURRENT_FILES_MAX: usize = 16;

/// Runs up to two jobs per core as parallel tasks, and yields their results in order.
pub(super) fn run_in_parallel<T: Send + 'static>(
    jobs: BoxStream<'static, Result<impl FnOnce() -> Result<T> + Send + 'static>>,
    cores: usize,
) -> BoxStream<'static, Result<T>> {
    let results = jobs.map(|job| SpawnedTask::spawn(async move { job?() })).buffered(2 * cores);
    results.map(|joined| joined.map_err(|panic| ErrorKind::Internal.with_message(panic))?).boxed()
}

/// Runs one request per file with bounded concurrency, and returns the results in order.
pub(super) async fn join_requests<T: Send>(requests: Vec<BoxFuture<'_, Result<T>>>) -> Result<Vec<T>> {
    stream::iter(requests).buffered(CONCURRENT_FILES_MAX).try_collect().boxed().await
}
