//! A partition leader's part in share groups (KIP-932). The groups' machine decides who holds which records, so nothing here has to
//! survive: sessions, and hints at what to read next (`docs/adr/0038`).

pub(crate) mod acknowledgements;
pub(crate) mod coordinator;
mod cursor;
mod dead_letters;
pub(crate) mod exchange;
mod leading;
mod offer;
pub(crate) mod requests;
pub(crate) mod sessions;
