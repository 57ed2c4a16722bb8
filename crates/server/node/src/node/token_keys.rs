//! Remembers which keys have restricted a provider's users, so that a start without one of them can't give those users more rights.

use std::time::Duration;

use klamm_broker::LocalShards;
use klamm_cluster::{Cluster, Command, ConfigChange, ConfigOwner, ConfigsChange, Reply};

use super::StartError;
use crate::Config;

/// Without one of these, a user has another name or fewer groups, so deny rules miss it, or may sign on without the required group.
const KEYS: [&str; 4] = [
    "sasl.oauthbearer.sub.claim.name",
    "sasl.oauthbearer.sub.prefix",
    "sasl.oauthbearer.groups.claim.name",
    "http.oidc.required.group",
];
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the hidden feature that is 1 while the cluster relies on a key.
fn feature(key: &str) -> String {
    format!("klamm.relies.on.{key}")
}

fn relies_on(cluster: &Cluster, key: &str) -> bool {
    cluster.configs_of(&ConfigOwner::Features).get(&feature(key)).is_some_and(|value| value == "1")
}

/// Returns the keys that the configuration uses, or has stopped using on purpose, unlike the cluster's record.
///
/// # Errors
/// If the cluster relies on a key that the configuration omits.
pub(super) fn changes(config: &Config, cluster: &Cluster) -> Result<Vec<(String, ConfigChange)>, StartError> {
    let (all, defaults) = (Vec::from_iter(config.and_of_listeners()), Config::default());
    let has_sign_on = !config.http_oidc_issuer.is_empty();
    let has_tokens = has_sign_on || all.iter().any(|one| !one.sasl_oauthbearer_jwks_endpoint_url.is_empty());
    let mut changes = Vec::new();
    for key in KEYS.into_iter().filter(|key| if key.starts_with("http.") { has_sign_on } else { has_tokens })
    {
        let is_used = all.iter().any(|one| one.get(key) != defaults.get(key));
        if is_used == relies_on(cluster, key) {
            continue;
        } else if !is_used && !config.sources.of(key).is_set() {
            return Err(StartError::TokenKeyDropped { key, default: defaults.get(key).unwrap_or_default() });
        }
        changes.push((feature(key), ConfigChange::Set(u8::from(is_used).to_string())));
    }
    Ok(changes)
}

/// Stores these changes, if this broker is the controller. Returns whether they are stored.
pub(super) async fn record(parts: &LocalShards, changes: &[(String, ConfigChange)]) -> bool {
    let stored = parts.image.load().configs_of(&ConfigOwner::Features);
    let is_stored = |(feature, change): &(String, ConfigChange)| matches!(change, ConfigChange::Set(value) if stored.get(feature) == Some(value));
    if changes.iter().all(is_stored) {
        return true;
    }
    let Ok(cluster) = parts.cluster() else { return false };
    let change = ConfigsChange::Incremental(changes.to_vec());
    let reply = cluster.submit_one(Command::Configure { owner: ConfigOwner::Features, change }).await;
    matches!(reply, Ok(Reply::Configured(Ok(()))))
}

/// Repeats [`record`] until it succeeds. The controller may still have the previous configuration.
pub(super) async fn ensure_recorded(parts: LocalShards, changes: Vec<(String, ConfigChange)>) {
    while !record(&parts, &changes).await {
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
