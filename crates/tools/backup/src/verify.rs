//! Reads all parts of a backup, and compares them with their checksums.

use crate::{
    Archive, Error, Progress, Result, Summary, concurrently,
    manifest::{Manifest, log_folder, registry_folder, table_folder, topic_names},
    part::Part,
};

/// The maximum number of damaged parts that an error lists.
const REPORTED_DAMAGED_PARTS_MAX: usize = 100;

/// Verifies the backup `id`, or the newest backup if `id` is None.
///
/// # Errors
/// [`Error::Damaged`] names the parts that are missing or damaged.
pub async fn verify(archive: &Archive, id: Option<&str>, progress: &Progress) -> Result<Summary> {
    let manifest = archive.manifest(id).await?;
    check_parts(archive, &manifest, progress).await?;
    Ok(manifest.summary())
}

pub(crate) async fn check_parts(archive: &Archive, manifest: &Manifest, progress: &Progress) -> Result<()> {
    progress.start_phase("verifying", Some(manifest.summary().bytes));
    let (cluster, names) = (&manifest.catalog.cluster_id, topic_names(&manifest.catalog));
    let mut owners: Vec<(String, String, &[Part])> = Vec::new();
    for log in &manifest.logs {
        let key = &log.offsets.partition;
        let topic = names.get(key.topic_id.as_slice()).copied().unwrap_or_default();
        owners.push((log_folder(cluster, key), format!("{topic}[{}]", key.index), log.parts.as_slice()));
    }
    for file in &manifest.files {
        owners.push((table_folder(cluster, &file.path), file.path.clone(), file.chunks.as_slice()));
    }
    owners.push((registry_folder(cluster), "the schema registry".to_owned(), manifest.registry_parts()));
    let checks = owners.iter().flat_map(|(folder, label, parts)| {
        parts.iter().map(move |part| check_part(archive, folder, part, label, progress))
    });
    let mut faults = concurrently(checks).await?.concat();
    faults.sort_unstable();
    if faults.len() > REPORTED_DAMAGED_PARTS_MAX {
        let more = faults.split_off(REPORTED_DAMAGED_PARTS_MAX).len();
        faults.push(format!("and {more} more"));
    }
    if faults.is_empty() { Ok(()) } else { Err(Error::Damaged(faults)) }
}

/// Reads and verifies one part, unless this run has just written it. Returns descriptions of its damage, or an empty list if it is intact.
async fn check_part(
    archive: &Archive,
    folder: &str,
    part: &Part,
    label: &str,
    progress: &Progress,
) -> Result<Vec<String>> {
    let read = match archive.has_written(folder, part) {
        true => Ok(()),
        false => archive.read_part(folder, part, label).await.map(drop),
    };
    progress.add(part.bytes);
    match read {
        Ok(()) => Ok(Vec::new()),
        Err(Error::Damaged(faults)) => Ok(faults),
        Err(error) => Err(error),
    }
}
