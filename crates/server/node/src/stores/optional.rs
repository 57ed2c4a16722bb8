//! Backends that exist only in a binary built with their feature. Without the feature, the function returns an error that explains how to
//! build it.

#[cfg(feature = "slatedb")]
use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_store::{Backend, ConnectError};

type OpenResult = Result<Arc<dyn Backend>, ConnectError>;

#[cfg(feature = "tikv")]
pub(super) use klamm_store_tikv::open as open_tikv;

#[cfg(not(feature = "tikv"))]
pub(super) fn open_tikv(_: &str) -> OpenResult {
    feature_missing("TiKV", "tikv")
}

/// Opens the SlateDB store at a URL such as `slatedb+s3://bucket/prefix` or `slatedb+file:folder`.
#[cfg(feature = "slatedb")]
pub(super) fn open_slatedb(url: &str, environment: &BTreeMap<String, String>) -> OpenResult {
    let folder = url.strip_prefix("slatedb+file:").map(|folder| folder.strip_prefix("//").unwrap_or(folder));
    let folder = folder.map(|folder| format!("slatedb+{}", super::plan::folder_url(folder.as_ref())));
    klamm_store_slatedb::open(folder.as_deref().unwrap_or(url), environment)
}

#[cfg(not(feature = "slatedb"))]
pub(super) fn open_slatedb<T>(_: &str, _: &T) -> OpenResult {
    feature_missing("SlateDB", "slatedb")
}

#[cfg(not(all(feature = "slatedb", feature = "tikv")))]
fn feature_missing(name: &str, feature: &str) -> OpenResult {
    let how = format!("cargo build --release --features {feature}");
    Err(ConnectError::Refused(format!("this klamm was built without {name}; build one with it: {how}")))
}
