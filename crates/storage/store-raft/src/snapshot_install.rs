//! Installs a snapshot from the leader, by copying the values that this replica lacks.
//!
//! The leader keeps running meanwhile, and may delete values that its snapshot lists. Then the copy fails, and Raft retries with a newer
//! snapshot. The values that were already copied stay staged, so each attempt has less to copy.

use std::{sync::atomic::Ordering, time::Duration};

use bytes::{Bytes, BytesMut};
use klamm_machine::Corrupt;
use klamm_model::{Bug, planted};
use klamm_peer::{PeerError, Repeated};
use klamm_store_remote::DEADLINE;
use openraft::raft::SnapshotResponse;

use crate::{
    command::ValueName,
    error::{ReplicaError, SnapshotError},
    group::Group,
    node::Node,
    pieces::{Location, Piece, StoredValue},
    repair::NoIntactCopy,
    rpc::{FetchValues, SnapshotRequest, VALUE_TRANSFER_PART_BYTES},
    state::State,
    types::{Snapshot, Types},
};

/// The most values that are fetched in one batch. Only values of up to `SMALL_VALUE_BYTES_MAX` are batched.
const FETCH_BATCH_VALUES_MAX: usize = 1000;
const SMALL_VALUE_BYTES_MAX: u64 = 1 << 20;
/// How long a replica waits for an intact copy of a value. The wait is bounded because the group may lack a quorum meanwhile.
const INTACT_COPY_WAIT: Duration = Duration::from_secs(15);

impl Group {
    /// Handles InstallSnapshot: fetches the missing values, and then installs the snapshot in Raft.
    pub(crate) async fn install_snapshot(
        &self,
        node: &Node,
        request: SnapshotRequest,
    ) -> Result<SnapshotResponse<Types>, ReplicaError> {
        let SnapshotRequest { vote, meta, manifest } = request;
        self.check_not_given_up(vote)?;
        self.check_leader_log(meta.last_log_id)?;
        let _guard = self.staged.install_lock.try_lock().map_err(|_| SnapshotError::InProgress)?;
        let last = meta.last_log_id.map(|last| last.index());
        self.staged.last_index.store(last.unwrap_or_default(), Ordering::Relaxed);
        let is_missing =
            |(name, bytes): &&(ValueName, u64)| self.find_current_or_staged(name, *bytes).is_none();
        let missing: Vec<_> = manifest.iter().filter(is_missing).collect();
        tracing::info!(
            shard = self.id,
            values = manifest.len(),
            missing = missing.len(),
            "a replica that is far behind takes a snapshot in"
        );
        let members = meta.last_membership.membership().nodes().map(|(disk, _)| *disk);
        let mut sources = self.repair_source_disks(node, Some(vote.leader_id.voted_for), members);
        // A value is verified against its index, so indexes are copied first.
        let (indexed, others) = missing.into_iter().partition(|(name, _)| node.index_name(name).is_some());
        self.fetch_and_stage_values(node, &mut sources, others).await?;
        self.fetch_and_stage_values(node, &mut sources, indexed).await?;
        *self.staged.awaited_value.lock() = None;
        let state = self.state_from_manifest(&manifest).await?;
        let installed = self.raft.install_full_snapshot(vote, Snapshot { meta, snapshot: state }).await;
        let response = installed.map_err(ReplicaError::raft)?;
        if response.vote == vote {
            // Until the snapshot is applied, the values stay staged, which keeps their files from being deleted.
            let applied = self.raft.wait(None).applied_index_at_least(last, "a snapshot").await;
            applied.map_err(ReplicaError::raft)?;
            self.staged.state.lock().values.clear();
        }
        Ok(response)
    }

    /// Returns a value of the expected size that this replica already has or has staged.
    fn find_current_or_staged(&self, name: &ValueName, bytes: u64) -> Option<StoredValue> {
        let has_expected_size = |stored: &StoredValue| stored.bytes() == bytes;
        self.find(name).filter(has_expected_size).or_else(|| self.staged.find(name).filter(has_expected_size))
    }

    /// Builds the state that a snapshot's manifest describes, from the current and staged values.
    async fn state_from_manifest(&self, manifest: &[(ValueName, u64)]) -> Result<State, ReplicaError> {
        let _deletion_guard = self.machine.storage.deletion_lock.read().await;
        let known = |(name, bytes): &(ValueName, u64)| {
            let stored = self.find_current_or_staged(name, *bytes).ok_or(SnapshotError::ValueGone)?;
            Ok((name.clone(), stored))
        };
        let state = State { values: manifest.iter().map(known).collect::<Result<_, SnapshotError>>()? };
        *self.staged.state.lock() = state.clone();
        Ok(state)
    }

    /// Copies values from the leader, which is the first of `sources`. The other sources supply the values that the leader has lost or
    /// damaged.
    async fn fetch_and_stage_values(
        &self,
        node: &Node,
        sources: &mut Vec<u64>,
        values: Vec<&(ValueName, u64)>,
    ) -> Result<(), ReplicaError> {
        let (mut small, mut small_bytes) = (Vec::new(), 0);
        let mut missing_bytes: u64 = values.iter().map(|(_, bytes)| bytes).sum();
        for (name, bytes) in values {
            if node.is_replica_paused(self.id, node.disk)
                && missing_bytes
                    > self.machine.storage.log.pressure().map_or(0, |pressure| pressure.rewrite_bytes_max())
            {
                return Err(SnapshotError::DiskFull.into());
            }
            missing_bytes -= bytes;
            if *bytes > SMALL_VALUE_BYTES_MAX {
                let _permit = node.large_value_permits.acquire().await;
                let mut value = self.fetch_best_copy(node, sources, name, *bytes).await?;
                if planted(Bug::LoseTail) {
                    let mut changed = value.to_vec();
                    changed[value.len() - value.len() / 4..].fill(0);
                    value = changed.into();
                }
                self.stage_file(node, &value, vec![(name.clone(), 0, *bytes)]).await?;
                continue;
            }
            small.push((name.clone(), *bytes));
            small_bytes += bytes;
            if small_bytes > VALUE_TRANSFER_PART_BYTES || small.len() >= FETCH_BATCH_VALUES_MAX {
                self.fetch_small_values(node, sources, std::mem::take(&mut small)).await?;
                small_bytes = 0;
            }
        }
        if small.is_empty() { Ok(()) } else { self.fetch_small_values(node, sources, small).await }
    }

    /// Copies a batch of small values into one value file.
    async fn fetch_small_values(
        &self,
        node: &Node,
        sources: &mut Vec<u64>,
        values: Vec<(ValueName, u64)>,
    ) -> Result<(), ReplicaError> {
        let names: Vec<ValueName> = values.iter().map(|(name, _)| name.clone()).collect();
        let leader = self.header_for(sources[0]);
        let batch = match node.connections.call_group(FetchValues, leader, None, &names, DEADLINE).await {
            Ok(Repeated(batch)) => Some(batch),
            // The leader can't read one of the values, so each is fetched separately.
            Err(PeerError::Refused(_)) => None,
            Err(error) => return Err(error.into()),
        };
        let response_bytes: usize = batch.iter().flatten().map(|value| size_of::<u32>() + value.len()).sum();
        node.throttle_copy(self, response_bytes).await;
        if batch.as_ref().is_some_and(|batch| batch.len() < values.len()) {
            return Err(PeerError::BadResponse(Corrupt::Malformed("cut short")).into());
        }
        let mut batch = batch.unwrap_or_default().into_iter();
        let (mut gathered, mut copied) = (BytesMut::new(), Vec::new());
        for (name, bytes) in values {
            let mut value = match batch.next() {
                Some(value) if value.len() as u64 != bytes => return Err(SnapshotError::SizeMismatch.into()),
                Some(value) if self.is_intact(node, &name, &value).await => value,
                _ => self.fetch_best_copy(node, sources, &name, bytes).await?,
            };
            if planted(Bug::LoseTail) {
                value.truncate(value.len() / 2);
            }
            copied.push((name, gathered.len() as u64, value.len() as u64));
            gathered.extend_from_slice(&value);
        }
        self.stage_file(node, &gathered, copied).await
    }

    /// Returns the best available copy of a value, or zeros if no replica can read it. Waiting forever would leave the group one replica
    /// short. A later read or scrub repairs the value once a disk with an intact copy is back. Sources that stay unresponsive for too long
    /// are removed from `sources`.
    async fn fetch_best_copy(
        &self,
        node: &Node,
        sources: &mut Vec<u64>,
        name: &ValueName,
        bytes: u64,
    ) -> Result<Bytes, ReplicaError> {
        let NoIntactCopy { damaged, unresponsive, error } =
            match self.fetch_intact_copy(node, sources, name, bytes).await {
                Ok(value) => return Ok(value),
                Err(failure) => *failure,
            };
        let may_improve = damaged.is_none() || !unresponsive.is_empty();
        if unresponsive.contains(&sources[0])
            || may_improve
                && self.staged.record_missing_value(name, node.env.clock.monotonic()) < INTACT_COPY_WAIT
        {
            return Err(error);
        }
        sources.retain(|disk| !unresponsive.contains(disk));
        tracing::error!(
            shard = self.id,
            ?name,
            "a value is damaged, and no other replica had an intact copy"
        );
        Ok(damaged.unwrap_or_else(|| vec![0; bytes as usize].into()))
    }

    /// Writes `file` as a value file, and stages the `values` in it, each given by name, offset and length.
    async fn stage_file(
        &self,
        node: &Node,
        file: &[u8],
        values: Vec<(ValueName, u64, u64)>,
    ) -> Result<(), ReplicaError> {
        let _deletion_guard = self.machine.storage.deletion_lock.read().await;
        let number = self.machine.storage.files.put(file).await?;
        (node.settings.on_copied)(file.len() as u64);
        let stored = |(name, offset, bytes)| {
            (name, StoredValue::new([Piece { location: Location::File { number, offset }, bytes }]))
        };
        self.staged.add_values(values.into_iter().map(stored));
        Ok(())
    }
}
