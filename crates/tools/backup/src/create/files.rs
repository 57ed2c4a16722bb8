//! Copies the files of a SQL table. The files are immutable, so a chunk that is already in the archive is not copied again.

use std::collections::BTreeMap;

use klamm_api::backup::File;

use super::BackupRun;
use crate::{
    Result, concurrently,
    manifest::{TableFile, table_folder},
    part::{Part, blind, hash},
    tables,
};

/// The chunks that are already in the archive, by the hash of their file's identity and their byte position in the file.
type StoredChunks = BTreeMap<(u64, i64), Part>;

pub(super) async fn copy_table_files(
    run: &BackupRun<'_>,
    table: &str,
    files: &[File],
) -> Result<Vec<TableFile>> {
    let folder = table_folder(&run.cluster_id, table);
    let parts = run.archive.list_parts(&folder).await?;
    let stored: StoredChunks = parts.into_iter().map(|part| ((part.parent, part.from), part)).collect();
    let mut copied = concurrently(files.iter().map(|file| copy_file(run, &folder, &stored, file))).await?;
    copied.sort_unstable_by(|a, b| a.path.cmp(&b.path));
    Ok(copied)
}

async fn copy_file(
    run: &BackupRun<'_>,
    folder: &str,
    stored: &StoredChunks,
    file: &File,
) -> Result<TableFile> {
    let identity = hash(format!("{} {} {}", file.bytes, file.modified_ms, file.path).as_bytes());
    let identity = blind(run.archive.key(), identity);
    let (mut chunks, mut from) = (Vec::<Part>::new(), 0_i64);
    while chunks.is_empty() || from.cast_unsigned() < file.bytes {
        let part = match stored.get(&(identity, from)) {
            Some(part) => *part,
            None => {
                let body = tables::read_file_chunk(run.cluster, file, from.cast_unsigned()).await?;
                let part = Part { from, end: from + body.len() as i64, parent: identity, ..Part::default() };
                let (part, contents) = part.seal(body, Vec::new(), run.archive.key());
                run.archive.put_part(folder, &part, contents).await?;
                run.progress.add(part.bytes);
                part
            }
        };
        from = part.end;
        chunks.push(part);
    }
    Ok(TableFile { path: file.path.clone(), chunks })
}
