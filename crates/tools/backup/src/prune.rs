//! Deletes old backups, and the parts that no remaining backup uses.
//!
//! Invariant: a manifest moves to the folder `pruning` before any of its parts is deleted. So every listed backup is complete, and the next
//! run finishes the work of a run that was killed. Parts that no manifest names are kept, because a running backup may have written them.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::Serialize;

use crate::{
    Archive, Error, Result,
    archive::{MANIFESTS_FOLDER, PRUNING_FOLDER},
    manifest::{Manifest, log_folder, registry_folder, table_folder},
    part::Part,
};

/// The maximum number of parts that one call deletes.
const PARTS_PER_DELETE: usize = 1000;

/// The rules for which backups of each cluster are kept. A backup is kept if either rule keeps it, and the newest is always kept.
#[derive(Debug, Clone, Default)]
pub struct PrunePolicy {
    /// The number of most recent backups to keep.
    pub keep_last: usize,
    /// Keeps the backups that are at most this much older than the newest backup. The local clock is not used.
    pub keep_within: Option<Duration>,
    /// If true, nothing is deleted, and the result reports what would be.
    pub dry_run: bool,
}

/// The outcome of pruning an archive.
#[derive(Debug, Clone, Default, Serialize)]
pub struct PruneOutcome {
    /// The ids of the deleted backups.
    pub deleted: Vec<String>,
    /// The number of backups that remain.
    pub kept: usize,
    /// The size of the deleted parts.
    pub freed_bytes: u64,
}

impl PrunePolicy {
    /// Returns whether the policy keeps a backup that has `newer` more recent backups, and is `age_ms` older than the newest.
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
pub async fn prune(archive: &Archive, policy: &PrunePolicy) -> Result<PruneOutcome> {
    let (mut kept, mut expired, mut garbage) = (Vec::new(), Vec::new(), BTreeMap::new());
    let mut add_garbage = |manifest: &Manifest| {
        visit_parts(manifest, &mut |name, bytes| {
            garbage.insert(name, bytes);
        })
    };
    let mut unfinished = archive.list_backup_ids(PRUNING_FOLDER).await?;
    for (id, cluster) in &unfinished {
        add_garbage(&archive.read_manifest(PRUNING_FOLDER, cluster, id).await?);
    }
    // For each cluster: the number of backups visited so far, and the time of its newest backup.
    let mut clusters = BTreeMap::<String, (usize, i64)>::new();
    for (id, cluster) in archive.list_backup_ids(MANIFESTS_FOLDER).await?.into_iter().rev() {
        let manifest = archive.read_manifest(MANIFESTS_FOLDER, &cluster, &id).await?;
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
            archive
                .put_manifest(PRUNING_FOLDER, &archive.read_manifest(MANIFESTS_FOLDER, &cluster, &id).await?)
                .await?;
            archive.delete(&[format!("{MANIFESTS_FOLDER}/{cluster}/{id}")]).await?;
            unfinished.push((id, cluster));
        }
        // List again, because a backup may have completed in the meantime. A backup that completes later detects the deletion itself, in
        // `is_safe_from_prune`.
        kept.extend(archive.list_backup_ids(MANIFESTS_FOLDER).await?);
        kept.sort_unstable();
        kept.dedup();
    }
    // Every policy keeps a cluster's newest backup, so a listing without one is incomplete.
    if let Some((_, cluster)) =
        unfinished.iter().find(|(_, cluster)| kept.iter().all(|(_, other)| other != cluster))
    {
        return Err(
            archive.error(format!("no backup of cluster {cluster} is listed, so no part was deleted; if none is left, move the files in {PRUNING_FOLDER} back to {MANIFESTS_FOLDER}"))
        );
    }
    // The manifests are read again, so that only one is in memory at a time.
    for (id, cluster) in &kept {
        visit_parts(&archive.read_manifest(MANIFESTS_FOLDER, cluster, id).await?, &mut |name, _| {
            garbage.remove(&name);
        });
    }
    let pruned = PruneOutcome { deleted, kept: kept.len(), freed_bytes: garbage.values().sum() };
    if policy.dry_run {
        return Ok(pruned);
    }
    for names in Vec::from_iter(garbage.into_keys()).chunks(PARTS_PER_DELETE) {
        archive.delete(names).await?;
    }
    for (id, cluster) in unfinished {
        archive.delete(&[format!("{PRUNING_FOLDER}/{cluster}/{id}")]).await?;
    }
    Ok(pruned)
}

/// Returns true if no run of [`prune()`] has deleted or will delete a part of a new backup. The backup's manifest must already be in the
/// archive. `before` is the result of [`known_backups`] from before the backup chose its parts.
pub(crate) async fn is_safe_from_prune(
    archive: &Archive,
    manifest: &Manifest,
    before: &[(String, String)],
) -> Result<bool> {
    let listed = archive.list_backup_ids(MANIFESTS_FOLDER).await?;
    let pruning = archive.list_backup_ids(PRUNING_FOLDER).await?;
    if pruning.is_empty() && before.iter().all(|backup| listed.binary_search(backup).is_ok()) {
        return Ok(true);
    }
    // A prune keeps every part that another listed backup uses, so only the remaining parts are at risk.
    let mut at_risk = BTreeSet::new();
    visit_parts(manifest, &mut |name, _| {
        at_risk.insert(name);
    });
    for (id, cluster) in listed.iter().filter(|(id, _)| *id != manifest.id) {
        if let Ok(other) = archive.read_manifest(MANIFESTS_FOLDER, cluster, id).await {
            visit_parts(&other, &mut |name, _| {
                at_risk.remove(&name);
            });
        }
    }
    let mut will_be_deleted = false;
    for (id, cluster) in &pruning {
        match archive.read_manifest(PRUNING_FOLDER, cluster, id).await {
            Ok(other) => visit_parts(&other, &mut |name, _| will_be_deleted |= at_risk.contains(&name)),
            // The manifest is gone, so that prune has finished, and the listing below shows which parts it deleted.
            Err(Error::Damaged(_)) => {}
            Err(error) => return Err(error),
        }
    }
    let folders =
        BTreeSet::from_iter(at_risk.iter().filter_map(|name| Some(name.rsplit_once('/')?.0.to_owned())));
    for folder in folders {
        for part in archive.list_parts(&folder).await? {
            at_risk.remove(&format!("{folder}/{}", part.name()));
        }
    }
    Ok(!will_be_deleted && at_risk.is_empty())
}

/// Returns the backup id and the cluster id of all backups, including those that are being pruned.
pub(crate) async fn known_backups(archive: &Archive) -> Result<Vec<(String, String)>> {
    Ok([archive.list_backup_ids(MANIFESTS_FOLDER).await?, archive.list_backup_ids(PRUNING_FOLDER).await?]
        .concat())
}

#[test]
fn either_rule_keeps_a_backup_and_the_newest_always_stays() {
    let policy = PrunePolicy { keep_last: 2, keep_within: Some(Duration::from_secs(1)), dry_run: false };
    let kept = [(1, 5000), (2, 1000), (2, 1001)].map(|(newer, age_ms)| policy.keeps(newer, age_ms));
    assert_eq!(kept, [true, true, false]);
    assert_eq!([0, 1].map(|newer| PrunePolicy::default().keeps(newer, 0)), [true, false]);
}
