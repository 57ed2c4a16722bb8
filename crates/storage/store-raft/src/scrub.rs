//! Reads all values of this disk in the background, and repairs those that are damaged. Otherwise damage to records that nobody
//! reads would stay unnoticed until the other replicas are damaged or replaced.

use std::{ops::Bound, sync::Arc, time::Duration};

use bytes::BytesMut;
use futures_util::future::OptionFuture;
use klamm_env::Throttle;
use tokio::time::sleep;

use crate::{
    command::ValueName,
    directories::ReplicaDirectory,
    group::Group,
    node::Node,
    pieces::{Location, Piece},
    readiness::wait_until_caught_up,
    rpc::VALUE_TRANSFER_PART_BYTES,
};

/// The longest delay before the first pass. Without it, a broker that restarts within every interval would never scrub.
const FIRST_PASS_DELAY_MAX: Duration = Duration::from_secs(3600);
/// The rate limit counts each value as at least this many bytes, because each one costs a seek.
const THROTTLED_BYTES_PER_VALUE_MIN: u64 = 16 << 10;

/// The state of a value after a scrub.
#[derive(PartialEq, Eq)]
pub(crate) enum ScrubOutcome {
    Intact,
    Repaired,
    /// No responding replica has an intact copy.
    Damaged,
}

/// The counts of one pass.
#[derive(Default)]
struct ScrubPassStats {
    bytes: u64,
    repaired: u64,
    damaged: u64,
}

impl Node {
    /// Runs periodic scrubs for as long as the node lives.
    pub(crate) async fn run_scrub(self: Arc<Self>) {
        for directory in &self.directories.all {
            self.repair_missing_files(directory).await;
        }
        let interval = self.settings.scrub_interval;
        if interval.is_zero() {
            return;
        }
        let throttle = Throttle::new(Arc::clone(&self.env.clock), self.settings.scrub_rate);
        sleep(interval.min(FIRST_PASS_DELAY_MAX)).await;
        loop {
            let mut pass = ScrubPassStats::default();
            for group in self.running_groups() {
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

    /// Repairs the values whose files are missing at startup. Finding them takes no reads, so they need not wait for a scrub.
    async fn repair_missing_files(self: &Arc<Self>, directory: &ReplicaDirectory) {
        let (indexes, storage) = (self.indexes_in(directory), &directory.storage);
        let snapshots = Vec::from_iter(
            indexes.iter().filter_map(|(id, index)| Some((*id, index.lock().saved_snapshot.clone()?))),
        );
        // Garbage collection reports a directory that can't be listed.
        let Ok(files) = storage.files.list().await else { return };
        let is_missing = |piece: &Piece| match piece.location {
            Location::Log { .. } => false,
            Location::Kept { file, .. } => !storage.log.has_kept_file(file),
            Location::File { number, .. } | Location::Table { number, .. } => !files.contains(&number),
        };
        for (id, saved) in snapshots {
            let lost = Vec::from_iter(
                saved.state.values.iter().filter(|(_, stored)| stored.referenced_pieces().any(is_missing)),
            );
            if lost.is_empty() || self.cluster().await.is_err() {
                continue;
            }
            // The group may have deleted some of the values since the snapshot.
            wait_until_caught_up(Arc::clone(self), id).await;
            let Some(group) = self.running_group(id) else { continue };
            for (name, stored) in lost {
                self.scrub_value(&group, name, stored.bytes()).await;
            }
        }
    }

    /// Scrubs a group's values in descending order of name, so that newer values that are added meanwhile do not prolong the pass.
    async fn scrub(&self, group: &Group, throttle: &Throttle, pass: &mut ScrubPassStats) {
        let mut end = Bound::Unbounded;
        while let Some((name, bytes)) = group.last_value(end) {
            throttle.pass(bytes.max(THROTTLED_BYTES_PER_VALUE_MIN) as usize).await;
            pass.bytes += bytes;
            match self.scrub_value(group, &name, bytes).await {
                ScrubOutcome::Intact => {}
                ScrubOutcome::Repaired => pass.repaired += 1,
                ScrubOutcome::Damaged => pass.damaged += 1,
            }
            end = Bound::Excluded(name);
        }
    }

    /// Verifies a value of `bytes` bytes, and repairs it if another replica has an intact copy.
    pub(crate) async fn scrub_value(&self, group: &Group, name: &ValueName, bytes: u64) -> ScrubOutcome {
        if !self.is_damaged(group, name, bytes).await {
            return ScrubOutcome::Intact;
        }
        group.read_repair(self, name, 0..0).await;
        if !self.is_damaged(group, name, bytes).await {
            return ScrubOutcome::Repaired;
        }
        tracing::error!(
            shard = group.id,
            ?name,
            "a value is damaged, and no other replica had an intact copy"
        );
        ScrubOutcome::Damaged
    }

    async fn is_damaged(&self, group: &Group, name: &ValueName, bytes: u64) -> bool {
        let _permit = OptionFuture::from(
            (bytes > VALUE_TRANSFER_PART_BYTES).then(|| self.large_value_permits.acquire()),
        )
        .await;
        let mut value = BytesMut::with_capacity(bytes as usize);
        for start in (0..bytes).step_by(VALUE_TRANSFER_PART_BYTES as usize) {
            match group.read(name, start..start + VALUE_TRANSFER_PART_BYTES).await {
                Ok(Some(pieces)) => pieces.iter().for_each(|piece| value.extend_from_slice(piece)),
                // The value was deleted meanwhile.
                Ok(None) => return false,
                Err(_) => return true,
            }
        }
        !group.is_intact(self, name, &value.freeze()).await
    }
}

impl Group {
    /// Returns the name and size of the last value whose name is within the upper bound `end`.
    pub(crate) fn last_value(&self, end: Bound<ValueName>) -> Option<(ValueName, u64)> {
        let applied = self.machine.applied.lock();
        let (name, stored) = applied.state.values.range((Bound::Unbounded, end)).next_back()?;
        Some((name.clone(), stored.bytes()))
    }
}
