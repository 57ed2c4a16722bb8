//! The partition leader's side of share groups (KIP-932). The group state machine decides which member holds which records, so the state
//! here need not be durable: it consists of sessions, and of hints about which records to read next (`docs/adr/0038`).

pub(crate) mod acknowledgements;
pub(crate) mod coordinator;
mod cursor;
mod dead_letters;
pub(crate) mod exchange;
mod leading;
mod offer;
mod remote;
pub(crate) mod requests;
pub(crate) mod service;
pub(crate) mod sessions;
mod source;
