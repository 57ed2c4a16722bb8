//! A manifest: all metadata of one backup, and the parts that have its data. This is a persisted format. Pure.
//!
//! ```text
//! KLAMMBAK, the version in four bytes, a Manifest, XXH3 of all that in eight bytes
//! ```
//!
//! Every version keeps this frame, so that a newer manifest is told apart from a damaged one.

use std::collections::BTreeMap;

use bytes::Bytes;
use klamm_api::backup::{Catalog, Group, LogBounds, PartitionKey};
use prost::Message;
use serde::Serialize;

use crate::{
    EncryptionKey, KeyMismatch,
    part::{Part, hash},
};

const MAGIC: &[u8] = b"KLAMMBAK";
/// The first manifest format version. Anything that a restore must not ignore needs a new version, and each manifest is written with the
/// lowest version that can hold its contents.
const FIRST_VERSION: u32 = 1;
/// The manifest version that adds share groups and group configurations.
const VERSION_WITH_SHARE_GROUPS: u32 = 2;
/// The manifest version that adds the schema registry.
const VERSION_WITH_REGISTRY: u32 = 3;
/// The version of an encrypted manifest. Its frame holds the key's fingerprint, followed by an encrypted frame of one of the other
/// versions.
const ENCRYPTED_VERSION: u32 = 4;

/// The metadata of one backup, and the list of its parts.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Manifest {
    #[prost(string, tag = "1")]
    pub(crate) id: String,
    /// The wall-clock time of the backup's cut.
    #[prost(int64, tag = "2")]
    pub(crate) created_ms: i64,
    #[prost(message, required, tag = "3")]
    pub(crate) catalog: Catalog,
    #[prost(message, repeated, tag = "4")]
    pub(crate) groups: Vec<Group>,
    /// One log for each partition in `catalog`.
    #[prost(message, repeated, tag = "5")]
    pub(crate) logs: Vec<PartitionBackup>,
    /// The entries of the SQL catalog.
    #[prost(message, repeated, tag = "6")]
    pub(crate) entries: Vec<SqlCatalogEntry>,
    /// The files of the SQL tables.
    #[prost(message, repeated, tag = "7")]
    pub(crate) files: Vec<TableFile>,
    /// The number of bytes that this backup wrote to the archive, excluding the manifest.
    #[prost(uint64, tag = "8")]
    pub(crate) copied_bytes: u64,
    /// How long the backup's cut held back transaction commits.
    #[prost(uint64, tag = "9")]
    pub(crate) held_ms: u64,
    /// None if the cluster's schema registry was never used.
    #[prost(message, optional, tag = "10")]
    pub(crate) registry: Option<RegistryBackup>,
    /// The topics that the backup was limited to. Empty for one of the whole cluster.
    #[prost(string, repeated, tag = "11")]
    pub(crate) chosen_topics: Vec<String>,
}

/// The backup of the schema registry.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct RegistryBackup {
    /// The number of schemas in the registry.
    #[prost(uint64, tag = "1")]
    pub(crate) schemas: u64,
    /// The exported pieces of the registry, in the order in which they are restored.
    #[prost(message, repeated, tag = "2")]
    pub(crate) parts: Vec<Part>,
}

/// The backup of one partition.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct PartitionBackup {
    /// The partition's offsets at the cut.
    #[prost(message, required, tag = "1")]
    pub(crate) offsets: LogBounds,
    /// The chain of parts, in offset order. The first part may start before the log start offset.
    #[prost(message, repeated, tag = "2")]
    pub(crate) parts: Vec<Part>,
}

/// An entry of the SQL catalog: the JSON definition of a table or view.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SqlCatalogEntry {
    #[prost(string, tag = "1")]
    pub(crate) path: String,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) json: Vec<u8>,
}

/// A file of a SQL table.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct TableFile {
    #[prost(string, tag = "1")]
    pub(crate) path: String,
    /// The file's contents, in order. There is at least one chunk, even for an empty file.
    #[prost(message, repeated, tag = "2")]
    pub(crate) chunks: Vec<Part>,
}

/// The id, counts and sizes of a backup, as commands report them.
#[derive(Debug, Clone, Serialize)]
pub struct Summary {
    /// The backup's id, which starts with the time of its cut in UTC.
    pub id: String,
    /// The id of the cluster that was backed up.
    pub cluster: String,
    /// The time of the backup's cut, in milliseconds since the Unix epoch.
    pub created_ms: i64,
    /// The number of topics.
    pub topics: usize,
    /// The number of partitions.
    pub partitions: usize,
    /// The number of groups with offsets, including share groups.
    pub groups: usize,
    /// The number of SQL tables and views.
    pub sql_entries: usize,
    /// The number of schemas.
    pub schemas: u64,
    /// The total size of the backup's parts.
    pub bytes: u64,
    /// The number of bytes that this backup wrote. The other parts were already in the archive.
    pub copied_bytes: u64,
    /// How long the backup's cut held back transaction commits, in milliseconds.
    pub held_ms: u64,
}

/// The reason why a file can't be decoded as a manifest.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ManifestError {
    Damaged,
    NewerVersion(u32),
    Key(KeyMismatch),
}

/// Returns the archive's folder for the parts of a partition.
pub(crate) fn log_folder(cluster: &str, partition: &PartitionKey) -> String {
    format!("parts/{cluster}/{}/{}", hex::encode(&partition.topic_id), partition.index)
}

/// Returns the archive's folder for the parts of a SQL table. `path` is the table's folder or one of its files.
pub(crate) fn table_folder(cluster: &str, path: &str) -> String {
    format!("parts/{cluster}/sql/{}", path.split('/').next().unwrap_or_default())
}

/// Returns the archive's folder for the parts of the schema registry.
pub(crate) fn registry_folder(cluster: &str) -> String {
    format!("parts/{cluster}/registry")
}

/// Returns the names of the catalog's topics, by topic id.
pub(crate) fn topic_names(catalog: &Catalog) -> BTreeMap<&[u8], &str> {
    catalog.topics.iter().map(|topic| (topic.id.as_slice(), topic.name.as_str())).collect()
}

fn frame(version: u32, message: &[u8]) -> Vec<u8> {
    let mut bytes = [MAGIC, &version.to_be_bytes()[..], message].concat();
    let checksum = hash(&bytes);
    bytes.extend(checksum.to_be_bytes());
    bytes
}

/// Verifies a frame's magic bytes and checksum, and returns its version and its message.
fn verify_and_strip_frame(bytes: &[u8]) -> Result<(u32, &[u8]), ManifestError> {
    let (rest, checksum) = bytes.split_last_chunk::<8>().ok_or(ManifestError::Damaged)?;
    let rest = rest.strip_prefix(MAGIC).filter(|_| hash(rest) == u64::from_be_bytes(*checksum));
    let (version, message) =
        rest.and_then(|rest| rest.split_first_chunk::<4>()).ok_or(ManifestError::Damaged)?;
    Ok((u32::from_be_bytes(*version), message))
}

/// Builds a manifest file from a frame that was encrypted with `key`.
pub(crate) fn frame_encrypted(key: &EncryptionKey, encrypted: &[Bytes]) -> Vec<u8> {
    frame(ENCRYPTED_VERSION, &[&key.fingerprint()[..], &encrypted.concat()].concat())
}

impl Manifest {
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let version = match self.registry {
            Some(_) => VERSION_WITH_REGISTRY,
            None if self.has_share_groups_or_group_configs() => VERSION_WITH_SHARE_GROUPS,
            None => FIRST_VERSION,
        };
        frame(version, &self.encode_to_vec())
    }

    pub(crate) fn registry_parts(&self) -> &[Part] {
        self.registry.as_ref().map_or(&[], |registry| &registry.parts)
    }

    pub(crate) fn has_share_groups(&self) -> bool {
        self.groups.iter().any(|group| !group.share_topics.is_empty())
    }

    /// Returns whether the manifest has share groups or group configurations, which commands and brokers that know only version 1 would
    /// drop.
    pub(crate) fn has_share_groups_or_group_configs(&self) -> bool {
        self.has_share_groups() || !self.catalog.group_configs.is_empty()
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, ManifestError> {
        match verify_and_strip_frame(bytes)? {
            (FIRST_VERSION..=VERSION_WITH_REGISTRY, message) => {
                Self::decode(message).map_err(|_| ManifestError::Damaged)
            }
            (ENCRYPTED_VERSION, _) => Err(ManifestError::Key(KeyMismatch::Missing)),
            (version, _) => Err(ManifestError::NewerVersion(version)),
        }
    }

    /// Decodes a manifest file. If `key` is given, the file must have been encrypted with it under `name`.
    pub(crate) fn from_file(
        bytes: &[u8],
        key: Option<&EncryptionKey>,
        name: &str,
    ) -> Result<Self, ManifestError> {
        let Some(key) = key else { return Self::from_bytes(bytes) };
        let (ENCRYPTED_VERSION, message) = verify_and_strip_frame(bytes)? else {
            return Self::from_bytes(bytes).and(Err(ManifestError::Key(KeyMismatch::Unencrypted)));
        };
        let encrypted =
            message.strip_prefix(&key.fingerprint()).ok_or(ManifestError::Key(KeyMismatch::Other))?;
        Self::from_bytes(&key.decrypt(name, Bytes::copy_from_slice(encrypted)).ok_or(ManifestError::Damaged)?)
    }

    /// Returns a note for the user that lists the state that the backup does not include.
    pub(crate) fn omitted_state_note(&self) -> String {
        let mut omitted =
            vec!["the brokers' own configuration", "transactional ids", "the members of groups"];
        omitted.extend(self.has_share_groups().then_some("the delivery counts of share groups"));
        let is_exported = |topic: &klamm_api::backup::Topic| {
            topic.configs.get("klamm.iceberg.mode").is_some_and(|mode| mode != "off")
        };
        omitted.extend(
            self.catalog
                .topics
                .iter()
                .any(is_exported)
                .then_some("Iceberg tables, which start anew from the records"),
        );
        omitted.extend(self.catalog.omitted.iter().map(String::as_str));
        format!("not in the backup: {}", omitted.join("; "))
    }

    pub(crate) fn summary(&self) -> Summary {
        let log_parts = self.logs.iter().flat_map(|log| &log.parts);
        let parts =
            log_parts.chain(self.files.iter().flat_map(|file| &file.chunks)).chain(self.registry_parts());
        Summary {
            id: self.id.clone(),
            cluster: self.catalog.cluster_id.clone(),
            created_ms: self.created_ms,
            topics: self.catalog.topics.len(),
            partitions: self.logs.len(),
            groups: self.groups.len(),
            sql_entries: self.entries.len(),
            schemas: self.registry.as_ref().map_or(0, |registry| registry.schemas),
            bytes: parts.map(|part| part.bytes).sum(),
            copied_bytes: self.copied_bytes,
            held_ms: self.held_ms,
        }
    }
}

#[cfg(test)]
mod tests {
    use klamm_api::backup::{GroupConfigs, OffsetRange, SharePartition, ShareTopic};

    use super::*;

    #[test]
    fn share_groups_and_group_configurations_have_version_2() {
        let partition = SharePartition { index: 1, start: 3, done: vec![OffsetRange { start: 5, end: 7 }] };
        let share_topics =
            vec![ShareTopic { topic_id: vec![9], first_count: 2, partitions: vec![partition] }];
        let groups = vec![Group { name: "g".to_owned(), share_topics, ..Group::default() }];
        let shared = Manifest { groups, ..Manifest::default() };
        let bytes = shared.to_bytes();
        let expected = b"KLAMMBAK\0\0\0\x02\x1a\0\x22\x16\x0a\x01g\x1a\x11\x0a\x01\x09\x10\x02\x1a\x0a\x08\x01\x10\x03\x1a\x04\x08\x05\x10\x07";
        assert_eq!(bytes[..bytes.len() - 8], *expected);
        assert_eq!(Manifest::from_bytes(&bytes), Ok(shared));

        let mut configured = Manifest::default();
        configured.catalog.group_configs.push(GroupConfigs::default());
        assert!(configured.to_bytes().starts_with(b"KLAMMBAK\0\0\0\x02"));
    }

    #[test]
    fn a_registry_has_version_3() {
        let registry = RegistryBackup { schemas: 7, parts: vec![Part { end: 5, ..Part::default() }] };
        let manifest = Manifest { registry: Some(registry), ..Manifest::default() };
        let bytes = manifest.to_bytes();
        assert_eq!(bytes[..bytes.len() - 8], *b"KLAMMBAK\0\0\0\x03\x1a\0\x52\x06\x08\x07\x12\x02\x10\x05");
        assert_eq!(Manifest::from_bytes(&bytes), Ok(manifest));
    }

    #[test]
    fn distinguishes_a_newer_manifest_from_a_damaged_one() {
        let manifest = Manifest { id: "one".to_owned(), created_ms: 5, ..Manifest::default() };
        let bytes = manifest.to_bytes();
        assert_eq!(bytes[..bytes.len() - 8], *b"KLAMMBAK\0\0\0\x01\x0a\x03one\x10\x05\x1a\0");
        assert_eq!(Manifest::from_bytes(&bytes), Ok(manifest));
        assert_eq!(Manifest::from_bytes(&frame(5, b"anything")), Err(ManifestError::NewerVersion(5)));
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 2;
            assert_eq!(Manifest::from_bytes(&changed), Err(ManifestError::Damaged), "byte {at}");
            assert_eq!(Manifest::from_bytes(&bytes[..at]), Err(ManifestError::Damaged), "cut at {at}");
        }
    }
}
