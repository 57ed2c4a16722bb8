//! What each listener checks logins against, besides the cluster's users: the users of the configuration, and the issuer of tokens.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use klamm_broker::{PlainUsers, TokenValidator};
use klamm_cluster::Cluster;
use klamm_env::Env;

use crate::{
    config::{Config, ConfigError, Door, LISTENER_KEYS, kafka::jaas},
    jwks::{Issuer, IssuerError},
};

/// The section of a JAAS file for all listeners.
const SECTION: &str = "KafkaServer";

/// One thing for each listener that has it, and one for HTTP, gRPC and PostgreSQL's protocol.
pub(crate) struct ByListener<T> {
    listeners: BTreeMap<String, T>,
    others: Option<T>,
}

impl<T: Clone> ByListener<T> {
    pub(crate) fn of(&self, listener: &str) -> Option<T> {
        self.listeners.get(listener).cloned()
    }

    pub(crate) fn of_other_protocols(&self) -> Option<T> {
        self.others.clone()
    }
}

type TokensByListener = ByListener<Arc<dyn TokenValidator>>;

/// What the configuration adds to the cluster's users.
pub(crate) struct Verifiers {
    pub(crate) users: ByListener<PlainUsers>,
    pub(crate) tokens: TokensByListener,
}

/// The listeners that offer a mechanism, with their configurations.
fn offering<'a>(config: &Config, doors: &[&'a Door], mechanism: &str) -> Vec<(&'a str, Config)> {
    let with_sasl = doors.iter().filter(|door| door.protocol.has_sasl());
    let all = with_sasl.map(|door| (door.name.as_str(), config.of_listener(&door.name)));
    all.filter(|(_, own)| own.sasl_enabled_mechanisms.contains(mechanism)).collect()
}

/// The users of PLAIN, in Kafka's order: `sasl.plain.users`, else the JAAS file's section of the listener, else that of all listeners.
///
/// # Errors
/// If the file can't be read, asks for what Klamm can't do, or has no section for a listener that needs one.
pub(crate) async fn plain_users(
    env: &Env,
    config: &Config,
    doors: &[&Door],
) -> Result<ByListener<PlainUsers>, ConfigError> {
    const KEY: &str = "sasl.jaas.location";
    let path = &config.sasl_jaas_location;
    let bad = |expected: String| ConfigError::BadValue {
        key: KEY,
        value: path.clone(),
        expected,
        source: config.sources.of(KEY).clone(),
    };
    let mut sections = BTreeMap::new();
    if !path.is_empty() {
        let bytes = env
            .disk
            .read_input(Path::new(path))
            .await
            .map_err(|error| bad(format!("a JAAS file: {error}")))?;
        sections =
            jaas::sections(&String::from_utf8_lossy(&bytes)).map_err(|error| bad(error.to_string()))?;
    }
    let own_section = |listener: &str| format!("{}.{SECTION}", listener.to_ascii_lowercase());
    let users_in = |section: &str| {
        let users = sections.get(section).map(|entries| jaas::plain_users(entries, true));
        users.transpose().map_err(|error| bad(error.to_string()))
    };
    // A login module that Klamm lacks is refused for any mechanism.
    for door in doors.iter().filter(|door| door.protocol.has_sasl()) {
        if users_in(&own_section(&door.name))?.is_none() {
            users_in(SECTION)?;
        }
    }
    let (mut listeners, mut others) = (BTreeMap::new(), config.plain_users()?);
    for (name, own) in offering(config, doors, "PLAIN") {
        let users = match own.plain_users()?.or(users_in(&own_section(name))?) {
            Some(users) => users,
            None if path.is_empty() => continue,
            None => {
                let missing = || bad(format!("a section {SECTION} or {}, for PLAIN", own_section(name)));
                let users = users_in(SECTION)?.ok_or_else(missing)?;
                others.get_or_insert_with(|| users.clone());
                users
            }
        };
        if users.is_empty() {
            tracing::warn!(listener = name, "nobody can log in by PLAIN: the configuration names no user");
        }
        listeners.insert(name.to_owned(), users.into_iter().collect());
    }
    Ok(ByListener { listeners, others: others.map(PlainUsers::from_iter) })
}

/// Begins to read the keys of the issuers of tokens. Listeners with the same settings share an issuer, which ends when it is dropped.
///
/// # Errors
/// As [`Issuer::start`].
pub(crate) fn issuers(
    env: &Env,
    config: &Config,
    doors: &[&Door],
    cluster: &Cluster,
) -> Result<(Vec<Issuer>, TokensByListener), IssuerError> {
    let settings = |config: &Config| -> Vec<_> {
        let keys = LISTENER_KEYS.into_iter().filter(|key| key.starts_with("sasl.oauthbearer."));
        keys.map(|key| config.get(key)).collect()
    };
    let mut started = BTreeMap::new();
    let mut tokens_of = |config: &Config| -> Result<_, IssuerError> {
        let settings = settings(config);
        if !started.contains_key(&settings)
            && let Some(issuer) = Issuer::start(env, config, cluster)?
        {
            started.insert(settings.clone(), issuer);
        }
        Ok(started.get(&settings).map(Issuer::tokens))
    };
    let (offering, mut listeners) = (offering(config, doors, "OAUTHBEARER"), BTreeMap::new());
    for (name, own) in &offering {
        listeners.extend(tokens_of(own)?.map(|tokens| ((*name).to_owned(), tokens)));
    }
    // Rules that every listener has replaced may be incomplete, and would let in tokens that no listener takes.
    let is_in_use = offering.is_empty() || offering.iter().any(|(_, own)| settings(own) == settings(config));
    let has_keys = !config.sasl_oauthbearer_jwks_endpoint_url.is_empty();
    let has_sasl = doors.iter().any(|door| door.protocol.has_sasl());
    let others = if is_in_use && (has_keys || !has_sasl) { tokens_of(config)? } else { None };
    Ok((started.into_values().collect(), ByListener { listeners, others }))
}
