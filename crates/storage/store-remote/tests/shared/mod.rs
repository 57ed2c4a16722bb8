//! Tests that every server-backed carrier must pass. A carrier's tests include this module with `#[path]`, and define three items next to
//! it:
//!
//! - `server`, which starts a server;
//! - `open`, which opens the store at a URL;
//! - `SURVIVES_KILL`, which is true if a killed server retains the writes that it acknowledged. Such a carrier must also pass `faults.rs`.
//!
//! `measure.rs` is a helper for benchmarks.

mod contract;

use std::sync::Arc;

use klamm_store::Backend;

use super::open;

/// Opens the store at `url`, and checks that it is usable.
pub(crate) async fn open_ready(url: &str) -> Arc<dyn Backend> {
    let store = open(url).unwrap();
    store.check().await.unwrap();
    store
}
