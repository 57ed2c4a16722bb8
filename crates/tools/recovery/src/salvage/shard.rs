//! Inspects the files of one shard for damage, and plans the files that replace them.

use std::path::PathBuf;

use bytes::Bytes;
use klamm_env::Env;
use klamm_machine::Machine;
use klamm_model::{Epoch, ShardId, Slot};
use klamm_partition::Partitions;
use klamm_shard::{Checkpoint, chunk_position};
use klamm_store::{EntryHash, EntryKind, Head, Key, SegmentId};
use klamm_store_file::offline::{
    CLEAN_STOP_FILE, DELETIONS_FILE, ListedFile, RawFile, chunk_path, encode_chunk, encode_head,
    encode_journal, find_loss_since_clean_stop, journal_path, list_chunks, list_files, list_lost_slots,
};

use super::{
    gaps::{LostOffsetRange, OffsetCoverage},
    start::ReplayStart,
    walk::JournalWalk,
};
use crate::{
    RecoveryError,
    chain::{EntryChain, RepairOwner},
    folder::{DataDirectory, list, shard_directory_name},
    repair::{FileContents, FileReplacementPlan},
    replay::{CommittedTransactions, LenientReplay},
    segment::SalvagedSegment,
    shards::ShardState,
};

const HEAD_MARKER_FILE: &str = "head";
const MISSING_SEGMENT: &str = "a segment is missing";

/// The files of one shard, and the damage that was found in them.
pub(super) struct ShardFiles {
    /// The report's lines about damaged or missing files.
    pub(super) found: Vec<String>,
    shard: ShardId,
    /// The index of the shard's data directory.
    folder: usize,
    path: PathBuf,
    /// The journal's files in order, plus an empty segment at the end that can take filler batches.
    segments: Vec<SalvagedSegment>,
    coverage: OffsetCoverage,
    /// The files that a rewrite of the shard makes obsolete, relative to its directory: the head, the snapshots, and segments that merged
    /// segments replaced.
    obsolete: Vec<String>,
    /// The slot of the new head.
    end: Slot,
    /// True if the shard's state records what retention and compaction have removed. That information is lost with the snapshot.
    has_log_starts: bool,
}

impl ShardFiles {
    /// Reads and replays a shard in the data directory with index `number`. `initialize` prepares the state before the replay.
    pub(super) async fn read<M: LenientReplay>(
        env: &Env,
        (number, folder): (usize, &DataDirectory),
        shard: ShardId,
        initialize: &impl Fn(&mut M),
        commits: &mut CommittedTransactions,
    ) -> Result<(ShardState<M>, Self), RecoveryError> {
        let (disk, path) = (&*env.disk, folder.path.join(shard_directory_name(shard)));
        let all = list_files(disk, &path, shard).await?;
        let (replaced, files): (Vec<_>, Vec<_>) =
            all.iter().cloned().partition(|file| is_covered_by_merge(file, &all));
        let mut obsolete: Vec<_> = replaced.iter().map(|file| journal_path(file.id)).collect();
        let chunks = list_chunks(disk, &path).await?;
        obsolete.extend(chunks.iter().map(|name| chunk_path(name)));
        obsolete.extend(
            list(disk, &path)
                .await?
                .into_iter()
                .filter(|name| name == HEAD_MARKER_FILE || name == CLEAN_STOP_FILE),
        );

        let start = ReplayStart::read(disk, &path, &files).await?;
        let lost_snapshot = start.base.is_none() && (start.overlay.is_some() || !start.found.is_empty());
        let mut walk = JournalWalk::<M>::new(&path, start, initialize)?;
        for (index, listed) in files.iter().enumerate() {
            let following = files.get(index + 1).map(|next| next.id.first);
            walk.visit_file(&RawFile::read(disk, listed).await?, following, commits)?;
        }
        let (last, has_loss) = walk.finish(&path)?;
        let JournalWalk { mut state, mut segments, coverage, mut found, .. } = walk;
        let snapshot_end = chunks.iter().filter_map(|name| chunk_position(name)).max();
        if found.is_empty() && snapshot_end > Some(Key { epoch: state.epoch, slot: last }) {
            found.push(format!("{}: its journal ends before its last snapshot", path.display()));
            state.mark_entries_lost();
        }
        if let Some(loss) =
            find_loss_since_clean_stop(disk, &path, &files).await?.filter(|_| found.is_empty())
        {
            found.push(format!("{}: {loss}", path.display()));
            state.mark_entries_lost();
        }
        let (end, batches) = (last.next(), Some(Vec::new()));
        segments.push(SalvagedSegment {
            shard,
            listed: None,
            slots: last..end,
            has_loss,
            batches,
            fillers: Default::default(),
        });
        let lost = list_lost_slots(disk, &path, &files).await?;
        obsolete.extend(lost.is_some().then(|| DELETIONS_FILE.to_owned()));
        for slots in lost.unwrap_or_default() {
            if found.is_empty() {
                found.push(format!("{}: {MISSING_SEGMENT}", path.display()));
            }
            if let Some(next) = segments.iter_mut().find(|segment| segment.slots.start >= slots.end) {
                next.has_loss = true;
            }
        }
        let has_log_starts = !lost_snapshot || state.loss.is_none();
        let files =
            Self { found, shard, folder: number, path, segments, coverage, obsolete, end, has_log_starts };
        Ok((state, files))
    }

    /// Reports damage that concerns the shard as a whole, rather than a single file.
    pub(super) fn add_finding(&mut self, finding: &str) {
        self.found.push(format!("{}: {finding}", self.path.display()));
    }

    /// Marks the shard as having lost entries if the metadata requires it (`is_needed`), and its journal is missing or ends before `end`.
    pub(super) fn check_against_metadata<M: Machine>(
        &mut self,
        state: &mut ShardState<M>,
        end: Key,
        is_needed: bool,
    ) {
        let has_files = self.segments.iter().any(|segment| segment.listed.is_some());
        // The new head is one slot beyond the journal's end.
        if !is_needed || (has_files && (Key { epoch: state.epoch, slot: self.end }) > end) {
            return;
        }
        if self.found.is_empty() {
            self.add_finding(if has_files && state.epoch == end.epoch {
                "its journal lacks its last entries"
            } else if has_files {
                "its journal ends before its last start"
            } else {
                "its journal is missing (if the broker runs with --meta or --log, stop here and give the same flags)"
            });
        }
        state.mark_entries_lost();
    }

    /// Finds the lost offsets within the partitions' logs, and plans filler batches for them.
    pub(super) fn fill_gaps(&mut self, machine: &Partitions) -> Vec<LostOffsetRange> {
        let gaps = self.coverage.fill_gaps(machine, self.has_log_starts, &mut self.segments);
        if self.has_log_starts && gaps.iter().any(|gap| !gap.is_near_damage) {
            self.add_finding(MISSING_SEGMENT);
        }
        gaps
    }

    /// Adds the shard's new files to `exchange`: rewritten segments, a snapshot of `machine`, and a new journal with the `amendments`.
    pub(super) fn plan_replacement<M: Machine>(
        self,
        machine: &M,
        amendments: &[Bytes],
        owner: RepairOwner,
        exchange: &mut FileReplacementPlan,
    ) {
        let Self { shard, folder, segments, obsolete, end, .. } = self;
        let location = |path: &str| (folder, format!("{}/{path}", shard_directory_name(shard)));
        exchange.move_aside.extend(obsolete.iter().map(|path| location(path)));
        for segment in segments.into_iter().filter(SalvagedSegment::is_rewritten) {
            let paths = segment.listed.iter().flat_map(ListedFile::journal_paths);
            exchange.move_aside.extend(paths.map(|path| location(&path)));
            if !segment.is_empty() {
                exchange.install.push((
                    location(&journal_path(segment.replacement_id())),
                    FileContents::Segment(Box::new(segment)),
                ));
            }
        }
        // Write the snapshot in the epoch just before the repair's, because a Takeover must raise the epoch.
        let key = Key { epoch: Epoch(owner.epoch.0 - 1), slot: end };
        let (checkpoint, chunks) = Checkpoint::of_state(machine, end, key.epoch);
        let mut chain = EntryChain::take_over(shard, owner, key, EntryHash::default());
        chain.push(EntryKind::Checkpoint, vec![checkpoint.encode()]);
        chain.push_records(amendments);
        let head = Head {
            slot: end,
            key_epoch: key.epoch,
            hash: chain.entries[0].header.hash(),
            checkpoint: checkpoint.encode(),
        };

        let mut files: Vec<_> =
            chunks.iter().map(|(name, bytes)| (chunk_path(name), encode_chunk(bytes))).collect();
        files.push((journal_path(SegmentId::sealed(end)), encode_journal(shard, end, &chain.entries)));
        files.push((HEAD_MARKER_FILE.to_owned(), encode_head(&head)));
        exchange
            .install
            .extend(files.into_iter().map(|(path, bytes)| (location(&path), FileContents::Bytes(bytes))));
    }
}

/// Returns true if a merged segment covers `file`, which a crash then left behind.
fn is_covered_by_merge(file: &ListedFile, all: &[ListedFile]) -> bool {
    all.iter().filter(|other| other.id.generation > file.id.generation).any(|merged| {
        let end = merged.sealed_end().unwrap_or(merged.id.first.next());
        (merged.id.first..end).contains(&file.id.first)
    })
}
