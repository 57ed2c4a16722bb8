//! Decides whether clients can delete a topic's records, regardless of their rights.

use klamm_cluster::Topic;

use crate::MetadataService;

/// The reason why DeleteRecords fails for a topic with POLICY_VIOLATION.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RecordProtection {
    /// The topic's `cleanup.policy` lacks `delete`.
    #[error(
        "its cleanup.policy lacks delete, as in a compacted topic; set cleanup.policy to compact,delete first, which also applies retention.ms and retention.bytes"
    )]
    CleanupPolicy,
    /// A mirror is copying the topic.
    #[error("it is read-only while a mirror copies it; promote it first")]
    Mirrored,
}

impl MetadataService {
    /// Returns the reason why clients can't delete the records of the stored topic with this name, if there is one.
    pub fn record_protection(&self, topic: &str) -> Option<RecordProtection> {
        self.protection_of(self.local_shards.image.load().topic_named(topic)?)
    }

    pub(crate) fn protection_of(&self, topic: &Topic) -> Option<RecordProtection> {
        if self.require_not_mirrored(topic).is_err() {
            return Some(RecordProtection::Mirrored);
        }
        (!self.configs.tunables().log.with(&topic.configs).cleanup_delete)
            .then_some(RecordProtection::CleanupPolicy)
    }
}
