//! A file in its store, with the size and the version that it had when it was listed.

use std::sync::Arc;

use datafusion::{
    execution::object_store::ObjectStoreUrl,
    object_store::{ObjectMeta, ObjectStore},
};

/// A file that was found.
#[derive(Debug, Clone)]
pub(super) struct File {
    /// As the statement would spell it.
    pub(super) name: String,
    /// Its path below the location's folder. Empty if the location names it.
    pub(super) below: String,
    pub(super) meta: ObjectMeta,
    pub(super) store: Arc<dyn ObjectStore>,
    pub(super) store_url: ObjectStoreUrl,
}
