//! Takes in a snapshot of another replica: copies the values that this one lacks.
//!
//! The other replica goes on meanwhile, and deletes values that its snapshot names. Then the copy fails, and Raft begins again with a
//! newer snapshot. What was copied stays for that, so that each try has less to copy.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use klamm_machine::PayloadReader;
use klamm_model::{Bug, Slot, planted};
use klamm_peer::PeerError;
use klamm_store_remote::DEADLINE;
use parking_lot::Mutex;

use crate::{
    command::ValueName,
    error::{ReplicaError, SnapshotError},
    group::Group,
    pieces::{Piece, Place, Stored},
    repair::NoIntactCopy,
    rpc::{PART_BYTES, VALUES, group_body},
    state::State,
    types::Snapshot,
    values::Usage,
    wire::{self, bytes},
};

/// So many values of at most so many bytes are copied together.
const FETCHED_AT_ONCE: usize = 1000;
const SMALL_BYTES: u64 = 1 << 20;
/// A replica waits so long for an intact copy of a value. The group may have no quorum meanwhile.
const INTACT_COPY_WAIT: Duration = Duration::from_secs(15);

/// What a replica copied for a snapshot that it does not have yet.
#[derive(Debug, Default)]
pub(crate) struct StagedSnapshot {
    /// One snapshot is taken in at a time.
    turn: tokio::sync::Mutex<()>,
    state: Mutex<State>,
    /// The last entry of the snapshot.
    last: AtomicU64,
    /// The value at which the last try failed, and when a try first did so, by the monotonic clock.
    awaited: Mutex<Option<(ValueName, Duration)>>,
}

impl StagedSnapshot {
    fn keep(&self, values: impl IntoIterator<Item = (ValueName, Stored)>) {
        self.state.lock().values.extend(values);
    }

    /// Notes that a value has no intact copy. Returns for how long that has been so.
    fn await_value(&self, name: &ValueName, now: Duration) -> Duration {
        let mut awaited = self.awaited.lock();
        awaited.take_if(|(other, _)| other != name);
        now - awaited.get_or_insert_with(|| (name.clone(), now)).1
    }

    /// A value that was copied.
    pub(crate) fn find(&self, name: &ValueName) -> Option<Stored> {
        self.state.lock().values.get(name).cloned()
    }

    /// The names of the values that were copied.
    pub(crate) fn names(&self) -> Vec<ValueName> {
        self.state.lock().values.keys().cloned().collect()
    }

    /// Forgets values that were copied, unless a snapshot is being taken in.
    pub(crate) fn discard<'a>(&self, names: impl Iterator<Item = &'a ValueName>) {
        if let Ok(_turn) = self.turn.try_lock() {
            let mut state = self.state.lock();
            names.for_each(|name| state.values.remove(name));
        }
    }

    /// The first slot of the shared log that it needs.
    pub(crate) fn needs(&self) -> Option<Slot> {
        self.state.lock().needs()
    }

    /// Looks at what it uses of the disk.
    pub(crate) fn with_usage<T>(&self, look: impl FnOnce(&Usage) -> T) -> T {
        look(self.state.lock().values.usage())
    }

    /// Forgets what was copied if the replica got so far in another way.
    pub(crate) fn discard_if_obsolete(&self, applied: u64) {
        if self.turn.try_lock().is_ok() && applied >= self.last.load(Ordering::Relaxed) {
            self.state.lock().values.clear();
        }
    }
}

impl Group {
    /// Takes in a snapshot.
    pub(crate) async fn install(&self, input: &mut PayloadReader) -> Result<Bytes, ReplicaError> {
        let vote = wire::read_vote(input).map_err(SnapshotError::BadRequest)?;
        let meta = wire::read_snapshot_meta(input).map_err(SnapshotError::BadRequest)?;
        let manifest = wire::read_manifest(input).map_err(SnapshotError::BadRequest)?;
        let _turn = self.staged.turn.try_lock().map_err(|_| SnapshotError::InProgress)?;
        let last = meta.last_log_id.map(|last| last.index());
        self.staged.last.store(last.unwrap_or_default(), Ordering::Relaxed);
        let is_missing = |(name, bytes): &&(ValueName, u64)| self.known(name, *bytes).is_none();
        let missing: Vec<_> = manifest.iter().filter(is_missing).collect();
        tracing::info!(
            shard = self.id,
            values = manifest.len(),
            missing = missing.len(),
            "a replica that is far behind takes a snapshot in"
        );
        let members = meta.last_membership.membership().nodes().map(|(disk, _)| *disk);
        let node = self.node.get()?;
        let mut sources = self.sources(&node, Some(vote.leader_id.voted_for), members);
        // A value is verified against its index, so indexes are copied first.
        let (indexed, others) = missing.into_iter().partition(|(name, _)| node.index_name(name).is_some());
        self.fetch_all(&mut sources, others).await?;
        self.fetch_all(&mut sources, indexed).await?;
        *self.staged.awaited.lock() = None;
        let state = self.assemble(&manifest).await?;
        let installed = self.raft.install_full_snapshot(vote, Snapshot { meta, snapshot: state }).await;
        let response = installed.map_err(ReplicaError::raft)?;
        if response.vote == vote {
            // Until then, the values count as staged, and their files stay.
            let applied = self.raft.wait(None).applied_index_at_least(last, "a snapshot").await;
            applied.map_err(ReplicaError::raft)?;
            self.staged.state.lock().values.clear();
        }
        Ok(bytes(|out| wire::write_vote(out, &response.vote)))
    }

    /// A value that this replica has, or has copied.
    fn known(&self, name: &ValueName, bytes: u64) -> Option<Stored> {
        let is_whole = |stored: &Stored| stored.bytes() == bytes;
        self.find(name).filter(is_whole).or_else(|| self.staged.find(name).filter(is_whole))
    }

    /// The state that a snapshot names, of what is here.
    async fn assemble(&self, manifest: &[(ValueName, u64)]) -> Result<State, ReplicaError> {
        let _places = self.machine.disk.deleting.read().await;
        let known = |(name, bytes): &(ValueName, u64)| {
            let stored = self.known(name, *bytes).ok_or(SnapshotError::ValueGone)?;
            Ok((name.clone(), stored))
        };
        let state = State { values: manifest.iter().map(known).collect::<Result<_, SnapshotError>>()? };
        *self.staged.state.lock() = state.clone();
        Ok(state)
    }

    /// Copies values from the leader, which is the first of `sources`. The others stand in for what it has lost or damaged.
    async fn fetch_all(
        &self,
        sources: &mut Vec<u64>,
        values: Vec<&(ValueName, u64)>,
    ) -> Result<(), ReplicaError> {
        let node = self.node.get()?;
        let (mut small, mut small_bytes) = (Vec::new(), 0);
        let mut missing_bytes: u64 = values.iter().map(|(_, bytes)| bytes).sum();
        for (name, bytes) in values {
            if node.is_paused(self.id, node.disk)
                && missing_bytes
                    > node.storage.log.pressure().map_or(0, |pressure| pressure.rewrite_bytes_max())
            {
                return Err(SnapshotError::DiskFull.into());
            }
            missing_bytes -= bytes;
            if *bytes > SMALL_BYTES {
                let _permit = node.large_values.acquire().await;
                let mut value = self.fetch(sources, name, *bytes).await?;
                if planted(Bug::LoseTail) {
                    let mut changed = value.to_vec();
                    changed[value.len() - value.len() / 4..].fill(0);
                    value = changed.into();
                }
                self.store(&value, vec![(name.clone(), 0, *bytes)]).await?;
                continue;
            }
            small.push((name.clone(), *bytes));
            small_bytes += bytes;
            if small_bytes > PART_BYTES || small.len() >= FETCHED_AT_ONCE {
                self.fetch_small(sources, std::mem::take(&mut small)).await?;
                small_bytes = 0;
            }
        }
        if small.is_empty() { Ok(()) } else { self.fetch_small(sources, small).await }
    }

    /// Copies small values. They get a file together.
    async fn fetch_small(
        &self,
        sources: &mut Vec<u64>,
        values: Vec<(ValueName, u64)>,
    ) -> Result<(), ReplicaError> {
        let (node, leader) = (self.node.get()?, sources[0]);
        let body = group_body(self.id, leader, |out| {
            out.u32(values.len() as u32);
            values.iter().for_each(|(name, _)| name.encode(out));
        });
        let mut response = match node.call(leader, None, VALUES, body, DEADLINE).await {
            // The leader can't read one of them, so each is fetched alone.
            Err(PeerError::Refused(_)) => None,
            response => Some(PayloadReader::new(response?)),
        };
        node.throttle.pass(response.as_ref().map_or(0, PayloadReader::remaining)).await;
        let (mut gathered, mut copied) = (BytesMut::new(), Vec::new());
        for (name, bytes) in values {
            let mut value = match response
                .as_mut()
                .map(PayloadReader::bytes)
                .transpose()
                .map_err(ReplicaError::BadResponse)?
            {
                Some(value) if value.len() as u64 != bytes => return Err(SnapshotError::SizeMismatch.into()),
                Some(value) if self.is_intact(&node, &name, &value).await => value,
                _ => self.fetch(sources, &name, bytes).await?,
            };
            if planted(Bug::LoseTail) {
                value.truncate(value.len() / 2);
            }
            copied.push((name, gathered.len() as u64, value.len() as u64));
            gathered.extend_from_slice(&value);
        }
        self.store(&gathered, copied).await
    }

    /// The best copy of a value; zeros if no replica can read it. Waiting for good would leave the group with a replica less. A read
    /// or a scrub repairs the value once a disk with an intact copy is back. Sources that have been silent for too long are removed.
    async fn fetch(
        &self,
        sources: &mut Vec<u64>,
        name: &ValueName,
        bytes: u64,
    ) -> Result<Bytes, ReplicaError> {
        let node = self.node.get()?;
        let NoIntactCopy { damaged, silent, error } =
            match self.fetch_intact(&node, sources, name, bytes).await {
                Ok(value) => return Ok(value),
                Err(failure) => failure,
            };
        let may_improve = damaged.is_none() || !silent.is_empty();
        if silent.contains(&sources[0])
            || may_improve && self.staged.await_value(name, node.env.clock.monotonic()) < INTACT_COPY_WAIT
        {
            return Err(error);
        }
        sources.retain(|disk| !silent.contains(disk));
        tracing::error!(
            shard = self.id,
            ?name,
            "a value is damaged, and no other replica had an intact copy"
        );
        Ok(damaged.unwrap_or_else(|| vec![0; bytes as usize].into()))
    }

    /// Writes values into a file; each has a position and a length there.
    async fn store(&self, file: &[u8], values: Vec<(ValueName, u64, u64)>) -> Result<(), ReplicaError> {
        let _places = self.machine.disk.deleting.read().await;
        let number = self.machine.disk.files.put(file).await?;
        (self.node.get()?.settings.on_copied)(file.len() as u64);
        let stored =
            |(name, at, bytes)| (name, Stored::new([Piece { place: Place::File { number, at }, bytes }]));
        self.staged.keep(values.into_iter().map(stored));
        Ok(())
    }
}
