//! What backups and offline repairs read of a share group, and the changes that repairs make without a command.

use klamm_model::{Offset, PartitionId, TopicId};

use crate::{ShareChange, ShareGroup, ShareTopic, Window};

impl ShareTopic {
    /// How many partitions it had when the group first subscribed. The group takes all records of those that were added since.
    pub fn first_count(&self) -> i32 {
        self.first_count
    }
}

impl ShareGroup {
    /// The offset from which on all records of a partition are new to the group; None before its first fetch.
    pub fn first_new_offset(&self, id: PartitionId) -> Option<Offset> {
        self.window(id).map(Window::end)
    }

    /// The change that removes all members. Their locks end with their leaders' epochs.
    pub fn remove_all(&self) -> ShareChange {
        let members = self.members.keys().map(|id| (id.clone(), None)).collect();
        ShareChange { members, ..ShareChange::none(self.epoch.saturating_add(1)) }
    }

    /// The change that forgets all about these topics.
    pub fn forget_topics(&self, ids: &[TopicId]) -> ShareChange {
        let topics = ids.iter().map(|id| (*id, None)).collect();
        ShareChange { topics, ..ShareChange::none(self.epoch) }
    }
}
