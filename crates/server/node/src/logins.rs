//! The credentials that each listener accepts in addition to the cluster's users: PLAIN users from the configuration, tokens from an
//! issuer, and Kerberos tickets.

pub(crate) mod kerberos;

use std::{collections::BTreeMap, path::Path, sync::Arc};

use klamm_broker::{PlainUsers, TokenValidator};
use klamm_env::Env;
use klamm_kerberos::Acceptor;

use crate::{
    config::{Config, ConfigError, Door, LISTENER_KEYS, kafka::jaas},
    jwks::{IssuerError, TokenIssuer},
};

/// The section of a JAAS file that applies to all listeners.
const JAAS_SERVER_SECTION: &str = "KafkaServer";

/// An optional value for each Kafka listener, and one that HTTP, gRPC and the PostgreSQL protocol share.
pub(crate) struct PerListener<T> {
    listeners: BTreeMap<String, T>,
    other_protocols: Option<T>,
}

impl<T: Clone> PerListener<T> {
    pub(crate) fn of(&self, listener: &str) -> Option<T> {
        self.listeners.get(listener).cloned()
    }

    pub(crate) fn of_other_protocols(&self) -> Option<T> {
        self.other_protocols.clone()
    }
}

type TokenValidatorsByListener = PerListener<Arc<dyn TokenValidator>>;

/// The PLAIN users, token validators and keytabs that the configuration adds to the cluster's users.
pub(crate) struct CredentialVerifiers {
    pub(crate) users: PerListener<PlainUsers>,
    pub(crate) tokens: TokenValidatorsByListener,
    pub(crate) kerberos: PerListener<Acceptor>,
}

/// Returns the name and effective configuration of each listener that offers `mechanism`.
fn listeners_offering<'a>(
    config: &Config,
    listener_configs: &[&'a Door],
    mechanism: &str,
) -> Vec<(&'a str, Config)> {
    let with_sasl = listener_configs.iter().filter(|listener_config| listener_config.protocol.has_sasl());
    let all = with_sasl
        .map(|listener_config| (listener_config.name.as_str(), config.of_listener(&listener_config.name)));
    all.filter(|(_, effective_config)| effective_config.sasl_enabled_mechanisms.contains(mechanism)).collect()
}

/// The sections of a JAAS file, by name.
type JaasSections = BTreeMap<String, Vec<jaas::Entry>>;

/// Reads the file `sasl.jaas.location`. Without one, there are no sections.
pub(crate) async fn read_jaas_file(env: &Env, config: &Config) -> Result<JaasSections, ConfigError> {
    if config.sasl_jaas_location.is_empty() {
        return Ok(JaasSections::new());
    }
    let bytes = env
        .disk
        .read_input(Path::new(&config.sasl_jaas_location))
        .await
        .and_then(|bytes| Ok(klamm_text_files::without_mark(bytes)?))
        .map_err(|error| jaas_error(config, &format!("a JAAS file: {error}")))?;
    jaas::sections(&String::from_utf8_lossy(&bytes)).map_err(|error| jaas_error(config, &error.to_string()))
}

fn jaas_error(config: &Config, expected: &str) -> ConfigError {
    config.bad_value_error("sasl.jaas.location", &config.sasl_jaas_location, expected)
}

/// Returns the name of the JAAS section that applies to one listener only.
fn own_section(listener: &str) -> String {
    format!("{}.{JAAS_SERVER_SECTION}", listener.to_ascii_lowercase())
}

/// Returns each listener's PLAIN users, with Kafka's precedence: `sasl.plain.users`, else the listener's section of the JAAS file, else the
/// section for all listeners.
///
/// # Errors
/// If the file needs something that Klamm does not support, or has no section for a listener that needs one.
pub(crate) fn plain_users(
    config: &Config,
    listener_configs: &[&Door],
    sections: &JaasSections,
) -> Result<PerListener<PlainUsers>, ConfigError> {
    let path = &config.sasl_jaas_location;
    let bad_value = |expected: String| jaas_error(config, &expected);
    let users_in = |section: &str| {
        let users = sections.get(section).map(|entries| jaas::plain_users(entries, true));
        users.transpose().map_err(|error| bad_value(error.to_string()))
    };
    // Reject an unsupported login module, whichever mechanisms the listener offers.
    for listener_config in
        listener_configs.iter().filter(|listener_config| listener_config.protocol.has_sasl())
    {
        if users_in(&own_section(&listener_config.name))?.is_none() {
            users_in(JAAS_SERVER_SECTION)?;
        }
    }
    let (mut listeners, mut other_protocols) = (BTreeMap::new(), config.plain_users()?);
    for (name, effective_config) in listeners_offering(config, listener_configs, "PLAIN") {
        let users = match effective_config.plain_users()?.or(users_in(&own_section(name))?) {
            Some(users) => users,
            None if path.is_empty() => continue,
            None => {
                let missing = || {
                    bad_value(format!("a section {JAAS_SERVER_SECTION} or {}, for PLAIN", own_section(name)))
                };
                let users = users_in(JAAS_SERVER_SECTION)?.ok_or_else(missing)?;
                other_protocols.get_or_insert_with(|| users.clone());
                users
            }
        };
        if users.is_empty() {
            tracing::warn!(listener = name, "nobody can log in by PLAIN: the configuration names no user");
        }
        listeners.insert(name.to_owned(), users.into_iter().collect());
    }
    Ok(PerListener { listeners, other_protocols: other_protocols.map(PlainUsers::from_iter) })
}

/// Starts fetching the keys of the token issuers. Listeners with the same settings share an issuer, whose task stops when it is dropped.
///
/// # Errors
/// As [`TokenIssuer::start`].
pub(crate) fn start_token_issuers(
    env: &Env,
    config: &Config,
    listener_configs: &[&Door],
) -> Result<(Vec<TokenIssuer>, TokenValidatorsByListener), IssuerError> {
    let settings = |config: &Config| -> Vec<_> {
        let keys = LISTENER_KEYS.into_iter().filter(|key| key.starts_with("sasl.oauthbearer."));
        keys.map(|key| config.get(key)).collect()
    };
    let mut started = BTreeMap::new();
    let mut tokens_of = |config: &Config| -> Result<_, IssuerError> {
        let settings = settings(config);
        if !started.contains_key(&settings)
            && let Some(issuer) = TokenIssuer::start(env, config)?
        {
            started.insert(settings.clone(), issuer);
        }
        Ok(started.get(&settings).map(TokenIssuer::validator))
    };
    let (offering, mut listeners) =
        (listeners_offering(config, listener_configs, "OAUTHBEARER"), BTreeMap::new());
    for (name, effective_config) in &offering {
        listeners.extend(tokens_of(effective_config)?.map(|tokens| ((*name).to_owned(), tokens)));
    }
    // If every listener overrides the broker-wide rules, those rules may be incomplete, and would accept tokens that no listener accepts.
    let is_in_use = offering.is_empty()
        || offering.iter().any(|(_, effective_config)| settings(effective_config) == settings(config));
    let has_keys = !config.sasl_oauthbearer_jwks_endpoint_url.is_empty();
    let has_sasl = listener_configs.iter().any(|listener_config| listener_config.protocol.has_sasl());
    let other_protocols = if is_in_use && (has_keys || !has_sasl) { tokens_of(config)? } else { None };
    Ok((started.into_values().collect(), PerListener { listeners, other_protocols }))
}
