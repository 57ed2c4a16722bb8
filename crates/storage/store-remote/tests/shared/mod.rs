//! Tests that every carrier over a server passes. The tests of a carrier include this module by its path, and have beside it
//! `server`, which starts one, `open`, and `KEEPS`: whether a killed server has what it acknowledged. Such a carrier passes
//! `faults.rs` too. `measure.rs` is for measurements.

mod contract;

use std::sync::Arc;

use klamm_store::Backend;

use super::open;

/// A store that can be used.
pub(crate) async fn open_ready(url: &str) -> Arc<dyn Backend> {
    let store = open(url).unwrap();
    store.check().await.unwrap();
    store
}
