//! Selects the files to rewrite. This module does no I/O.
//!
//! Files are merged with others of a similar size, so a row is rewritten once for each eightfold growth of its file.

use std::collections::BTreeMap;

use klamm_iceberg_format::manifest::Content;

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

/// Files of one partition and content, which become at most one file.
pub(crate) type Group = Vec<FileId>;

#[derive(Clone, Copy)]
struct Candidate<'a> {
    live: &'a LiveFile,
    /// The memory that rewriting the file needs.
    bytes: u64,
    /// True if the file must lose its deleted rows.
    needs_purge: bool,
}

/// Returns the groups of the next compaction, at most one for each partition. It is empty if none is due.
pub(crate) fn plan(
    files: &BTreeMap<FileId, LiveFile>,
    limits: Limits,
    now_ms: i64,
    purge_interval_ms: i64,
) -> Vec<Group> {
    // The number of deleted rows in each data file, and the time of its oldest delete file.
    let mut deletions = BTreeMap::new();
    for live in files.values() {
        for (id, rows) in &live.targets {
            let (deleted, since_ms) = deletions.entry(id).or_insert((0, i64::MAX));
            (*deleted, *since_ms) = (*deleted + rows, live.name.time_ms.min(*since_ms));
        }
    }
    let mut partitions = BTreeMap::<_, [Vec<Candidate<'_>>; 2]>::new();
    for (id, live @ LiveFile { file, name, .. }) in files {
        let needs_purge = deletions.get(id).is_some_and(|(deleted, since_ms)| {
            deleted * 100 >= file.rows * DELETED_PERCENT_MAX
                || now_ms - name.time_ms.max(*since_ms) >= purge_interval_ms
        });
        let bytes = match file.content {
            // A row needs a flag, however well it compresses.
            Content::Data => file.bytes.max(file.rows * 4),
            Content::Deletes => file.rows * size_of::<RowId>() as u64,
        };
        partitions.entry(file.partition).or_default()[file.content as usize].push(Candidate {
            live,
            bytes,
            needs_purge,
        });
    }
    let select_either = |[data, deletes]: [_; 2]| {
        select(deletes, limits.buffer_bytes as u64, now_ms)
            .or_else(|| select(data, limits.file_bytes as u64, now_ms))
    };
    // The oldest files go first, so that no partition starves.
    let mut due: Vec<_> = partitions.into_values().filter_map(select_either).collect();
    due.sort_by_key(|group| group[0].live.name.sequence);
    let (mut groups, mut inputs, mut bytes) = (Vec::new(), 0, 0);
    for group in due {
        inputs += group.len();
        bytes += group.iter().map(|candidate| candidate.bytes).sum::<u64>();
        groups.push(group.iter().map(|candidate| candidate.live.name.id).collect());
        if inputs >= INPUTS_MAX || bytes >= limits.file_bytes as u64 / 2 {
            break;
        }
    }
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
    files.retain(|file| file.needs_purge);
    let mut group = classes.into_values().find(is_due).unwrap_or(files);
    let mut bytes = 0;
    let fits = |file: &&Candidate<'_>| {
        bytes += file.bytes;
        bytes <= bytes_max
    };
    group.truncate(group.iter().take_while(fits).count().clamp(1, INPUTS_MAX));
    Some(group).filter(|group| !group.is_empty())
}
