//! A file in its store, with the size and the version that it had when it was listed.

use std::sync::Arc;

use datafusion::{
    execution::object_store::ObjectStoreUrl,
    object_store::{ObjectMeta, ObjectStore},
};

/// A file that a listing has found.
#[derive(Debug, Clone)]
pub(super) struct ListedFile {
    /// The file's path or URL, in the form that the statement used for the location.
    pub(super) name: String,
    /// The path relative to the location's directory. Empty if the location names this file directly.
    pub(super) relative_path: String,
    pub(super) meta: ObjectMeta,
    pub(super) store: Arc<dyn ObjectStore>,
    pub(super) store_url: ObjectStoreUrl,
}
