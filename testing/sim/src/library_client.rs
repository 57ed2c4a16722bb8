//! Klamm's own client library on the simulated network.

use std::{sync::Arc, time::Duration};

use klamm_client::{Client, Options};
use klamm_node::Env;
use parking_lot::Mutex;

use crate::{
    Log, Rng, Time,
    disk::SimDisk,
    env::{SimClock, SimEntropy, SimNet},
    guide,
};

/// A client of so many brokers.
pub(crate) fn client(seed: u64, brokers: usize, time: &Time, log: &Log) -> Client {
    let env = Env {
        clock: Arc::new(SimClock(time.clone())),
        entropy: Arc::new(SimEntropy(Mutex::new(Rng::new(seed, "client")))),
        disk: SimDisk::new("client", Rng::new(seed, "client"), log.clone()).mount(),
        net: Arc::new(SimNet::new(Rng::new(seed, "client's net"), log.clone())),
    };
    let options = Options {
        bootstrap: (0..brokers).map(guide::address).collect(),
        timeout: Duration::from_secs(60),
        ..Options::default()
    };
    Client::new(env, options)
}
