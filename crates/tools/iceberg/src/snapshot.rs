//! Builds a table's next snapshot: its manifests, their list, and its summary.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};

use klamm_env::busy;
use klamm_iceberg_format::{
    manifest::{Content, Entry, Manifest, Status},
    metadata::{Snapshot, VERSION_KEY, WRITER_KEY},
};

use crate::{
    error::Result,
    file_name::{FileId, FileName},
    folder::MANIFESTS,
    table::{CONCURRENT_REQUESTS, LiveFile, Table},
};

const MANIFEST_ENTRIES_MAX: usize = 256;
/// Manifests that are less than half full are merged once there are this many.
const SMALL_MANIFESTS_MAX: usize = 24;

/// The difference between two snapshots. The delete files of removed data files are removed too.
#[derive(Default)]
pub(crate) struct Change {
    pub(crate) added: Vec<LiveFile>,
    pub(crate) removed: BTreeSet<FileId>,
    /// True if no row changes.
    pub(crate) is_rewrite: bool,
}

impl Change {
    pub(crate) fn is_empty(&self) -> bool {
        self.added.is_empty() && self.removed.is_empty()
    }
}

/// The entries for new manifests, by their content and partition spec.
type PendingEntries = BTreeMap<(Content, i32), Vec<Entry>>;

impl Table {
    /// Writes the manifests of a snapshot with this change, and adds the snapshot to the metadata for the next commit. `offsets` has the
    /// next offset of each partition.
    #[klamm_env::boxed]
    pub(crate) async fn add_snapshot(&mut self, mut change: Change, offsets: &[i64]) -> Result<()> {
        for live in self.files_with(Content::Deletes) {
            if live.targets.keys().all(|id| change.removed.contains(id) || !self.files.contains_key(id)) {
                change.removed.insert(live.name.id);
            }
        }
        let name = self.new_name();
        let snapshot = Snapshot {
            // JavaScript keeps 53 bits of a number.
            snapshot_id: (name.id >> 11) as i64,
            parent_snapshot_id: self.metadata.snapshots.current().map(|parent| parent.snapshot_id),
            sequence_number: name.sequence,
            timestamp_ms: name.time_ms,
            manifest_list: self.files_folder.file_path(MANIFESTS, name),
            summary: self.summary(&change, offsets),
            schema_id: self.metadata.schema_id(),
        };
        let (snapshot_id, mut pending) = (snapshot.snapshot_id, PendingEntries::new());
        for manifests in self.take_outdated_manifests(&change.removed).chunks(CONCURRENT_REQUESTS) {
            for mut entry in self.files_folder.entries(manifests).await?.into_iter().flatten() {
                entry.status = Status::Existing;
                if FileName::parse(&entry.file.path).is_some_and(|name| change.removed.contains(&name.id)) {
                    // The bounds could show a deleted key.
                    (entry.status, entry.snapshot_id, entry.file.stats) =
                        (Status::Deleted, snapshot_id, Vec::new());
                }
                self.add_entry(entry, &mut pending, &snapshot).await?;
            }
        }
        self.files.retain(|id, _| !change.removed.contains(id));
        for mut live in change.added {
            let entry = Entry {
                status: Status::Added,
                snapshot_id,
                sequence: name.sequence,
                file: live.file.clone(),
            };
            live.file.stats = Vec::new();
            self.files.insert(live.name.id, live);
            self.add_entry(entry, &mut pending, &snapshot).await?;
        }
        for entries in pending.into_values() {
            self.put_manifest(&entries, &snapshot).await?;
        }
        let list = busy(|| Manifest::encode_list(&snapshot, &self.manifests))?;
        self.put(&snapshot.manifest_list, vec![list.into()]).await?;
        busy(|| self.metadata.snapshots.extend([snapshot]));
        Ok(())
    }

    /// Removes and returns the manifests that must be written again.
    fn take_outdated_manifests(&mut self, removed: &BTreeSet<FileId>) -> Vec<Manifest> {
        self.manifests.retain(|manifest| manifest.live_files > 0);
        let changed: BTreeSet<_> = removed.iter().map(|id| &*self.files[id].manifest).collect();
        let is_small = |manifest: &Manifest| manifest.live_files < MANIFEST_ENTRIES_MAX / 2;
        let merges =
            self.manifests.iter().filter(|manifest| is_small(manifest)).count() >= SMALL_MANIFESTS_MAX;
        self.manifests
            .extract_if(.., |manifest| changed.contains(&*manifest.path) || merges && is_small(manifest))
            .collect()
    }

    async fn add_entry(
        &mut self,
        entry: Entry,
        pending: &mut PendingEntries,
        snapshot: &Snapshot,
    ) -> Result<()> {
        let entries = pending.entry((entry.file.content, entry.file.partition.spec_id)).or_default();
        if entries.len() == MANIFEST_ENTRIES_MAX {
            self.put_manifest(&mem::take(entries), snapshot).await?;
        }
        entries.push(entry);
        Ok(())
    }

    async fn put_manifest(&mut self, entries: &[Entry], snapshot: &Snapshot) -> Result<()> {
        let path = self.files_folder.file_path(MANIFESTS, self.new_name());
        let (manifest, bytes) = busy(|| Manifest::encode(path, &self.metadata, snapshot, entries))?;
        self.put(&manifest.path, vec![bytes.into()]).await?;
        let path = Arc::<str>::from(&*manifest.path);
        for name in entries.iter().filter_map(|entry| FileName::parse(&entry.file.path)) {
            self.files.entry(name.id).and_modify(|live| live.manifest = Arc::clone(&path));
        }
        self.manifests.push(manifest);
        Ok(())
    }

    fn summary(&self, change: &Change, offsets: &[i64]) -> BTreeMap<String, String> {
        let kept = self.files.values().filter(|live| !change.removed.contains(&live.name.id));
        let mut counts = BTreeMap::from([("total-equality-deletes".to_owned(), 0)]);
        for (prefix, files) in
            [("added", Vec::from_iter(&change.added)), ("total", kept.chain(&change.added).collect())]
        {
            for (content, kind, rows) in
                [(Content::Data, "data", "records"), (Content::Deletes, "delete", "position-deletes")]
            {
                let files = files.iter().filter(|live| live.file.content == content);
                counts.insert(format!("{prefix}-{kind}-files"), files.clone().count() as u64);
                counts.insert(format!("{prefix}-{rows}"), files.map(|live| live.file.rows).sum());
            }
            counts.insert(format!("{prefix}-files-size"), files.iter().map(|live| live.file.bytes).sum());
        }
        counts.extend([(WRITER_KEY.to_owned(), self.epoch()), (VERSION_KEY.to_owned(), self.version + 1)]);
        let adds = |content| change.added.iter().any(|live| live.file.content == content);
        let operation = match (adds(Content::Data), adds(Content::Deletes) || !change.removed.is_empty()) {
            _ if change.is_rewrite => "replace",
            (_, false) => "append",
            (true, true) => "overwrite",
            (false, true) => "delete",
        };
        let offsets = offsets.iter().map(i64::to_string).collect::<Vec<_>>().join(",");
        let texts = [("operation".to_owned(), operation.to_owned()), ("klamm.offsets".to_owned(), offsets)];
        counts.into_iter().map(|(name, count)| (name, count.to_string())).chain(texts).collect()
    }
}
