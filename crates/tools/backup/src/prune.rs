//! Deletes old backups, and the parts that only they have.
//!
//! Invariant: a manifest moves to the folder `pruning` before any of its parts is deleted. So every listed backup is whole, and a
//! run that was killed is finished by the next one. Parts that no manifest names stay, because a running backup may have put them.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::Serialize;

use crate::{
    Archive, Error, Result,
    archive::{MANIFESTS, PRUNING},
    manifest::{Manifest, log_folder, registry_folder, table_folder},
    part::Part,
};

/// The parts that are deleted with one call.
const DELETED_AT_ONCE: usize = 1000;

/// Which backups of each cluster stay. A backup stays if either rule keeps it, and the newest always does.
#[derive(Debug, Clone, Default)]
pub struct PrunePolicy {
    /// So many of the newest stay.
    pub keep_last: usize,
    /// Those stay that are at most so much older than the newest. This machine's clock has no say.
    pub keep_within: Option<Duration>,
    /// Whether nothing is deleted, and the result says what would be.
    pub dry_run: bool,
}

/// The result of a run.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Pruned {
    /// The ids of the deleted backups.
    pub deleted: Vec<String>,
    /// How many backups stay.
    pub kept: usize,
    /// The size of the deleted parts.
    pub freed_bytes: u64,
}

impl PrunePolicy {
    /// Whether a backup stays that has so many `newer` ones, and is `age_ms` older than the newest.
    fn keeps(&self, newer: usize, age_ms: i64) -> bool {
        newer < self.keep_last.max(1)
            || self.keep_within.is_some_and(|within| i128::from(age_ms) <= within.as_millis().cast_signed())
    }
}

/// Calls `visit` with the name and the size of each part of a backup.
fn visit_parts(manifest: &Manifest, visit: &mut dyn FnMut(String, u64)) {
    let cluster = &manifest.catalog.cluster_id;
    let mut visit_all = |folder: String, parts: &[Part]| {
        parts.iter().for_each(|part| visit(format!("{folder}/{}", part.name()), part.bytes));
    };
    manifest.logs.iter().for_each(|log| visit_all(log_folder(cluster, &log.offsets.partition), &log.parts));
    manifest.files.iter().for_each(|file| visit_all(table_folder(cluster, &file.path), &file.chunks));
    visit_all(registry_folder(cluster), manifest.registry_parts());
}

/// Deletes the backups that `policy` does not keep.
///
/// # Errors
/// If the archive fails. If a manifest can't be read, nothing is deleted, because its parts are not known.
pub async fn prune(archive: &Archive, policy: &PrunePolicy) -> Result<Pruned> {
    let (mut kept, mut expired, mut garbage) = (Vec::new(), Vec::new(), BTreeMap::new());
    let mut add_garbage = |manifest: &Manifest| {
        visit_parts(manifest, &mut |name, bytes| {
            garbage.insert(name, bytes);
        })
    };
    let mut unfinished = archive.ids(PRUNING).await?;
    for (id, cluster) in &unfinished {
        add_garbage(&archive.read_manifest(PRUNING, cluster, id).await?);
    }
    // For each cluster: how many backups were seen, and the time of the newest.
    let mut clusters = BTreeMap::<String, (usize, i64)>::new();
    for (id, cluster) in archive.ids(MANIFESTS).await?.into_iter().rev() {
        let manifest = archive.read_manifest(MANIFESTS, &cluster, &id).await?;
        let (newer, newest_ms) = clusters.entry(cluster.clone()).or_insert((0, manifest.created_ms));
        if policy.keeps(*newer, newest_ms.saturating_sub(manifest.created_ms)) {
            kept.push((id, cluster));
        } else {
            add_garbage(&manifest);
            expired.push((id, cluster));
        }
        *newer += 1;
    }
    let deleted = expired.iter().rev().map(|(id, _)| id.clone()).collect();
    if !policy.dry_run {
        for (id, cluster) in expired {
            archive.put_manifest(PRUNING, &archive.read_manifest(MANIFESTS, &cluster, &id).await?).await?;
            archive.delete(&[format!("{MANIFESTS}/{cluster}/{id}")]).await?;
            unfinished.push((id, cluster));
        }
        // A backup may have been completed meanwhile. A later one sees what is being deleted: see `is_spared`.
        kept = archive.ids(MANIFESTS).await?;
    }
    // The manifests are read again, so that only one is in memory at a time.
    for (id, cluster) in &kept {
        visit_parts(&archive.read_manifest(MANIFESTS, cluster, id).await?, &mut |name, _| {
            garbage.remove(&name);
        });
    }
    let pruned = Pruned { deleted, kept: kept.len(), freed_bytes: garbage.values().sum() };
    if policy.dry_run {
        return Ok(pruned);
    }
    for names in Vec::from_iter(garbage.into_keys()).chunks(DELETED_AT_ONCE) {
        archive.delete(names).await?;
    }
    for (id, cluster) in unfinished {
        archive.delete(&[format!("{PRUNING}/{cluster}/{id}")]).await?;
    }
    Ok(pruned)
}

/// Whether no run of [`prune()`] has deleted a part of a new backup, or still will. Its manifest must be in the archive already.
/// `before` is the result of [`known_backups`] from before the backup chose its parts.
pub(crate) async fn is_spared(
    archive: &Archive,
    manifest: &Manifest,
    before: &[(String, String)],
) -> Result<bool> {
    let listed = archive.ids(MANIFESTS).await?;
    let pruning = archive.ids(PRUNING).await?;
    if pruning.is_empty() && before.iter().all(|backup| listed.binary_search(backup).is_ok()) {
        return Ok(true);
    }
    // Every run keeps the parts that other listed backups have, too.
    let mut exposed = BTreeSet::new();
    visit_parts(manifest, &mut |name, _| {
        exposed.insert(name);
    });
    for (id, cluster) in listed.iter().filter(|(id, _)| *id != manifest.id) {
        if let Ok(other) = archive.read_manifest(MANIFESTS, cluster, id).await {
            visit_parts(&other, &mut |name, _| {
                exposed.remove(&name);
            });
        }
    }
    let mut is_doomed = false;
    for (id, cluster) in &pruning {
        match archive.read_manifest(PRUNING, cluster, id).await {
            Ok(other) => visit_parts(&other, &mut |name, _| is_doomed |= exposed.contains(&name)),
            // That run has finished, so the listing below shows what it has deleted.
            Err(Error::Damaged(_)) => {}
            Err(error) => return Err(error),
        }
    }
    let folders =
        BTreeSet::from_iter(exposed.iter().filter_map(|name| Some(name.rsplit_once('/')?.0.to_owned())));
    for folder in folders {
        for part in archive.parts(&folder).await? {
            exposed.remove(&format!("{folder}/{}", part.name()));
        }
    }
    Ok(!is_doomed && exposed.is_empty())
}

/// The backups that are listed or being deleted.
pub(crate) async fn known_backups(archive: &Archive) -> Result<Vec<(String, String)>> {
    Ok([archive.ids(MANIFESTS).await?, archive.ids(PRUNING).await?].concat())
}

#[test]
fn either_rule_keeps_a_backup_and_the_newest_always_stays() {
    let policy = PrunePolicy { keep_last: 2, keep_within: Some(Duration::from_secs(1)), dry_run: false };
    let kept = [(1, 5000), (2, 1000), (2, 1001)].map(|(newer, age_ms)| policy.keeps(newer, age_ms));
    assert_eq!(kept, [true, true, false]);
    assert_eq!([0, 1].map(|newer| PrunePolicy::default().keeps(newer, 0)), [true, false]);
}
