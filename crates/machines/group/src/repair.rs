//! Share group accessors for backups and offline repair, and the changes that a repair writes directly, without a command.

use klamm_model::{Offset, PartitionId, TopicId};

use crate::{DeliveryWindow, ShareChange, ShareGroup, ShareTopic};

impl ShareTopic {
    /// Returns the topic's partition count at the time that the group first subscribed. The group consumes partitions that were added later
    /// from their beginning.
    pub fn initial_partition_count(&self) -> i32 {
        self.initial_partition_count
    }
}

impl ShareGroup {
    /// Returns the offset from which no record of a partition has been delivered to the group; None before the group's first fetch.
    pub fn first_new_offset(&self, id: PartitionId) -> Option<Offset> {
        self.window(id).map(DeliveryWindow::end)
    }

    /// Returns the change that removes all members. Their locks are released when the partitions' leader epochs change.
    pub fn remove_all(&self) -> ShareChange {
        let members = self.members.keys().map(|id| (id.clone(), None)).collect();
        ShareChange { members, ..ShareChange::none(self.epoch.saturating_add(1)) }
    }

    /// Returns the change that removes the group's state for these topics.
    pub fn forget_topics(&self, ids: &[TopicId]) -> ShareChange {
        let topics = ids.iter().map(|id| (*id, None)).collect();
        ShareChange { topics, ..ShareChange::none(self.epoch) }
    }
}
