//! The scenario `zones`: brokers and clients in three zones, with and without a put budget (ADRs 0073 and 0074).

use klamm_model::{Bug, planted};
use klamm_node::Config;

use super::{
    faults::{Faults, ZONES},
    pipeliner::PROXIED_BATCHES,
};
use crate::{Log, Rng, Time, client::ZONE_TAG, objects::BUNDLE_PUTS, stores::RemoteStore};

/// An idle cluster deletes all its bundles within this time.
const CLEANUP_MS_MAX: u64 = 20 * 60_000;
/// Only multiples of this seed wait for the cleanup, which takes many times the simulated time of the workload.
const CLEANUP_SEED_STEP: u64 = 5;

fn put_interval_ms(seed: u64) -> i64 {
    [250, 20, 0][(seed % 3) as usize]
}

pub(super) fn configure(config: &mut Config, seed: u64, broker: usize) {
    config.broker_rack = ZONES[broker % ZONES.len()].to_owned();
    config.replica_selector_class = Config::default().replica_selector_class;
    config.klamm_put_interval_ms = Some(put_interval_ms(seed));
    config.klamm_consolidate_bytes = (seed % 4 == 2).then_some(1 << 20);
}

/// Adds a zone to the ids of three clients in four.
pub(super) fn client_id(seed: u64, name: String) -> String {
    let mut rng = Rng::new(seed, &format!("{name}'s zone"));
    if rng.one_in(4) { name } else { format!("{name},{ZONE_TAG}{}", rng.pick(&ZONES)) }
}

/// Checks that the finished workload used bundles and proxies, and that the idle cluster leaks no bundle.
pub(super) fn check_end(
    seed: u64,
    sim: &mut turmoil::Sim<'_>,
    faults: &mut Faults,
    remote: &RemoteStore,
    time: &Time,
    log: &Log,
) -> Result<(), String> {
    if put_interval_ms(seed) > 0 && log.counted(BUNDLE_PUTS) == 0 {
        return Err("no bundle was written".to_owned());
    }
    if log.counted(PROXIED_BATCHES) == 0 {
        return Err("no batch was acknowledged by a proxy".to_owned());
    }
    if !seed.is_multiple_of(CLEANUP_SEED_STEP) || Bug::ZONES.into_iter().any(planted) {
        return Ok(());
    }
    faults.repair_all(sim);
    let deadline_ms = log.millis() + CLEANUP_MS_MAX;
    while log.first_fault().is_none() {
        time.set(sim.elapsed());
        let now = log.millis();
        sim.step().map_err(|error| error.to_string())?;
        remote.step(now);
        faults.step(sim, now);
        if now.is_multiple_of(1000) {
            let bundles = remote.bundles();
            let Some(first) = bundles.first() else { break };
            if now >= deadline_ms {
                return Err(format!("the idle cluster leaks {} bundles, such as {first}", bundles.len()));
            }
        }
    }
    Ok(())
}
