//! The marks by which a new controller recognizes the committed offsets that the mirror wrote (`docs/adr/0057`).
//!
//! A mark is a key among the mirror's imported keys. It holds a group's id and a hash of the group's offsets in one topic.
//!
//! Invariant: offsets are marked before they are committed, and their mark is removed only after other offsets were read in their place.

use std::collections::{BTreeMap, BTreeSet};

use klamm_client::TopicPartition;
use klamm_cluster::MirrorChange;
use klamm_model::Offset;
use serde_json::json;

/// Each key is a JSON array of this kind, the group's id and the hash.
pub(super) const MARK_KEY_PREFIX: &str = r#"["offsets""#;

/// A group's offsets, without their metadata.
pub(super) type Positions = BTreeMap<TopicPartition, Offset>;

/// Returns the mark of a group's offsets in each topic, by topic name.
pub(super) fn marks_by_topic(group: &str, positions: &Positions) -> BTreeMap<String, String> {
    // The hash is stored, so it must not change between releases. This is FNV-1a with 64 bits.
    const FNV_OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const FNV_PRIME: u64 = 0x0100_0000_01b3;
    let add = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME);
    let mut hashes = BTreeMap::<&str, u64>::new();
    for (TopicPartition { topic, partition }, offset) in positions {
        let hash = hashes.entry(topic.as_str()).or_insert_with(|| topic.bytes().fold(FNV_OFFSET_BASIS, add));
        *hash = partition.to_be_bytes().into_iter().chain(offset.to_be_bytes()).fold(*hash, add);
    }
    let mark = |hash: u64| json!(["offsets", group, format!("{hash:016x}")]).to_string();
    hashes.into_iter().map(|(topic, hash)| (topic.to_owned(), mark(hash))).collect()
}

/// Returns the id of the group that a mark belongs to.
pub(super) fn group_of(mark: &str) -> Option<String> {
    serde_json::from_str::<[String; 3]>(mark).ok().map(|[_, group, _]| group)
}

/// Returns the changes that turn the `stored` marks into the `needed` ones. The marks of the `unread` groups stay.
pub(super) fn mark_changes(
    stored: &BTreeSet<String>,
    needed: &BTreeSet<String>,
    unread: &BTreeSet<&str>,
) -> Vec<MirrorChange> {
    let added = needed.difference(stored).map(|mark| MirrorChange::Imported(mark.clone(), true));
    let removed = stored
        .difference(needed)
        .filter(|mark| group_of(mark).is_none_or(|id| !unread.contains(id.as_str())));
    added.chain(removed.map(|mark| MirrorChange::Imported(mark.clone(), false))).collect()
}
