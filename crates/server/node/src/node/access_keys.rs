//! Remembers which keys have restricted or named the users of outside authorities, so that a start without one of them can't give anybody
//! more rights.

use std::time::Duration;

use klamm_broker::LocalShards;
use klamm_cluster::{Cluster, Command, ConfigChange, ConfigOwner, ConfigsChange, Reply};

use super::StartError;
use crate::{Config, config::Door};

/// Without one of these, a provider's user has another name or fewer groups, so deny rules miss it.
const TOKEN_KEYS: [&str; 4] = [
    "sasl.oauthbearer.sub.claim.name",
    "sasl.oauthbearer.sub.prefix",
    "sasl.oauthbearer.fallback.prefix",
    "sasl.oauthbearer.groups.claim.name",
];
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the keys that matter to a listener with this configuration, or else to the other interfaces.
fn keys_of(config: &Config, listener: Option<&Door>) -> Vec<&'static str> {
    let has_sasl = listener.is_none_or(|listener| listener.protocol.has_sasl());
    let has_sign_on = listener.is_none() && !config.http_oidc_issuer.is_empty();
    let has_tokens = has_sign_on || has_sasl && !config.sasl_oauthbearer_jwks_endpoint_url.is_empty();
    let has_certificates = !has_sasl && listener.is_some_and(|listener| listener.protocol.has_tls());
    let others = [
        ("http.oidc.required.group", has_sign_on),
        ("sasl.kerberos.principal.to.local.rules", has_sasl && listener.is_some()),
        ("ssl.client.auth", has_certificates),
        ("ssl.principal.mapping.rules", has_certificates),
    ];
    let keys = TOKEN_KEYS.map(|key| (key, has_tokens)).into_iter().chain(others);
    keys.filter(|(_, matters)| *matters).map(|(key, _)| key).collect()
}

/// Returns the hidden features that differ from the configuration. Each is 1 while the cluster relies on a key.
///
/// # Errors
/// If the cluster relies on a key that the configuration omits, or single sign-on would name users unlike a listener.
pub(super) fn changes(
    config: &Config,
    listeners: &[&Door],
    cluster: &Cluster,
) -> Result<Vec<(String, ConfigChange)>, StartError> {
    let (defaults, features) = (Config::default(), cluster.configs_of(&ConfigOwner::Features));
    let mut changes = Vec::new();
    for listener in listeners.iter().copied().map(Some).chain([None]) {
        let own = listener.map_or_else(|| config.clone(), |listener| config.of_listener(&listener.name));
        let scope = listener.map(|listener| format!("listener.name.{}.", listener.name.to_lowercase()));
        for key in keys_of(&own, listener) {
            let feature = format!("klamm.relies.on.{}{key}", scope.as_deref().unwrap_or_default());
            let (is_used, is_set) = (own.get(key) != defaults.get(key), own.sources.of(key).is_set());
            let default = defaults.get(key).unwrap_or_default();
            let has_sign_on = listener.is_none() && !config.http_oidc_issuer.is_empty();
            if has_sign_on && !is_set && config.and_of_listeners().any(|other| other.get(key) != own.get(key))
            {
                return Err(StartError::KeyOnlyOfListener { key, default });
            } else if is_used == features.get(&feature).is_some_and(|value| value == "1") {
                continue;
            } else if !is_used && !is_set {
                return Err(StartError::AccessKeyDropped { key, default });
            }
            changes.push((feature, ConfigChange::Set(u8::from(is_used).to_string())));
        }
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
