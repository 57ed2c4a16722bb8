//! Copies the schema registry. The controller exports it in pieces, and each piece becomes a part. A part that is already in the archive is
//! not written again.
//!
//! Contract: the registry is read after the cut, so it has the schemas of all records before the cut, unless they were permanently deleted.

use std::collections::BTreeSet;

use bytes::Bytes;
use klamm_api::backup::ExportRegistry;

use super::BackupRun;
use crate::{
    Error, Result, concurrently,
    manifest::{RegistryBackup, registry_folder},
    part::Part,
};

/// Copies the schema registry into the archive. Returns None if the registry was never used, and [`Error::Changed`] if it changes between
/// two calls.
pub(super) async fn copy_schema_registry(run: &BackupRun<'_>) -> Result<Option<RegistryBackup>> {
    let folder = registry_folder(&run.cluster_id);
    let (mut revision, mut parts) = (None, Vec::new());
    loop {
        let request = ExportRegistry { first: parts.len() as u64 };
        let (exported, payload) = run.cluster.call_controller(&request, Bytes::new()).await?;
        if *revision.get_or_insert(exported.revision) != exported.revision {
            return Err(Error::Changed("the schema registry changed while it was read".to_owned()));
        }
        if exported.count == 0 {
            return Ok(None);
        }
        let pieces = split_by_lengths(payload, &exported.lengths).ok_or_else(|| {
            Error::Malformed("the lengths of the registry's pieces do not match the payload".to_owned())
        })?;
        parts.extend(store_as_parts(run, &folder, pieces).await?);
        if parts.len() as u64 >= exported.count {
            return Ok(Some(RegistryBackup { schemas: exported.schemas, parts }));
        }
    }
}

/// Splits `payload` into pieces of the given lengths. Returns None if there are no pieces, or the lengths do not add up to the payload's
/// size.
fn split_by_lengths(mut payload: Bytes, lengths: &[u64]) -> Option<Vec<Bytes>> {
    let mut pieces = Vec::new();
    for length in lengths {
        let length = usize::try_from(*length).ok().filter(|length| *length <= payload.len())?;
        pieces.push(payload.split_to(length));
    }
    (payload.is_empty() && !pieces.is_empty()).then_some(pieces)
}

async fn store_as_parts(run: &BackupRun<'_>, folder: &str, pieces: Vec<Bytes>) -> Result<Vec<Part>> {
    let seal = |piece: Bytes| {
        Part { end: piece.len() as i64, ..Part::default() }.seal(piece, Vec::new(), run.archive.key())
    };
    let mut sealed: Vec<(Part, Vec<Bytes>)> = pieces.into_iter().map(seal).collect();
    let parts = sealed.iter().map(|(part, _)| *part).collect();
    let mut stored: BTreeSet<String> = run.archive.list_parts(folder).await?.iter().map(Part::name).collect();
    sealed.retain(|(part, _)| stored.insert(part.name()));
    concurrently(sealed.into_iter().map(|(part, contents)| put(run, folder, part, contents))).await?;
    Ok(parts)
}

async fn put(run: &BackupRun<'_>, folder: &str, part: Part, contents: Vec<Bytes>) -> Result<()> {
    run.archive.put_part(folder, &part, contents).await?;
    run.progress.add(part.bytes);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn piece_lengths_must_add_up_to_the_payload() {
        let check = |lengths: &[u64]| split_by_lengths(Bytes::from_static(b"abc"), lengths);
        assert_eq!(check(&[2, 1]), Some(vec![Bytes::from_static(b"ab"), Bytes::from_static(b"c")]));
        assert_eq!([check(&[]), check(&[2]), check(&[2, 2])], [None, None, None]);
    }
}
