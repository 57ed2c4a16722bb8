//! Creates the users that the configuration names, in a cluster that has none, and records that the cluster is secured.

use std::{sync::Arc, time::Duration};

use klamm_cluster::{Command, Protection, Reply, SecurityChange};
use klamm_security::{Credential, Mechanism};
use tokio::time::{sleep, timeout};

use crate::AccessService;

/// How often a broker checks whether it has become the controller, while the metadata does not change.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

impl AccessService {
    /// Returns once this broker's metadata has a user, and creates these users whenever it is the controller until then. In a new
    /// cluster, the controller can change before its command is durable.
    pub async fn ensure_initial_users(self: Arc<Self>, users: Vec<(String, String)>) {
        let image = &self.local_shards.image;
        let mut changes = image.changes();
        while users.iter().any(|(name, _)| image.load().accepts_as_first_user(name)) {
            self.create_initial_users(&users).await;
            let _ = timeout(RETRY_INTERVAL, changes.changed()).await;
        }
    }

    /// Records that the cluster runs with this protection, if this broker is the controller. Returns whether that is recorded.
    pub async fn record_protection(&self, protection: Protection) -> bool {
        let Some(command) = self.local_shards.image.load().record_protection(protection) else { return true };
        let Ok(cluster) = self.local_shards.cluster() else { return false };
        matches!(cluster.submit_one(command).await, Ok(Reply::Configured(Ok(()))))
    }

    /// Repeats [`Self::record_protection`] until it succeeds. The controller may still run without logins.
    pub async fn ensure_protection_recorded(self: Arc<Self>, protection: Protection) {
        while !self.record_protection(protection).await {
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Creates these users, given as name and password, if the cluster has no user yet. They can then create further users. Does nothing
    /// unless this broker is the controller.
    #[klamm_env::boxed]
    pub async fn create_initial_users(&self, users: &[(String, String)]) {
        let Ok(cluster) = self.local_shards.cluster() else { return };
        let set_credential = |(user, password): &(String, String), mechanism| {
            let salt = self.env.entropy.bytes16().to_vec();
            let credential = Credential::from_password(mechanism, password, salt);
            SecurityChange::SetCredential { user: user.clone(), mechanism, credential }
        };
        let changes = users
            .iter()
            .flat_map(|user| Mechanism::ALL.map(|mechanism| set_credential(user, mechanism)))
            .collect();
        // After a failure the users are still missing, so the caller tries again.
        let _ = cluster.submit_one(Command::AddFirstUser(changes)).await;
    }
}
