//! The test suite that every carrier must pass: the rules of `docs/adr/0002` as named, deterministic scenarios, and a randomized scenario
//! with fixed seeds.
//!
//! Contract: a scenario receives an empty store and panics when a rule is broken.
//!
//! A carrier's crate runs the suite like this:
//! ```ignore
//! struct Mine(/* the resources of one store */);
//!
//! #[async_trait]
//! impl Harness for Mine {
//!     type Driver = MyDriver;
//!     async fn fresh() -> Self { /* an empty store */ }
//!     async fn handle(&self) -> Arc<MyDriver> { /* another client of that store */ }
//!     // optional: restart, damage, forget, CUTS_TORN_TAIL, SEEDS, MOMENTS_EVERY, SECONDS_MAX
//! }
//!
//! #[tokio::test]
//! async fn contract() { klamm_store::suite::journal::<Mine>().await }
//! ```
//! The suite builds [`Carrier`]s over the handles, all for one shard. It wraps the driver in the fault injectors of `faults`, which delay
//! and repeat puts, lose responses, and suspend one call while others continue. A driver that stores segments must also pass [`segments`].
//! If the store is a server, also run [`appends_during`] and [`old_state_is_noticed`]. [`outcomes`] returns the result of each scenario, so
//! that a test can plant a bug and check that the suite finds it.

mod basics;
mod blobs;
mod damage;
mod failover;
mod faults;
mod merging;
mod owner;
mod races;
mod random;
mod servers;
mod takeover;
mod trim;
mod unanswered;

use std::{future::Future, sync::Arc, time::Duration};

use async_trait::async_trait;
use klamm_model::ShardId;

pub use blobs::blobs;
pub use failover::failover_outcomes;
pub use faults::{Fate, Held, Lossy, Op};
pub use servers::{appends_during, old_state_is_noticed};

use crate::{Carrier, Driver, Name, Segments};

/// The shard of every journal in the suite.
pub const SHARD: ShardId = ShardId(7);

/// The test harness through which the suite creates, restarts and damages a carrier's store.
#[async_trait]
pub trait Harness: Sized + Send + Sync + 'static {
    /// The carrier's driver.
    type Driver: Driver + ?Sized;

    /// True if a restart truncates a corrupt entry at the end of the journal, because a power failure may tear the last write. Otherwise, a
    /// corrupt entry is damage at any position.
    const CUTS_TORN_TAIL: bool = false;
    /// True if a put to a slot below the head marker always fails, as in a store that one process controls. Otherwise, a late put may land
    /// in a slot that a trim freed, which rule 9 makes harmless.
    const FREED_SLOTS_STAY_TAKEN: bool = false;
    /// True if a client caches the entries that it has read. It may then still return them after another client has trimmed them.
    const KEEPS_WHAT_IT_READ: bool = false;
    /// How many seeds the randomized scenario runs.
    const SEEDS: u64 = 64;
    /// The stride over the points at which scans and takeovers are interrupted. The default tries every point, which suits fast stores but
    /// takes minutes against a server.
    const MOMENTS_EVERY: usize = 1;
    /// The timeout of a scenario. One that takes longer is reported as hanging, and fails.
    const SECONDS_MAX: u64 = 120;

    /// Creates an empty store that lives as long as the harness.
    async fn fresh() -> Self;

    /// Returns a handle to the store: a new client if the carrier allows several, and otherwise the same one.
    async fn handle(&self) -> Arc<Self::Driver>;

    /// Simulates a crash of all processes, and reopens the store. The suite drops all handles first. An error means that the store detected
    /// damage and refuses to open.
    async fn restart(&self) -> Result<(), String> {
        Ok(())
    }

    /// Flips bits in the value under `name`, with effect from the next restart at the latest. Returns false if the harness can't do that.
    async fn damage(&self, name: Name) -> bool {
        let _ = name;
        false
    }

    /// Simulates the loss of the value under `name`, with effect from the next restart at the latest. Returns false if the harness can't do
    /// that.
    async fn forget(&self, name: Name) -> bool {
        let _ = name;
        false
    }
}

/// The result of one scenario.
#[derive(Debug)]
pub struct Outcome {
    /// The scenario's name, as `module::scenario`.
    pub scenario: &'static str,
    /// `Ok` if the scenario passed, and otherwise its failure message.
    pub result: Result<(), String>,
}

macro_rules! scenarios {
    ($(#[$doc:meta])* $outcomes:ident[$($bound:tt)*] $($module:ident: $($scenario:ident)*;)*) => {
        $(#[$doc])*
        pub async fn $outcomes<H: $($bound)*>(wanted: impl Fn(&str) -> bool) -> Vec<Outcome> {
            let mut outcomes = Vec::new();
            $($(
                let name = concat!(stringify!($module), "::", stringify!($scenario));
                if wanted(name) {
                    let scenario = async { Box::pin($module::$scenario(H::fresh().await)).await };
                    let result = run_scenario(scenario, H::SECONDS_MAX).await;
                    outcomes.push(Outcome { scenario: name, result });
                }
            )*)*
            outcomes
        }
    };
}

// A scenario that is missing from this table does not run, and the compiler reports it as dead code.
scenarios! {
    /// Runs the journal scenarios that `wanted` selects, each on a fresh store, and returns their outcomes.
    outcomes[Harness]
    basics: empty_journal append_read_tail reads_are_bounded large_entries handles_share_one_store many_in_flight
        put_if_absent_has_one_winner listings_are_sorted_and_exact deleted_reads_as_absent written_is_told;
    takeover: occupied_fences takeover_follows_the_last_entry late_puts_of_the_old_owner gap_in_flight
        scan_beside_the_own_takeover rival_takeovers_at_one_tail two_processes_with_one_id mine_means_identical_bytes
        candidate_overtaken_by_an_append epoch_is_never_resumed epochs_rise_above_the_claim;
    unanswered: lost_before_it_took_effect lost_after_it_took_effect lost_takeover unanswered_to_the_end
        unreadable_while_resolving refused_for_good;
    trim: keeps_takeovers_only trims_what_it_never_read leftovers_of_fenced_owners_go marker_before_deletes
        cut_in_the_middle marker_below_its_checkpoint highest_marker_counts trimmed_is_said;
    races: zombie_lands_after_a_trim late_takeover_into_a_trimmed_slot scan_during_trims acquire_during_trims
        trim_during_a_takeover;
    damage: broken_chain_halts torn_tail bad_last_entry missing_middle bad_middle lost_takeover_of_the_chain
        lost_head_entry lost_head_marker bad_head_marker;
    random: owners_crash_and_trim;
}

scenarios! {
    /// Runs the segment scenarios that `wanted` selects, each on a fresh store, and returns their outcomes.
    segment_outcomes[Harness<Driver: Segments>]
    merging: needed_is_kept_and_the_rest_goes runs_are_sorted nothing_left_is_nothing_written
        what_the_journal_needs_is_refused damage_is_not_copied merged_segments_merge_again a_merged_segment_may_have_gaps over_a_gap
        readers_race_with_merges;
}

/// Runs all journal scenarios. Panics with the list of failures, if there are any.
pub async fn journal<H: Harness>() {
    all_passed(&outcomes::<H>(|_| true).await);
}

/// Runs all segment scenarios, for drivers that store segments. Panics with the list of failures, if there are any.
pub async fn segments<H: Harness<Driver: Segments>>() {
    all_passed(&segment_outcomes::<H>(|_| true).await);
}

/// Panics with the list of failed scenarios, if there are any.
pub fn all_passed(outcomes: &[Outcome]) {
    let failed: Vec<String> = outcomes
        .iter()
        .filter_map(|o| Some(format!("{}: {}", o.scenario, o.result.as_ref().err()?)))
        .collect();
    assert!(
        failed.is_empty(),
        "{} of {} scenarios failed\n{}",
        failed.len(),
        outcomes.len(),
        failed.join("\n")
    );
}

async fn run_scenario(
    scenario: impl Future<Output = ()> + Send + 'static,
    seconds_max: u64,
) -> Result<(), String> {
    match tokio::spawn(tokio::time::timeout(Duration::from_secs(seconds_max), scenario)).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) => Err(format!("hangs for {seconds_max} s")),
        Err(error) if error.is_panic() => {
            let panic = error.into_panic();
            let text = panic.downcast_ref::<String>().cloned();
            Err(text.or_else(|| panic.downcast_ref::<&str>().map(|s| (*s).to_owned())).unwrap_or_default())
        }
        Err(error) => Err(error.to_string()),
    }
}

/// Yields to other tasks in a polling loop, and counts the iterations.
#[derive(Default)]
struct Yielder(u32);

impl Yielder {
    /// Yields once, or sleeps briefly on every 256th call. After that many iterations the other tasks are probably waiting for a server,
    /// which needs the CPU more than this loop.
    async fn yield_now(&mut self) {
        self.0 += 1;
        if self.0.is_multiple_of(256) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        } else {
            tokio::task::yield_now().await;
        }
    }
}

fn journal_over<D: Driver + ?Sized>(driver: &Arc<D>) -> Arc<Carrier<D>> {
    Arc::new(Carrier::new(Arc::clone(driver), SHARD))
}

async fn open<H: Harness>(harness: &H) -> Arc<Carrier<H::Driver>> {
    journal_over(&harness.handle().await)
}
