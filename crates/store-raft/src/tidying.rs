//! Frees space of the log that all groups share, and erases the bytes of deleted values in it.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use klamm_model::Slot;
use tokio::time::sleep;

use crate::{Replicas, group::Group, group_log::GroupLog, node::Node, state::Place};

/// How often the shared log is looked after.
const TIDY: Duration = Duration::from_secs(2);
/// The shared log keeps so many complete files. Older ones go, after what is needed of them was moved.
const FILES_MAX: usize = 4;
/// The first erasure comes so soon, or a broker that restarts within each interval would never erase.
const FIRST_ERASURE_MAX: Duration = Duration::from_secs(3600);

impl Replicas {
    /// Removes the bytes of deleted values from this disk at this interval; never if it is zero. Live values move to files of their
    /// own for that, each of them once.
    pub fn erase_every(&self, interval: Duration) {
        self.node.storage.leaving.lock().erase_interval = interval;
    }
}

/// The last erasure.
struct Erasure {
    /// By the monotonic clock.
    began: Duration,
    /// All files below this slot go.
    below: Slot,
    /// Kept files are emptied one at a time: the first one from this slot on, and not before this time.
    next_file: (Slot, Duration),
    /// The groups and their last applied entries at that time; None before the first erasure.
    applied: Option<Vec<(u32, u64)>>,
}

impl Node {
    /// Looks after the shared log for as long as the node lives.
    pub(crate) async fn tidy_always(self: Arc<Self>) {
        let Ok(_) = self.cluster().await else { return };
        let mut erasure = Erasure {
            began: self.env.clock.monotonic(),
            below: Slot(0),
            next_file: (Slot(0), Duration::ZERO),
            applied: None,
        };
        loop {
            sleep(TIDY).await;
            self.erase_if_due(&mut erasure);
            if let Err(error) = self.tidy(&mut erasure).await {
                tracing::warn!(%error, "can't free space of the replicas' log; trying again");
            }
            self.purge_logs().await;
        }
    }

    /// Purges the Raft entries in the files that leave the shared log. The next pass deletes the files.
    async fn purge_logs(&self) {
        let horizon = self.storage.leaving.lock().horizon;
        for group in self.started() {
            group.purge_below(horizon).await;
        }
    }

    /// Ends the active file if an erasure is due. An idle broker writes nothing.
    fn erase_if_due(&self, last: &mut Erasure) {
        let (now, interval) = (self.env.clock.monotonic(), self.storage.leaving.lock().erase_interval);
        let wait = if last.applied.is_some() { interval } else { interval.min(FIRST_ERASURE_MAX) };
        if interval.is_zero() || now < last.began + wait {
            return;
        }
        let applied: Option<Vec<_>> =
            Some(self.started().iter().map(|group| (group.id, group.last_applied())).collect());
        // A roll fails on a full disk.
        let log = &self.storage.log;
        let is_stuck =
            log.start() < last.below && log.files().iter().all(|(slots, _)| slots.end < last.below);
        if applied != last.applied || is_stuck {
            *last = Erasure { began: now, below: log.roll(), next_file: last.next_file, applied };
        }
    }

    /// The kept file to empty now, within the rate for copies. Which of them have deleted records is not known after a restart. Files
    /// take turns, so that an unreadable one does not block the others.
    fn next_to_erase(&self, erasure: &mut Erasure) -> Option<Slot> {
        let (now, (from, not_before)) = (self.env.clock.monotonic(), erasure.next_file);
        if now < not_before {
            return None;
        }
        let files = self.storage.log.kept().into_iter().filter(|file| *file < erasure.below);
        let file = files.min_by_key(|file| (*file < from, *file))?;
        let pause = self.settings.file_bytes.checked_div(self.settings.copy_rate).unwrap_or(0);
        erasure.next_file = (file.next(), now + Duration::from_secs(pause));
        Some(file)
    }

    /// Frees the oldest files of the shared log, and files that nobody refers to.
    async fn tidy(&self, erasure: &mut Erasure) -> Result<(), String> {
        let (log, groups) = (&self.storage.log, self.started());
        let files = log.files();
        let mut horizon = erasure.below;
        if files.len() > FILES_MAX {
            let (old, new) = files.split_at(files.len() - FILES_MAX);
            horizon = horizon.max(new[0].0.start);
            let is_placed = |slots: &Range<Slot>| {
                self.storage.leaving.lock().positions.range(slots.clone()).next().is_some()
            };
            for (slots, bytes) in old.iter().filter(|(slots, _)| !is_placed(slots)) {
                let live: u64 = groups.iter().map(|group| group.bytes_in(slots)).sum();
                if live * 2 > *bytes {
                    let positions = log.keep(slots.clone()).await?;
                    let positions = positions.into_iter().map(|(slot, at)| (slot, (slots.start, at)));
                    self.storage.leaving.lock().positions.extend(positions);
                }
            }
        }
        if horizon > log.start() {
            self.storage.leaving.lock().horizon = horizon;
            for group in groups.iter().filter(|group| group.needs_snapshot(horizon)) {
                group.move_on().await;
            }
        }
        let _turn = self.storage.deleting.write().await;
        let groups = self.started();
        let horizon = self.storage.leaving.lock().horizon;
        let mut needed = groups.iter().filter_map(|group| group.needs()).fold(horizon, Slot::min);
        let indexes: Vec<_> =
            self.indexes.lock().iter().map(|(id, index)| (*id, Arc::clone(index))).collect();
        for (id, index) in indexes.into_iter().filter(|(id, _)| groups.iter().all(|group| group.id != *id)) {
            if !index.lock().is_forgotten {
                return Ok(()); // what this group needs is not known
            }
            let log = GroupLog {
                group: id,
                disk: self.disk,
                log: Arc::clone(&self.storage.log),
                index: Arc::clone(&index),
                saving: Arc::default(),
            };
            if index.lock().needs().is_some_and(|slot| slot < horizon) {
                log.forget_again().await.map_err(|error| error.to_string())?;
            }
            needed = index.lock().needs().into_iter().fold(needed, Slot::min);
        }
        // Without the record of a purge, a start would find a gap before a group's first entry.
        let durable = log.durable();
        if groups.iter().all(|group| group.machine.log.index.lock().purge_slot < Some(durable)) {
            log.trim(needed).await?;
            let mut leaving = self.storage.leaving.lock();
            leaving.positions = leaving.positions.split_off(&needed);
        }
        self.sweep(&groups, erasure).await
    }

    /// Deletes files that nobody refers to.
    async fn sweep(&self, groups: &[Arc<Group>], erasure: &mut Erasure) -> Result<(), String> {
        let log = &self.storage.log;
        let (mut files, mut kept) = (BTreeSet::new(), BTreeMap::<Slot, u64>::new());
        for group in groups {
            group.incoming.tidy(group.last_applied());
            group.visit(|piece, is_there| match piece.place {
                Place::File { number, .. } => drop(files.insert(number)),
                Place::Kept { file, .. } => {
                    *kept.entry(file).or_default() += if is_there { piece.bytes } else { 0 };
                }
                Place::Log { .. } => {}
            });
        }
        self.storage.files.keep_only(&files).await.map_err(|error| error.to_string())?;
        let mut leaving = BTreeSet::new();
        for file in log.kept() {
            match kept.get(&file) {
                None => log.delete(file).await?,
                // A new snapshot does not need it any more.
                Some(bytes) if *bytes < self.settings.file_bytes / 2 => drop(leaving.insert(file)),
                Some(_) => {}
            }
        }
        leaving.extend(self.next_to_erase(erasure));
        self.storage.leaving.lock().files = leaving.clone();
        for group in groups.iter().filter(|_| !leaving.is_empty()) {
            let mut is_affected = false;
            group.visit(|piece, _| {
                is_affected |= matches!(piece.place, Place::Kept { file, .. } if leaving.contains(&file));
            });
            if is_affected {
                group.move_on().await;
            }
        }
        Ok(())
    }
}
