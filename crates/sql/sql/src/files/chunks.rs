//! Streams the decompressed bytes of a file from its store.

use datafusion::object_store::ObjectStoreExt as _;
use futures_util::{StreamExt as _, TryFutureExt as _};

use super::file::ListedFile;
pub(super) use crate::unpack::Chunks;
use crate::unpack::decompress;

pub(super) fn chunks(file: &ListedFile) -> Chunks {
    let file = file.clone();
    let open = async move { decompress(file.name, file.store.get(&file.meta.location).await?.payload).await };
    open.try_flatten_stream().fuse().boxed()
}
