//! The mirrors of other clusters, and their topics (`docs/adr/0045`).
//!
//! Invariants: A topic is added to its mirror before it is created, so no broker ever
//! sees it as writable. A promotion is never reverted.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use klamm_machine::Decision;
use klamm_model::TopicId;

use crate::{Cluster, ClusterRecord, Reply, Topic};

// The first bytes of the snapshot keys within a mirror.
const SETTINGS_KEY_TAG: u8 = 1;
const TOPIC_KEY_TAG: u8 = 3;
const IMPORTED_KEY_TAG: u8 = 4;

/// A mirror's source and the data that it copies, in an encoding that is opaque to this crate. It contains secrets.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct MirrorSettings(pub Bytes);

impl fmt::Debug for MirrorSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MirrorSettings")
    }
}

/// The stored state of a mirror of another cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Mirror {
    /// The mirror's source and options.
    pub settings: MirrorSettings,
    /// The mirrored topics, by name. A deleted topic keeps its entry until another topic of that name replaces it.
    pub topics: OrdMap<String, MirroredTopic>,
    /// The keys of the ACLs, quotas and committed offsets that the mirror has imported. It may remove or rewind only these.
    pub imported: OrdSet<String>,
}

/// A topic that a mirror copies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MirroredTopic {
    /// The topic's id in this cluster.
    pub id: TopicId,
    /// The topic's id in the source cluster; zero if it has none there.
    pub source_id: [u8; 16],
    /// The topic's progress from mirroring to promotion.
    pub phase: MirrorPhase,
}

/// The lifecycle phase of a mirrored topic. The topic is read-only until it is promoted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MirrorPhase {
    /// The topic is being copied from the source.
    Mirroring,
    /// Copying has failed, for this reason.
    Failed(String),
    /// The topic is being promoted: its partitions are being sealed.
    Promoting,
    /// All partitions are sealed, and the topic is writable.
    Promoted,
}

impl MirrorPhase {
    fn lifecycle_order(&self) -> u8 {
        match self {
            Self::Mirroring | Self::Failed(_) => 0,
            Self::Promoting => 1,
            Self::Promoted => 2,
        }
    }
}

/// A change of a mirror.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MirrorChange {
    /// Creates the mirror, or replaces its settings.
    Set(MirrorSettings),
    /// Removes the mirror.
    Remove,
    /// Adds or updates the mirrored topic with this name.
    Topic(String, MirroredTopic),
    /// Marks the ACL, quota or offsets with this key as imported by the mirror (true), or removes the mark (false).
    Imported(String, bool),
}

impl MirrorChange {
    /// Returns an upper bound on the size of the change's record.
    pub(crate) fn space_bytes(&self, mirror: &str) -> u64 {
        let bytes = match self {
            Self::Set(settings) => settings.0.len(),
            Self::Remove => 0,
            Self::Topic(name, MirroredTopic { phase: MirrorPhase::Failed(reason), .. }) => {
                name.len() + reason.len()
            }
            Self::Topic(text, _) | Self::Imported(text, _) => text.len(),
        };
        (64 + mirror.len() + bytes) as u64
    }
}

impl Mirror {
    /// Returns the changes that recreate this mirror, each with its snapshot key. The first change, the settings, has the lowest key.
    pub(crate) fn changes(&self) -> impl Iterator<Item = (Vec<u8>, MirrorChange)> {
        let key = |kind: u8, name: &str| [&[kind], name.as_bytes()].concat();
        let topics = self.topics.iter();
        let topics = topics.map(move |(name, topic)| {
            (key(TOPIC_KEY_TAG, name), MirrorChange::Topic(name.clone(), topic.clone()))
        });
        let imported = self.imported.iter();
        let imported = imported
            .map(move |name| (key(IMPORTED_KEY_TAG, name), MirrorChange::Imported(name.clone(), true)));
        [(vec![SETTINGS_KEY_TAG], MirrorChange::Set(self.settings.clone()))]
            .into_iter()
            .chain(topics)
            .chain(imported)
    }
}

impl Cluster {
    /// Returns the mirrors, by name.
    pub fn mirrors(&self) -> &OrdMap<String, Arc<Mirror>> {
        &self.mirrors
    }

    /// Returns the name of the mirror that keeps a topic read-only, if there is one.
    pub fn mirror_of(&self, topic: &Topic) -> Option<&str> {
        let is_read_only =
            |mirrored: &MirroredTopic| mirrored.id == topic.id && mirrored.phase != MirrorPhase::Promoted;
        let mut mirrors = self.mirrors.iter();
        let found =
            mirrors.find(|(_, mirror)| mirror.topics.get(topic.name.as_str()).is_some_and(is_read_only));
        found.map(|(name, _)| name.as_str())
    }

    pub(crate) fn decide_mirror(&self, name: String, change: MirrorChange) -> Decision<ClusterRecord, Reply> {
        let is_valid = match (self.mirrors.get(&name), &change) {
            (_, MirrorChange::Set(_)) | (Some(_), MirrorChange::Imported(..)) => true,
            (None, _) => false,
            (Some(mirror), MirrorChange::Remove) => {
                let mut topics = mirror.topics.values();
                topics.all(|topic| topic.phase == MirrorPhase::Promoted || self.topic(topic.id).is_none())
            }
            (Some(mirror), MirrorChange::Topic(topic, new)) => match mirror.topics.get(topic) {
                Some(old) if old.id == new.id => old.phase.lifecycle_order() <= new.phase.lifecycle_order(),
                Some(old) => self.topic(old.id).is_none(),
                None => true,
            },
        };
        match is_valid {
            true => Decision::record(ClusterRecord::Mirror(name, change), Reply::Mirrored(true)),
            false => Decision::reply(Reply::Mirrored(false)),
        }
    }

    pub(crate) fn replay_mirror(&mut self, name: &str, change: &MirrorChange) {
        if *change == MirrorChange::Remove {
            return drop(self.mirrors.remove(name));
        }
        let mirror = Arc::make_mut(self.mirrors.entry(name.to_owned()).or_default());
        match change {
            MirrorChange::Set(settings) => mirror.settings = settings.clone(),
            MirrorChange::Topic(name, topic) => drop(mirror.topics.insert(name.clone(), topic.clone())),
            MirrorChange::Imported(key, true) => drop(mirror.imported.insert(key.clone())),
            MirrorChange::Imported(key, false) => drop(mirror.imported.remove(key)),
            MirrorChange::Remove => {}
        }
    }
}
