//! Selects the files to rewrite. This module does no I/O.
//!
//! Files are merged with others of a similar size, so a row is rewritten once for each eightfold growth of its file.

use std::collections::{BTreeMap, BTreeSet};

use klamm_iceberg_format::manifest::{Content, Partition};

use crate::{
    file_name::{FileId, RowId},
    memory::Limits,
    table::LiveFile,
};

const FILES_PER_MERGE: usize = 8;
/// A partition without a new file for this long has all its small files merged.
const COLD_AFTER_MS: i64 = 3_600_000;
const DELETED_PERCENT_MAX: u64 = 30;
/// Files below this size are all similar, because their requests cost more than their bytes.
const TINY_BYTES: u64 = 64 << 10;
/// The number of input files after which a compaction commits.
const INPUTS_MAX: usize = 256;

/// Files of one content that are rewritten together.
pub(crate) struct Group {
    pub(crate) files: Vec<FileId>,
    /// The partition of a new data file.
    pub(crate) partition: Partition,
}

/// What a plan must know besides the files.
pub(crate) struct Policy {
    pub(crate) limits: Limits,
    pub(crate) now_ms: i64,
    pub(crate) purge_interval_ms: i64,
    /// The partition into which all files are merged, if the table no longer keeps their partitions apart.
    pub(crate) only_partition: Option<Partition>,
}

#[derive(Clone, Copy)]
struct Candidate<'a> {
    live: &'a LiveFile,
    /// The memory that rewriting the file needs.
    bytes: u64,
    /// True if the file must be rewritten, whatever its size.
    is_due: bool,
}

/// Returns the groups of the next compaction. It is empty if none is due.
pub(crate) fn plan(files: &BTreeMap<FileId, LiveFile>, policy: &Policy) -> Vec<Group> {
    let Policy { limits, now_ms, purge_interval_ms, .. } = *policy;
    let (mut by_target, mut irregular) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
    for live in files.values().filter(|live| live.file.content == Content::Deletes) {
        let candidate = Candidate { live, bytes: live.file.rows * size_of::<RowId>() as u64, is_due: false };
        match live.targets.first_key_value() {
            Some((target, rows)) if *rows == live.file.rows => {
                by_target.entry(target).or_default().push(candidate)
            }
            _ => irregular.push(Candidate { is_due: true, ..candidate }),
        }
    }
    let partition_of =
        |live: &LiveFile| policy.only_partition.clone().unwrap_or_else(|| live.file.partition.clone());
    let group = |files: &[Candidate<'_>]| Group {
        files: files.iter().map(|file| file.live.name.id).collect(),
        partition: partition_of(files[0].live),
    };
    // Earlier releases wrote delete files that name several data files, or removed ones. Some readers get those wrong.
    if !irregular.is_empty() {
        return vec![group(&within(irregular, limits.buffer_bytes as u64))];
    }
    let mut partitions = BTreeMap::<_, Vec<_>>::new();
    for (id, live @ LiveFile { file, name, .. }) in
        files.iter().filter(|(_, live)| live.file.content == Content::Data)
    {
        let deletes = || by_target.get(id).into_iter().flatten().map(|delete| delete.live);
        let is_due = deletes().map(|delete| delete.name.time_ms).min().is_some_and(|since_ms| {
            deletes().map(|delete| delete.file.rows).sum::<u64>() * 100 >= file.rows * DELETED_PERCENT_MAX
                || now_ms - name.time_ms.max(since_ms) >= purge_interval_ms
        });
        // A row needs a flag, however well it compresses.
        partitions.entry(partition_of(live)).or_default().push(Candidate {
            live,
            bytes: file.bytes.max(file.rows * 4),
            is_due,
        });
    }
    let select_all = |sets: Vec<_>, bytes_max: usize| {
        // The oldest files go first, so that no partition starves.
        let mut due: Vec<_> =
            sets.into_iter().filter_map(|files| select(files, bytes_max as u64, now_ms)).collect();
        due.sort_by_key(|group| group[0].live.name.sequence);
        let (mut inputs, mut bytes) = (0, 0);
        let has_space = |group: &Vec<Candidate<'_>>| {
            let had_space = inputs < INPUTS_MAX && bytes < limits.file_bytes as u64 / 2;
            (inputs, bytes) =
                (inputs + group.len(), bytes + group.iter().map(|file| file.bytes).sum::<u64>());
            had_space
        };
        Vec::from_iter(due.into_iter().take_while(has_space).map(|files| group(&files)))
    };
    let mut groups = select_all(partitions.into_values().collect(), limits.file_bytes);
    let rewritten: BTreeSet<_> = groups.iter().flat_map(|group| group.files.clone()).collect();
    by_target.retain(|target, _| !rewritten.contains(target));
    groups.extend(select_all(by_target.into_values().collect(), limits.buffer_bytes));
    groups
}

fn select(mut files: Vec<Candidate<'_>>, bytes_max: u64, now_ms: i64) -> Option<Vec<Candidate<'_>>> {
    files.sort_by_key(|file| (file.live.name.sequence, file.live.name.time_ms));
    let is_cold = files.iter().all(|file| now_ms - file.live.name.time_ms >= COLD_AFTER_MS);
    let mut classes = BTreeMap::<_, Vec<_>>::new();
    for file in files.iter().filter(|file| file.bytes < bytes_max / 2) {
        let class = (file.bytes / TINY_BYTES).checked_ilog(FILES_PER_MERGE as u64).filter(|_| !is_cold);
        classes.entry(class).or_default().push(*file);
    }
    let is_due = |class: &Vec<Candidate<'_>>| {
        class.len() >= if is_cold { 2 } else { FILES_PER_MERGE }
            || class.iter().map(|file| file.bytes).sum::<u64>() > bytes_max
    };
    files.retain(|file| file.is_due);
    Some(within(classes.into_values().find(is_due).unwrap_or(files), bytes_max))
        .filter(|group| !group.is_empty())
}

/// Returns the first files that fit into `bytes_max`, and at least one.
fn within(mut files: Vec<Candidate<'_>>, bytes_max: u64) -> Vec<Candidate<'_>> {
    let mut bytes = 0;
    let fits = |file: &&Candidate<'_>| {
        bytes += file.bytes;
        bytes <= bytes_max
    };
    files.truncate(files.iter().take_while(fits).count().clamp(1, INPUTS_MAX));
    files
}
