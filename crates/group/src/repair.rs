//! What backups and offline repairs read of a share group, and the changes that repairs make without a command.

use crate::ShareTopic;

impl ShareTopic {
    /// How many partitions it had when the group first subscribed. The group takes all records of those that were added since.
    pub fn first_count(&self) -> i32 {
        self.first_count
    }
}
