//! Marks a cluster into which a backup is being restored. The mark is a feature that clients can't change, so it needs no record
//! of its own.

use crate::{Cluster, Command, ConfigChange, ConfigOwner, ConfigsChange};

/// Its value is the id of the backup whose restore is unfinished.
const RESTORING: &str = "klamm.restoring";
/// Its value is the id of the backup that was restored completely.
const RESTORED: &str = "klamm.restored";

impl Cluster {
    /// The backup whose restore is unfinished.
    pub fn restoring(&self) -> Option<&str> {
        self.configs.get(&ConfigOwner::Features)?.get(RESTORING).map(String::as_str)
    }

    /// The backup that was restored completely.
    pub fn restored(&self) -> Option<&str> {
        self.configs.get(&ConfigOwner::Features)?.get(RESTORED).map(String::as_str)
    }
}

impl Command {
    /// Marks the cluster as restoring this backup, or none.
    pub fn set_restoring(backup: Option<&str>) -> Self {
        let value = backup.map_or(ConfigChange::Delete, |backup| ConfigChange::Set(backup.to_owned()));
        let change = ConfigsChange::Each(vec![(RESTORING.to_owned(), value)]);
        Self::Configure { owner: ConfigOwner::Features, change }
    }

    /// Marks the restore of this backup as complete.
    pub fn set_restored(backup: &str) -> Self {
        let change = ConfigsChange::Each(vec![
            (RESTORING.to_owned(), ConfigChange::Delete),
            (RESTORED.to_owned(), ConfigChange::Set(backup.to_owned())),
        ]);
        Self::Configure { owner: ConfigOwner::Features, change }
    }
}
