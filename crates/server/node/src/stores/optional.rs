//! Stores that a binary has only if it was built with their features. Without one, its function says how to build it.

#[cfg(feature = "slatedb")]
use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_store::{Backend, ConnectError};

type Opened = Result<Arc<dyn Backend>, ConnectError>;

#[cfg(feature = "tikv")]
pub(super) use klamm_store_tikv::open as tikv;

#[cfg(not(feature = "tikv"))]
pub(super) fn tikv(_: &str) -> Opened {
    missing("TiKV", "tikv")
}

/// What a URL such as `slatedb+s3://bucket/prefix` or `slatedb+file:folder` names.
#[cfg(feature = "slatedb")]
pub(super) fn slatedb(url: &str, environment: &BTreeMap<String, String>) -> Opened {
    let folder = url.strip_prefix("slatedb+file:").map(|folder| folder.strip_prefix("//").unwrap_or(folder));
    let folder = folder.map(|folder| format!("slatedb+{}", super::plan::folder_url(folder.as_ref())));
    klamm_store_slatedb::open(folder.as_deref().unwrap_or(url), environment)
}

#[cfg(not(feature = "slatedb"))]
pub(super) fn slatedb<T>(_: &str, _: &T) -> Opened {
    missing("SlateDB", "slatedb")
}

#[cfg(not(all(feature = "slatedb", feature = "tikv")))]
fn missing(name: &str, feature: &str) -> Opened {
    let how = format!("cargo build --release --features {feature}");
    Err(ConnectError::Refused(format!("this klamm was built without {name}; build one with it: {how}")))
}
