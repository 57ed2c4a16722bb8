//! The protocol against the running broker, by our own codec: what real clients send rarely or never. Runs against the
//! broker at `KLAMM_CONFORMANCE_BOOTSTRAP` too, but for tests of `klamm`'s own configuration.
#![allow(clippy::disallowed_methods)] // Drives real processes from outside; nothing here is simulated.

mod access;
mod addresses;
mod admin;
mod assignments;
mod broker_keys;
mod by_id;
mod compaction;
mod concurrent;
mod configs;
mod consumer_groups;
mod delete_records;
mod fetching;
mod groups;
mod listeners;
mod listing;
mod log_dirs;
mod memory;
mod obeyed;
mod other_brokers;
mod pipelining;
mod producing;
mod quotas;
mod restarts;
mod retention;
mod selecting;
mod sessions;
mod share_groups;
mod stored;
mod streams_versions;
mod topics;
mod transactions;
mod versions;

use klamm_conformance::{Broker, Raw};

/// A broker and a connection to it.
fn pair() -> (Broker, Raw) {
    let broker = Broker::start_with(&[
        "-c",
        "group.initial.rebalance.delay.ms=0",
        "-c",
        "group.streams.initial.rebalance.delay.ms=0",
    ]);
    let mut raw = Raw::connect(broker.addr());
    raw.wait_for_coordinators();
    (broker, raw)
}
