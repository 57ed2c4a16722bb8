//! Judges histories of what Kafka clients did and saw. It has no I/O and no clock, so the simulator and the
//! tests of real processes use it in the same way.
//!
//! How to use it:
//!
//! 1. Give each record a [`Value`] of its own, in its first eight bytes ([`Value::to_bytes`]).
//! 2. Pass every [`Event`] to a [`Checker`], in the order in which the clients experienced them.
//! 3. Read everything once more, and call [`Checker::finish`].
//!
//! The result is a list of [`Anomaly`]. The histories of a correct broker have none, whatever crashes
//! happened. [`jsonl`] writes and reads events, one on each line. [`Event`] has the rules for recording.
//!
//! Not checked: `acks=0` and `acks=1`, because they promise nothing that this crate could check. Record their responses
//! as [`Event::SendInfo`].
//!
//! Code map: `partition` judges one partition. `life` adds what matters for a partition in memory. `group`
//! judges one classic group and the offsets of any group, `consumer_group` the members of a group of KIP-848,
//! `queues` what share groups deliver, and `transactions` all transactions. `numbers` contains the compact maps in
//! which they remember what they saw.

mod anomaly;
mod checker;
mod consumer;
mod consumer_group;
mod event;
mod group;
pub mod jsonl;
mod life;
mod numbers;
mod partition;
mod queues;
mod share;
#[cfg(test)]
mod tests;
mod transactions;
mod txn;

pub use anomaly::Anomaly;
pub use checker::{Checker, check};
pub use consumer::{ConsumerEvent, Subscriptions};
pub use event::{Event, Part, Poll, Value, Values};
pub use share::{Delivery, ShareEvent};
pub use txn::{CommittedRead, Txn, TxnEvent};
