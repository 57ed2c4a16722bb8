//! Reads the log that all Raft groups of a disk share. Any damage is an error, because a hole may hide the truncation of a Raft log.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_env::{Disk, Env, File, OpenMode};
use klamm_model::{Epoch, Slot};
use klamm_store::{EntryHash, EntryKind, Key, SegmentId};
use klamm_store_file::{
    OpenError,
    offline::{RawFile, journal_path, list_files, read_head},
};
use klamm_store_raft::{OfflineLogReader, RaftLogs, SHARED_LOG_SHARD_ID};

use crate::RecoveryError;

/// An index of the entries in a disk's shared Raft log, with the log's open files.
pub(super) struct SharedLog {
    /// The key of the next entry to append.
    pub(super) next: Key,
    /// The hash of the last entry.
    pub(super) hash: EntryHash,
    disk: Arc<dyn Disk>,
    folder: PathBuf,
    /// The open files from the log's head on, by their first slot. There may be thousands of earlier files, so those are opened for each
    /// read.
    files: BTreeMap<Slot, Arc<dyn File>>,
    /// For each entry's slot, the first slot of its file, and the position of its payload in that file.
    payloads: BTreeMap<Slot, (Slot, u64)>,
}

impl SharedLog {
    /// Reads and verifies the log in `folder`. `data` is the enclosing data directory, which errors name.
    pub(super) async fn read(
        env: &Env,
        data: &Path,
        folder: &Path,
        mut raft_logs: RaftLogs,
    ) -> Result<(Self, RaftLogs), RecoveryError> {
        let disk = &*env.disk;
        let damaged = |path: &Path| {
            RecoveryError::survivor(
                data,
                format!("{} is damaged, or a file before it is missing", path.display()),
            )
        };
        let head = match read_head(disk, folder).await {
            Err(OpenError::Damaged { path, .. }) => return Err(damaged(&path)),
            read => read?,
        };
        let next = head.as_ref().map_or(Key { epoch: Epoch(0), slot: Slot(0) }, |head| Key {
            epoch: head.key_epoch,
            slot: head.slot,
        });
        let start = next.slot;
        let mut log = Self {
            next,
            hash: EntryHash::default(),
            disk: Arc::clone(&env.disk),
            folder: folder.to_owned(),
            files: BTreeMap::new(),
            payloads: BTreeMap::new(),
        };
        let mut files = list_files(disk, folder, SHARED_LOG_SHARD_ID).await?;
        files.retain(|listed| listed.id.first >= start);
        for (number, listed) in files.iter().enumerate() {
            let (raw, following) =
                (RawFile::read(disk, listed).await?, files.get(number + 1).map(|next| next.id.first));
            if listed.id.first != log.next.slot || !raw.has_header()? {
                return Err(damaged(&listed.path));
            }
            for entry in raw.entries(following.is_none())? {
                let header = entry.header;
                // Ignore entries that overlap the next file: a crash left them behind, and an earlier recovery continued the log before
                // them.
                if following.is_some_and(|following| header.key.slot >= following) {
                    break;
                }
                let is_chained = match &head {
                    Some(head) if head.slot == header.key.slot => head.hash == header.hash(),
                    _ => header.previous == log.hash,
                };
                if header.key != log.next || !is_chained {
                    return Err(damaged(&listed.path));
                }
                (log.next, log.hash) =
                    (Key { epoch: header.epoch, slot: header.key.slot.next() }, header.hash());
                log.payloads.insert(header.key.slot, (listed.id.first, entry.position as u64));
                if header.kind == EntryKind::Records {
                    let replayed = raft_logs.replay(header.key.slot, entry.payload);
                    replayed.map_err(|corrupt| RecoveryError::unreadable(listed.path.display(), corrupt))?;
                }
            }
            let file = disk.open(&listed.path, OpenMode::Read).await;
            log.files.insert(listed.id.first, file.map_err(RecoveryError::io("open", &listed.path))?);
        }
        if log.next.slot == start {
            return Err(RecoveryError::survivor(
                data,
                format!("{} has no entries", folder.join("journal").display()),
            ));
        }
        Ok((log, raft_logs))
    }

    /// Returns true if one of the log's files starts at slot `first`.
    pub(super) fn has_file(&self, first: Slot) -> bool {
        self.files.contains_key(&first)
    }
}

#[async_trait]
impl OfflineLogReader for SharedLog {
    async fn payload(&self, slot: Slot, at: u64, bytes: u64) -> io::Result<Bytes> {
        let found = self.payloads.get(&slot).copied();
        let (first, position) =
            found.ok_or_else(|| io::Error::other(format!("slot {slot} of the replicas' log is missing")))?;
        self.file(first, position + at, bytes).await
    }

    async fn file(&self, first: Slot, at: u64, bytes: u64) -> io::Result<Bytes> {
        let file = match self.files.get(&first) {
            Some(file) => Arc::clone(file),
            None => {
                self.disk
                    .open(&self.folder.join(journal_path(SegmentId::sealed(first))), OpenMode::Read)
                    .await?
            }
        };
        file.read_at(at, bytes as usize).await
    }
}
