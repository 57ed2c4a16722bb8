//! Looks at many files when a shard is opened, several at the same time.

use futures_util::{StreamExt as _, TryStreamExt as _};

use crate::OpenError;

const FILES_AT_ONCE: usize = 16;

/// The answers in the order of the looks, or the first error.
pub(crate) async fn look_at_all<T>(
    looks: Vec<impl Future<Output = Result<T, OpenError>>>,
) -> Result<Vec<T>, OpenError> {
    futures_util::stream::iter(looks).buffered(FILES_AT_ONCE).try_collect().await
}
