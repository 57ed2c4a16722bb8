//! Inspects a shard's files with bounded concurrency when the shard is opened.

use futures_util::{StreamExt as _, TryStreamExt as _};

use crate::OpenError;

const CONCURRENT_FILES_MAX: usize = 16;

/// Runs the futures concurrently. Returns their results in order, or the first error.
pub(crate) async fn inspect_all<T>(
    inspections: Vec<impl Future<Output = Result<T, OpenError>>>,
) -> Result<Vec<T>, OpenError> {
    futures_util::stream::iter(inspections).buffered(CONCURRENT_FILES_MAX).try_collect().await
}
