//! The journal's rules as an executable model.
//!
//! `search` visits every run of a few brokers over a hostile carrier, within bounds. It checks the properties
//! in `check`. Each rule can be switched off, and the search then shows what goes wrong.
//! `docs/adr/0002-journal-keys-and-chain.md` has the rules and their reasons. No part of the product depends
//! on this crate.
//!
//! | file | contents |
//! |---|---|
//! | `rules` | the switches |
//! | `bounds` | how far a search goes |
//! | `entry` | entries, keys, chains |
//! | `state` | one state and its bytes |
//! | `model`, `steps/` | what can happen next |
//! | `check`, `violation` | what must hold |
//! | `search`, `visited` | breadth-first search |
//! | `trace` | a run in words |
//! | `bundles` | a second model, for the rules of bundle logs |

pub mod bounds;
pub mod bundles;
pub mod check;
pub mod entry;
pub mod model;
pub mod rules;
pub mod search;
pub mod state;
mod steps;
pub mod trace;
mod violation;
mod visited;

pub use bounds::Bounds;
pub use rules::{Rule, Rules};
pub use search::{Outcome, Report, search};
pub use violation::Violation;
