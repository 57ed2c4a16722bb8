//! Reads all values of this disk in the background, and repairs those that are damaged. Otherwise damage to records that nobody
//! reads would stay unnoticed until the other replicas are damaged or replaced.

use std::{ops::Bound, sync::Arc, time::Duration};

use klamm_env::Throttle;
use klamm_store::flatten;
use tokio::time::sleep;

use crate::{command::ValueName, group::Group, node::Node};

/// The first pass comes this soon, or a broker that restarts within each interval would never scrub.
const FIRST_PASS_MAX: Duration = Duration::from_secs(3600);
/// A value counts as at least so many bytes, because each one costs a seek.
const VALUE_BYTES_MIN: u64 = 16 << 10;

/// The counts of one pass.
#[derive(Default)]
struct Pass {
    bytes: u64,
    repaired: u64,
    damaged: u64,
}

impl Node {
    /// Scrubs for as long as the node lives.
    pub(crate) async fn run_scrub(self: Arc<Self>) {
        let interval = self.settings.scrub_interval;
        if interval.is_zero() {
            return;
        }
        let throttle = Throttle::new(Arc::clone(&self.env.clock), self.settings.scrub_rate);
        sleep(interval.min(FIRST_PASS_MAX)).await;
        loop {
            let mut pass = Pass::default();
            for group in self.started() {
                self.scrub(&group, &throttle, &mut pass).await;
            }
            tracing::info!(
                bytes = pass.bytes,
                repaired = pass.repaired,
                damaged = pass.damaged,
                "the replicas were scrubbed"
            );
            sleep(interval).await;
        }
    }

    /// Visits a group's values from the newest name down, so that those which are added meanwhile do not prolong the pass.
    async fn scrub(&self, group: &Group, throttle: &Throttle, pass: &mut Pass) {
        let mut end = Bound::Unbounded;
        while let Some((name, bytes)) = group.last_value(end) {
            throttle.pass(bytes.max(VALUE_BYTES_MIN) as usize).await;
            pass.bytes += bytes;
            if self.is_damaged(group, &name).await {
                group.read_repair(&name, 0..0).await;
                if self.is_damaged(group, &name).await {
                    pass.damaged += 1;
                    tracing::error!(
                        shard = group.id,
                        ?name,
                        "a value is damaged, and no other replica had an intact copy"
                    );
                } else {
                    pass.repaired += 1;
                }
            }
            end = Bound::Excluded(name);
        }
    }

    async fn is_damaged(&self, group: &Group, name: &ValueName) -> bool {
        match group.read(name, 0..u64::MAX).await {
            Ok(value) => value.is_some_and(|value| !self.is_intact(name, &flatten(value))),
            Err(_) => true,
        }
    }
}

impl Group {
    /// The last name up to `end`, and the size of its value.
    fn last_value(&self, end: Bound<ValueName>) -> Option<(ValueName, u64)> {
        let applied = self.machine.applied.lock();
        let (name, stored) = applied.state.values.range((Bound::Unbounded, end)).next_back()?;
        Some((name.clone(), stored.bytes()))
    }
}
