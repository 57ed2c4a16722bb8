//! The steps of a Produce request. `handlers/00_produce.rs` calls them in this order:
//!
//! 1. `order` waits for the connection's earlier requests, and `loading` for shards that are still loading.
//! 2. `admission` checks each batch, with `validation`, `schemas` and `inflate_budget`. Its result is a `plan`.
//! 3. `append` submits the plan to the shards and collects their replies.
//! 4. `response` builds the response.
//!
//! `internal` appends the batches that the broker builds itself. A proxy passes batches through `relay`, and their owner
//! receives them in `staged`.

pub(crate) mod admission;
pub(crate) mod append;
mod failed_batches;
pub(crate) mod inflate_budget;
mod internal;
pub(crate) mod lanes;
pub(crate) mod loading;
pub(crate) mod order;
mod patience;
pub(crate) mod plan;
pub(crate) mod producer_ids;
pub(crate) mod refusal;
pub(crate) mod relay;
mod reservation;
pub(crate) mod response;
pub(crate) mod schemas;
pub(crate) mod send_pattern;
pub(crate) mod service;
mod staged;
mod staged_format;
pub(crate) mod validation;
pub(crate) mod window;
