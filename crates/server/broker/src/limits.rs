//! Admits lasting state against the broker's memory and the caps of teams (`docs/adr/0088`).
//!
//! Each kind of state has one place through which it is created, and that place asks here: `change_topic`, the group coordinator's
//! task, the controller's registry call, and the admission of batches. The partition machine and the in-memory store refuse for themselves.

pub(crate) mod error;
pub(crate) mod groups;
pub(crate) mod ledger;
mod metadata;
mod records;
pub(crate) mod service;
mod usage;
