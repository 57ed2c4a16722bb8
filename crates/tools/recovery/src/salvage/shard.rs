//! The files of one shard: what is wrong with them, and the files that replace them.

use std::path::PathBuf;

use bytes::Bytes;
use klamm_env::Env;
use klamm_machine::Machine;
use klamm_model::{Epoch, ShardId, Slot};
use klamm_partition::Partitions;
use klamm_shard::Checkpoint;
use klamm_store::{EntryHash, EntryKind, Head, Key, SegmentId};
use klamm_store_file::offline::{
    ListedFile, RawFile, chunk_path, encode_chunk, encode_head, encode_journal, journal_path, list_chunks,
    list_files,
};

use super::{
    gaps::{Coverage, Gap},
    start::Start,
    walk::Walk,
};
use crate::{
    RecoveryError,
    chain::{Chain, Owner},
    folder::{Folder, list, shard_name},
    repair::{Content, Exchange},
    replay::{Commits, Lenient},
    segment::Segment,
    shards::ShardState,
};

const HEAD: &str = "head";

/// The files of a shard.
pub(super) struct ShardFiles {
    /// What is wrong with them.
    pub(super) found: Vec<String>,
    shard: ShardId,
    /// The number of its data folder.
    folder: usize,
    path: PathBuf,
    /// The journal's files, and one more after them.
    segments: Vec<Segment>,
    coverage: Coverage,
    /// The head, the snapshots, and the segments that merged ones replaced; as paths in the shard's folder.
    obsolete: Vec<String>,
    /// The slot of the new head.
    end: Slot,
    /// Whether its state knows what retention and compaction have removed. A lost snapshot takes that with it.
    has_log_starts: bool,
}

impl ShardFiles {
    /// Reads a shard in the data folder with this number. `begin` prepares the state that the replay begins with.
    pub(super) async fn read<M: Lenient>(
        env: &Env,
        (number, folder): (usize, &Folder),
        shard: ShardId,
        begin: &impl Fn(&mut M),
        commits: &mut Commits,
    ) -> Result<(ShardState<M>, Self), RecoveryError> {
        let (disk, path) = (&*env.disk, folder.path.join(shard_name(shard)));
        let all = list_files(disk, &path, shard).await?;
        let (replaced, files): (Vec<_>, Vec<_>) =
            all.iter().cloned().partition(|file| is_replaced(file, &all));
        let mut obsolete: Vec<_> = replaced.iter().map(|file| journal_path(file.id)).collect();
        obsolete.extend(list_chunks(disk, &path).await?.iter().map(|name| chunk_path(name)));
        obsolete.extend(list(disk, &path).await?.into_iter().filter(|name| name == HEAD));

        let start = Start::read(disk, &path, &files).await?;
        let lost_snapshot = start.base.is_none() && (start.overlay.is_some() || !start.found.is_empty());
        let mut walk = Walk::<M>::new(&path, start, begin)?;
        for (at, listed) in files.iter().enumerate() {
            let following = files.get(at + 1).map(|next| next.id.first);
            walk.file(&RawFile::read(disk, listed).await?, following, commits)?;
        }
        let (last, has_loss) = walk.finish(&path)?;
        let Walk { state, mut segments, coverage, found, .. } = walk;
        let (end, batches) = (last.next(), Some(Vec::new()));
        segments.push(Segment {
            shard,
            listed: None,
            slots: last..end,
            has_loss,
            batches,
            fillers: Default::default(),
        });
        let has_log_starts = !lost_snapshot || state.loss.is_none();
        let files =
            Self { found, shard, folder: number, path, segments, coverage, obsolete, end, has_log_starts };
        Ok((state, files))
    }

    /// Notes damage that is in no single file.
    pub(super) fn note(&mut self, what: &str) {
        self.found.push(format!("{}: {what}", self.path.display()));
    }

    /// Compares the shard with what the metadata has recorded: its epoch, and whether it must exist.
    pub(super) fn compare<M: Machine>(&mut self, state: &mut ShardState<M>, epoch: Epoch, is_needed: bool) {
        let has_files = self.segments.iter().any(|segment| segment.listed.is_some());
        if !is_needed || (has_files && state.epoch >= epoch) {
            return;
        }
        if self.found.is_empty() {
            self.note(if has_files {
                "its journal ends before its last start"
            } else {
                "its journal is missing (if the broker runs with --meta or --log, stop here and give the same flags)"
            });
        }
        state.lose();
    }

    /// Finds the lost offsets within logs, and plans the batches that stand in for them.
    pub(super) fn fill_gaps(&mut self, machine: &Partitions) -> Vec<Gap> {
        let gaps = self.coverage.fill(machine, self.has_log_starts, &mut self.segments);
        if self.has_log_starts && gaps.iter().any(|gap| !gap.is_near_damage) {
            self.note("a segment is missing");
        }
        gaps
    }

    /// Plans a snapshot of `machine`, and a journal after it with the amendments.
    pub(super) fn replace<M: Machine>(
        self,
        machine: &M,
        amendments: &[Bytes],
        owner: Owner,
        exchange: &mut Exchange,
    ) {
        let Self { shard, folder, segments, obsolete, end, .. } = self;
        let at = |path: &str| (folder, format!("{}/{path}", shard_name(shard)));
        exchange.keep.extend(obsolete.iter().map(|path| at(path)));
        for segment in segments.into_iter().filter(Segment::is_rewritten) {
            exchange.keep.extend(segment.listed.as_ref().map(|listed| at(&journal_path(listed.id))));
            if !segment.is_empty() {
                exchange
                    .install
                    .push((at(&journal_path(segment.new_id())), Content::Segment(Box::new(segment))));
            }
        }
        // The snapshot is that of an owner just before this one.
        let key = Key { epoch: Epoch(owner.epoch.0 - 1), slot: end };
        let (checkpoint, chunks) = Checkpoint::of_state(machine, end, key.epoch);
        let mut chain = Chain::take_over(shard, owner, key, EntryHash::default());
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
        files.push((HEAD.to_owned(), encode_head(&head)));
        exchange.install.extend(files.into_iter().map(|(path, bytes)| (at(&path), Content::Bytes(bytes))));
    }
}

/// Whether a merged segment took the place of a file, which a crash then left behind.
fn is_replaced(file: &ListedFile, all: &[ListedFile]) -> bool {
    all.iter().filter(|other| other.id.generation > file.id.generation).any(|merged| {
        let end = merged.sealed_end().unwrap_or(merged.id.first.next());
        (merged.id.first..end).contains(&file.id.first)
    })
}
