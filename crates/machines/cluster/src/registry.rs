//! The schema registry as a part of the cluster machine (`docs/adr/0043`). Its rules are in `klamm-registry`.

use klamm_machine::Decision;
use klamm_registry::{Command, Registry};

use crate::{Cluster, ClusterRecord, Reply};

impl Cluster {
    /// Returns the state of the schema registry.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    pub(crate) fn decide_registry(&self, command: Command) -> Decision<ClusterRecord, Reply> {
        let (change, outcome) = self.registry.decide(command);
        let revision = self.registry.revision() + u64::from(change.is_some());
        let reply = Reply::Registry { outcome, revision };
        match change {
            Some(change) => Decision::record(ClusterRecord::Registry(change), reply),
            // The reply needs proof of ownership: a controller that has been replaced could return a version that has since been deleted.
            None => Decision::reply_after_ownership_proof(reply),
        }
    }
}
