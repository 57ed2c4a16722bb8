//! Requests and decoding for several files or pieces at a time.
//!
//! Contract: results keep their order, and only a bounded number of jobs is under way.

use datafusion::{common::runtime::SpawnedTask, error::Result};
use futures_util::{
    FutureExt as _, StreamExt as _, TryStreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};

use crate::ErrorKind;

/// The starts of so many files are requested at a time.
pub(super) const FILES_AT_A_TIME: usize = 16;

/// Runs a few jobs ahead on other threads, and gives their results in order.
pub(super) fn on_cores<T: Send + 'static>(
    jobs: BoxStream<'static, Result<impl FnOnce() -> Result<T> + Send + 'static>>,
    cores: usize,
) -> BoxStream<'static, Result<T>> {
    let results = jobs.map(|job| SpawnedTask::spawn(async move { job?() })).buffered(2 * cores);
    results.map(|joined| joined.map_err(|panic| ErrorKind::Internal.because(panic))?).boxed()
}

/// The results of a request for each file, in order.
pub(super) async fn for_all<T: Send>(requests: Vec<BoxFuture<'_, Result<T>>>) -> Result<Vec<T>> {
    stream::iter(requests).buffered(FILES_AT_A_TIME).try_collect().boxed().await
}
