//! Garbage collection: frees space in the log that a directory's groups share, and erases the bytes of deleted values from it.
//!
//! When an old file is retired from the log, either its live values are copied and it is deleted, or it stays on disk as a *kept file*.
//!
//! A pass reads only counts of live bytes, and visits no value. Snapshots and sweeps cost more when more data is stored, so they become
//! proportionally rarer: see [`files_per_gc_batch`]. An idle broker makes no pass until its log grows.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use klamm_model::Slot;
use tokio::time::{sleep, timeout};

use crate::{
    Replicas, directories::ReplicaDirectory, group::Group, log::LogError, machine::ValueStorage, node::Node,
};

/// The interval between garbage collection passes.
const GC_INTERVAL: Duration = Duration::from_secs(2);
/// The interval between passes while the disk is full. Freeing a file takes several passes.
const FULL_DISK_GC_INTERVAL: Duration = Duration::from_millis(500);
/// The longest time between passes on an idle broker. A follower may apply entries without writing to its log.
const IDLE_GC_INTERVAL_MAX: Duration = Duration::from_secs(60);
/// For every this many files that values use, the shared log may grow by one more file between two snapshots.
const USED_FILES_PER_EXTRA_LOG_FILE: usize = 16_384;
/// The number of complete files that the shared log always retains. Older ones are retired, after their live values have been relocated.
const RETAINED_LOG_FILES_MIN: usize = 4;
/// One sweep may empty at least this many kept files together. Their values are copied before any of the files is deleted.
const SWEEP_BATCH_FILES_MIN: usize = 8;
/// The longest delay before the first erasure. Without it, a broker that restarts within every interval would never erase.
const FIRST_ERASURE_DELAY_MAX: Duration = Duration::from_secs(3600);

impl Replicas {
    /// Sets the interval at which the bytes of deleted values are erased from this disk. Zero disables erasure. To allow it, each live
    /// value is moved once to a value file.
    pub fn set_erasure_interval(&self, interval: Duration) {
        for directory in &self.node.directories.all {
            directory.storage.relocation.lock().erase_interval = interval;
        }
    }
}

/// The state of the most recent erasure.
struct ErasureProgress {
    /// The start time of the erasure, by the monotonic clock.
    started: Duration,
    /// The erasure removes all log files and kept files below this slot.
    below: Slot,
    /// The slot from which to search for the next kept file to empty, and the earliest time to do so. Kept files are emptied one at a time.
    next_file: (Slot, Duration),
    /// The value files that still have to be emptied, or None until they have been searched for.
    value_files: Option<VecDeque<u64>>,
    /// Each group's id and last applied index at the start of the erasure, or None before the first erasure.
    applied: Option<Vec<(u32, u64)>>,
}

/// A summary of the state that determines which files are garbage. A sweep is due when it has changed.
#[derive(Debug, Clone, PartialEq, Eq)]
struct GcRoots {
    log_start: Slot,
    /// For each group: its id, the slot of its snapshot, and the bytes that it has staged for an incoming snapshot.
    groups: Vec<(u32, Option<Slot>, u64)>,
    /// The live bytes in kept files.
    kept_bytes: u64,
}

impl GcRoots {
    fn of(log_start: Slot, groups: &[Arc<Group>]) -> Self {
        let mut roots = Self { log_start, groups: Vec::new(), kept_bytes: 0 };
        for group in groups {
            let snapshot = group.machine.log.index.lock().saved_snapshot.as_ref().map(|saved| saved.slot);
            roots.groups.push((group.id, snapshot, group.staged.with_usage(|usage| usage.files.total())));
            roots.kept_bytes += group.machine.applied.lock().state.values.usage().kept.total();
        }
        roots
    }

    /// Returns whether two summaries differ, ignoring a difference of up to `slack_bytes` in the live bytes of kept files.
    fn differs(&self, other: &Self, slack_bytes: u64) -> bool {
        self.log_start != other.log_start
            || self.groups != other.groups
            || self.kept_bytes.abs_diff(other.kept_bytes) > slack_bytes
    }
}

/// Returns how many files are retired from the shared log together, and how many kept files are emptied together, when values use
/// `used_files` files. Each such batch takes a snapshot of the groups, whose size grows with that number.
fn files_per_gc_batch(used_files: usize) -> usize {
    1 + used_files / USED_FILES_PER_EXTRA_LOG_FILE
}

/// Returns how many of the `complete` files to retire from the shared log, or None while they would be fewer than `batch_files`.
fn files_to_retire(complete: usize, retained: usize, batch_files: usize) -> Option<usize> {
    complete.checked_sub(retained).filter(|count| *count >= batch_files)
}

fn count_used_files(group: &Group) -> usize {
    let applied = group.machine.applied.lock();
    let usage = applied.state.values.usage();
    usage.kept.by_key().len() + usage.files.by_key().len()
}

impl Node {
    /// Runs garbage collection of a directory's shared log for as long as the node lives.
    pub(crate) async fn run_gc(self: Arc<Self>, directory: usize) {
        let directory = &self.directories.all[directory];
        Collector { node: &self, directory, storage: &directory.storage }.run().await;
    }
}

/// The garbage collector of one directory.
struct Collector<'a> {
    node: &'a Arc<Node>,
    directory: &'a ReplicaDirectory,
    storage: &'a ValueStorage,
}

impl Collector<'_> {
    fn running_groups(&self) -> Vec<Arc<Group>> {
        let mut groups = self.node.running_groups();
        groups.retain(|group| Arc::ptr_eq(&group.machine.storage.log, &self.storage.log));
        groups
    }

    /// Returns the number of complete `files` to retain. More than the minimum stay only for a follower that lacks their entries.
    fn retained_files(&self, files: &[(Range<Slot>, u64)], groups: &[Arc<Group>]) -> usize {
        let needed = groups.iter().filter_map(|group| group.first_unreplicated_slot()).min();
        let needed =
            files.iter().filter(|(slots, _)| needed.is_some_and(|needed| needed < slots.end)).count();
        let is_affordable =
            needed <= self.node.scale.catch_up_files_max && self.storage.log.pressure().is_none();
        if is_affordable { needed.max(RETAINED_LOG_FILES_MIN) } else { RETAINED_LOG_FILES_MIN }
    }

    async fn run(&self) {
        let Ok(_) = self.node.cluster().await else { return };
        let mut erasure = ErasureProgress {
            started: self.node.env.clock.monotonic(),
            below: Slot(0),
            next_file: (Slot(0), Duration::ZERO),
            value_files: Some(VecDeque::new()),
            applied: None,
        };
        let (mut swept, mut written, mut rolled_at) = (None, Slot(0), 0);
        loop {
            sleep(if self.is_disk_full() { FULL_DISK_GC_INTERVAL } else { GC_INTERVAL }).await;
            if self.is_disk_full() {
                self.node.reclaim_space_of_paused_replicas().await;
                self.roll_if_much_garbage(&mut rolled_at).await;
            }
            let durable = self.storage.log.durable();
            let is_quiet = std::mem::replace(&mut written, durable) == durable;
            let next_erasure = self.erase_if_due(&mut erasure);
            let collected = self.collect_garbage(&mut erasure, &mut swept).await;
            self.purge_logs().await;
            match collected {
                Ok(true) if is_quiet && !self.is_disk_full() => {
                    // Both a new write and the timeout lead to the next pass.
                    let _ = timeout(
                        next_erasure.min(IDLE_GC_INTERVAL_MAX),
                        self.storage.log.wait_durable(durable),
                    )
                    .await;
                }
                Ok(_) => {}
                Err(error) => tracing::warn!(%error, "can't free space of the replicas' log; trying again"),
            }
        }
    }

    fn is_disk_full(&self) -> bool {
        self.storage.log.pressure().is_some_and(|pressure| pressure.is_full)
    }

    /// Returns the most bytes that one round of snapshots may copy out of files that are being retired.
    fn copy_bytes_max(&self) -> u64 {
        self.storage.log.pressure().map_or(u64::MAX, |pressure| pressure.rewrite_bytes_max())
    }

    /// Rolls the active file if much of it is garbage, because on a full disk it would never fill up. `rolled_at` is the total of applied
    /// entries at the last roll, so that the snapshots caused by one roll don't trigger another.
    async fn roll_if_much_garbage(&self, rolled_at: &mut u64) {
        let ((slots, bytes), groups) = (self.storage.log.active_file(), self.running_groups());
        let garbage =
            bytes.saturating_sub(groups.iter().map(|group| group.value_bytes_in_slots(&slots)).sum());
        let applied = groups.iter().map(|group| group.last_applied()).sum();
        if let Some(group) = groups.first()
            && garbage > self.node.settings.file_bytes.min(self.copy_bytes_max()) / 4
            && std::mem::replace(rolled_at, applied) != applied
        {
            self.storage.log.roll();
            // The roll takes effect with the next write, which is this snapshot's record.
            group.trigger_snapshot().await;
        }
    }

    /// Purges the Raft entries in the files that are being retired from the shared log. The next pass deletes those files.
    async fn purge_logs(&self) {
        let horizon = self.storage.relocation.lock().horizon;
        for group in self.running_groups() {
            group.purge_below(horizon).await;
            group.machine.log.index.lock().evict();
        }
    }

    /// Starts an erasure if one is due, by rolling the active file. An idle broker writes nothing. Returns the time until the next erasure
    /// is due, assuming that nothing is written.
    fn erase_if_due(&self, last: &mut ErasureProgress) -> Duration {
        let (now, interval) =
            (self.node.env.clock.monotonic(), self.storage.relocation.lock().erase_interval);
        let wait = if last.applied.is_some() { interval } else { interval.min(FIRST_ERASURE_DELAY_MAX) };
        if interval.is_zero() {
            return Duration::MAX;
        }
        if now < last.started + wait {
            return last.started + wait - now;
        }
        let applied: Option<Vec<_>> =
            Some(self.running_groups().iter().map(|group| (group.id, group.last_applied())).collect());
        // The last erasure may be stuck, because a roll fails on a full disk.
        let log = &self.storage.log;
        let is_stuck =
            log.start() < last.below && log.files().iter().all(|(slots, _)| slots.end < last.below);
        if applied != last.applied || is_stuck {
            *last = ErasureProgress {
                started: now,
                below: log.roll(),
                next_file: last.next_file,
                value_files: None,
                applied,
            };
            return interval;
        }
        Duration::MAX
    }

    /// Returns the kept file to empty now, within the copy rate limit. All are emptied, because after a restart it is not known which ones
    /// contain deleted records. Files take turns, so that an unreadable one does not block the others.
    fn next_file_to_erase(&self, erasure: &mut ErasureProgress) -> Option<Slot> {
        let (now, (from, not_before)) = (self.node.env.clock.monotonic(), erasure.next_file);
        if now < not_before || !self.storage.log.has_kept_file_below(erasure.below) {
            return None;
        }
        let files = self.storage.log.kept_files().into_iter().filter(|file| *file < erasure.below);
        let file = files.min_by_key(|file| (*file < from, *file))?;
        let pause = self.node.settings.file_bytes.checked_div(self.node.settings.copy_rate).unwrap_or(0);
        erasure.next_file = (file.next(), now + Duration::from_secs(pause));
        Some(file)
    }

    /// Returns the value files to empty now. They have deleted bytes beside live ones, because an incoming snapshot stores small values
    /// together. Files take turns, so that an unreadable one does not block the others.
    async fn next_value_files_to_erase(
        &self,
        erasure: &mut ErasureProgress,
        groups: &[Arc<Group>],
    ) -> BTreeSet<u64> {
        if erasure.value_files.as_ref().is_some_and(VecDeque::is_empty) {
            return BTreeSet::new();
        }
        // A value file belongs to one group.
        let mut live = BTreeMap::<u64, u64>::new();
        for group in groups {
            live.extend(group.machine.applied.lock().state.values.usage().files.by_key());
        }
        let mut queue = erasure.value_files.take().unwrap_or_else(|| live.keys().copied().collect());
        let (mut chosen, mut copy_bytes) = (BTreeSet::new(), 0);
        for _ in 0..queue.len() {
            let Some((number, bytes)) =
                queue.pop_front().and_then(|number| Some((number, *live.get(&number)?)))
            else {
                continue;
            };
            // A file that can't be opened is left to the scrub.
            if !self.storage.files.size(number).await.is_ok_and(|size| size > bytes) {
                continue;
            }
            queue.push_back(number);
            copy_bytes += bytes;
            if copy_bytes <= self.copy_bytes_max() {
                chosen.insert(number);
            }
            if copy_bytes >= self.node.settings.file_bytes {
                break;
            }
        }
        erasure.value_files = Some(queue);
        chosen
    }

    /// Frees the oldest files of the shared log, and unreferenced files. `swept` is the state at the last sweep, or None if that sweep left
    /// work to do. Returns true if nothing is left to do.
    async fn collect_garbage(
        &self,
        erasure: &mut ErasureProgress,
        swept: &mut Option<GcRoots>,
    ) -> Result<bool, LogError> {
        let (log, groups) = (&self.storage.log, self.running_groups());
        let files = log.files();
        let mut horizon = erasure.below;
        // On a full disk, retain no entries for lagging followers, and don't wait for more files to accumulate.
        let (is_full, mut copy_bytes) = (self.is_disk_full(), self.copy_bytes_max());
        let batch_files = if is_full {
            1
        } else {
            files_per_gc_batch(groups.iter().map(|group| count_used_files(group)).sum())
        };
        let retired_count = if is_full {
            Some(files.len())
        } else {
            files_to_retire(files.len(), self.retained_files(&files, &groups), batch_files)
        };
        if let old @ [.., (last, _)] = &files[..retired_count.unwrap_or(0)] {
            horizon = horizon.max(last.end);
            let is_kept = |slots: &Range<Slot>| {
                self.storage.relocation.lock().positions.range(slots.clone()).next().is_some()
            };
            for (slots, bytes) in old.iter().filter(|(slots, _)| !is_kept(slots)) {
                let live: u64 = groups.iter().map(|group| group.value_bytes_in_slots(slots)).sum();
                if live * 2 <= *bytes && live <= copy_bytes {
                    copy_bytes -= live;
                } else {
                    let positions = log.seal_as_kept_file(slots.clone()).await?;
                    let positions = positions.into_iter().map(|(slot, at)| (slot, (slots.start, at)));
                    self.storage.relocation.lock().positions.extend(positions);
                }
            }
        }
        if horizon > log.start() {
            self.storage.relocation.lock().horizon = horizon;
            for group in groups.iter().filter(|group| group.needs_snapshot(horizon)) {
                group.trigger_snapshot().await;
            }
        }
        let _guard = self.storage.deletion_lock.write().await;
        let groups = self.running_groups();
        let horizon = self.storage.relocation.lock().horizon;
        let mut needed = groups.iter().filter_map(|group| group.first_needed_slot()).fold(horizon, Slot::min);
        let indexes = self.node.indexes_in(self.directory);
        for (id, index) in indexes.into_iter().filter(|(id, _)| groups.iter().all(|group| group.id != *id)) {
            if !index.lock().is_deleted {
                return Ok(false); // this group has not started, so the slots that it needs are unknown
            }
            let log = self.node.group_log(id, Arc::clone(&index), self.storage);
            if index.lock().first_needed_slot().is_some_and(|slot| slot < horizon) {
                log.rewrite_tombstone().await?;
            }
            needed = index.lock().first_needed_slot().into_iter().fold(needed, Slot::min);
        }
        // Trim only once all purge records are durable. Otherwise, a restart would find a gap before a group's first entry.
        let durable = log.durable();
        if groups.iter().all(|group| group.machine.log.index.lock().purge_slot < Some(durable)) {
            log.trim(needed).await?;
            let mut plan = self.storage.relocation.lock();
            plan.positions = plan.positions.split_off(&needed);
        }
        for group in &groups {
            group.staged.discard_if_obsolete(group.last_applied());
        }
        let (roots, erased) = (GcRoots::of(log.start(), &groups), self.next_file_to_erase(erasure));
        let slack_bytes = (batch_files as u64 - 1) * self.node.settings.file_bytes;
        let value_files = self.next_value_files_to_erase(erasure, &groups).await;
        self.storage.relocation.lock().value_files = value_files.clone();
        if is_full
            || erased.is_some()
            || !value_files.is_empty()
            || swept.as_ref().is_none_or(|swept| swept.differs(&roots, slack_bytes))
        {
            *swept = None;
            if self.sweep(&groups, erased, &value_files, batch_files).await? {
                *swept = Some(roots);
            }
        }
        Ok(swept.is_some() && log.start() >= horizon && !log.has_kept_file_below(erasure.below))
    }

    /// Deletes unreferenced files, and has files emptied: `erased`, `value_files`, and the kept files that are mostly garbage. Returns false
    /// if it triggered snapshots.
    async fn sweep(
        &self,
        groups: &[Arc<Group>],
        erased: Option<Slot>,
        value_files: &BTreeSet<u64>,
        batch_files: usize,
    ) -> Result<bool, LogError> {
        let log = &self.storage.log;
        let (mut files, mut kept) = (BTreeSet::<u64>::new(), BTreeMap::<Slot, u64>::new());
        for group in groups {
            group.visit_disk_usage(|usage, is_current| {
                files.extend(usage.files.by_key().keys());
                for (file, bytes) in usage.kept.by_key() {
                    *kept.entry(*file).or_default() += if is_current { *bytes } else { 0 };
                }
            });
        }
        self.storage.files.keep_only(&files).await?;
        let file_bytes = self.node.settings.file_bytes;
        let live_max = if self.is_disk_full() { file_bytes - file_bytes / 10 } else { file_bytes / 2 };
        let mut sparse = BTreeSet::new();
        for file in log.kept_files() {
            match kept.get(&file) {
                None => log.delete(file).await?,
                // A sparse file: the next snapshot moves its values out.
                Some(bytes) if *bytes < live_max => drop(sparse.insert((*bytes, file))),
                Some(_) => {}
            }
        }
        let mut copy_bytes =
            self.copy_bytes_max().min(batch_files.max(SWEEP_BATCH_FILES_MIN) as u64 * live_max);
        let mut to_empty = BTreeSet::new();
        for (bytes, file) in sparse {
            let Some(rest) = copy_bytes.checked_sub(bytes) else { break };
            copy_bytes = rest;
            to_empty.insert(file);
        }
        to_empty.extend(erased);
        self.storage.relocation.lock().files = to_empty.clone();
        // Fewer than `batch_files` files don't justify a snapshot, so they wait for the next one.
        if erased.is_none() && value_files.is_empty() && to_empty.len() < batch_files {
            return Ok(true);
        }
        for group in groups {
            let mut is_affected = false;
            group.visit_disk_usage(|usage, _| {
                is_affected |= to_empty.iter().any(|file| usage.kept.by_key().contains_key(file))
                    || value_files.iter().any(|file| usage.files.by_key().contains_key(file));
            });
            if is_affected {
                group.trigger_snapshot().await;
            }
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each snapshot lists all files in use. The cost of that, per file written, must not grow with the number of files in use.
    #[test]
    fn snapshots_are_rare_in_proportion_to_their_size() {
        for used in [0, 1000, 100_000, 10_000_000] {
            let (mut complete, mut listed) = (RETAINED_LOG_FILES_MIN, 0);
            for _ in 0..10_000 {
                complete += 1;
                if let Some(retired) =
                    files_to_retire(complete, RETAINED_LOG_FILES_MIN, files_per_gc_batch(used))
                {
                    complete -= retired;
                    listed += used;
                    assert_eq!(complete, RETAINED_LOG_FILES_MIN);
                }
            }
            assert!(listed / 10_000 <= USED_FILES_PER_EXTRA_LOG_FILE, "{used}: {listed}");
            assert!(complete < RETAINED_LOG_FILES_MIN + files_per_gc_batch(used));
        }
        assert_eq!(
            [4, 5, 7].map(|complete| files_to_retire(
                complete,
                RETAINED_LOG_FILES_MIN,
                files_per_gc_batch(1000)
            )),
            [None, Some(1), Some(3)]
        );
    }

    #[test]
    fn a_sweep_is_due_only_after_a_change() {
        let swept = GcRoots { log_start: Slot(9), groups: vec![(1, Some(Slot(20)), 0)], kept_bytes: 1000 };
        assert!(!swept.differs(&swept.clone(), 0));
        assert!(swept.differs(&GcRoots { log_start: Slot(15), ..swept.clone() }, 100));
        assert!(swept.differs(&GcRoots { groups: vec![(1, Some(Slot(30)), 0)], ..swept.clone() }, 100));
        let shrunk = GcRoots { kept_bytes: 900, ..swept.clone() };
        assert_eq!([99, 100].map(|slack_bytes| swept.differs(&shrunk, slack_bytes)), [true, false]);
    }
}
