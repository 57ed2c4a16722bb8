//! The settings of a Kafka container: a mounted `server.properties`, overridden by `KAFKA_…` or Bitnami's `KAFKA_CFG_…` environment
//! variables.
//!
//! Klamm's own file, variables and flags override them, but never replace listeners that have TLS or SASL.

use std::path::Path;

use super::{Fate, Translated, properties, sasl::kerberos::KRB5_CONF_PROPERTY, translate_settings};
use crate::config::{
    Config, ConfigError, Inputs, Setting, Source, address::split_listener_list,
    environment::is_kubernetes_service_variable,
};

/// The system property that names a JAAS file.
const JAAS_FILE_PROPERTY: &str = "java.security.auth.login.config";

/// The prefix of Bitnami's variables for Kafka's keys.
const BITNAMI_PREFIX: &str = "KAFKA_CFG_";

/// The settings that an Apache Kafka container would start with, and their translation.
#[derive(Debug, Clone)]
pub struct Container {
    given: Vec<Setting>,
    translated: Vec<(Translated, Source)>,
}

impl Container {
    /// Translates a mounted properties file, given as its path and text, and the environment.
    pub fn new(mounted: Option<(&Path, &str)>, environment: &[(String, String)]) -> Self {
        let mut all = mounted.map(|(path, text)| properties::read(path, text)).unwrap_or_default();
        let mut variables: Vec<_> = environment.iter().collect();
        // Bitnami uses `KAFKA_BROKER_ID` and some others only if their `KAFKA_CFG_…` form is absent, so those sort last and win.
        variables.sort_by_key(|&(name, _)| (name.starts_with(BITNAMI_PREFIX), name));
        all.extend(variables.into_iter().filter_map(|(name, value)| setting_of_variable(name, value)));
        all.extend(other_krb5_conf(environment));
        // Kafka's images listen on the advertised ports by default, and Bitnami's on 9092.
        if !all.iter().any(|setting| setting.key == "listeners")
            && let Some(advertised) =
                all.iter().rfind(|setting| setting.key == "advertised.listeners").cloned()
        {
            let is_bitnami =
                matches!(&advertised.source, Source::Environment(name) if name.starts_with(BITNAMI_PREFIX));
            let ports: Vec<_> = split_listener_list(&advertised.value)
                .map(|(name, address)| match name {
                    "PLAINTEXT" if is_bitnami && !advertised.value.contains(',') => {
                        "PLAINTEXT://:9092".to_owned()
                    }
                    _ => format!("{name}://:{}", address.rsplit(':').next().unwrap_or_default()),
                })
                .collect();
            all.push(Setting {
                key: "listeners".to_owned(),
                value: ports.join(","),
                source: advertised.source,
            });
        }
        Self { translated: translate_settings(&all, &[]), given: all }
    }

    /// Translates the settings again, taking into account Klamm's own `inputs`, which may define the cluster or its secret.
    ///
    /// # Errors
    /// If the inputs can't be read.
    pub fn under(&self, inputs: &Inputs) -> Result<Self, ConfigError> {
        Ok(Self {
            given: self.given.clone(),
            translated: translate_settings(&self.given, &inputs.settings()?),
        })
    }

    /// Returns each translated setting with its source.
    pub fn settings(&self) -> &[(Translated, Source)] {
        &self.translated
    }

    /// Returns the value that these settings give to one of Klamm's keys.
    pub fn get(&self, key: &str) -> Option<String> {
        self.applied().into_iter().find(|setting| setting.key == key).map(|setting| setting.value)
    }

    /// Loads a configuration from these settings, overridden by `inputs`.
    ///
    /// # Errors
    /// As [`Config::load`], and if a setting is blocking.
    pub fn load(&self, inputs: &Inputs) -> Result<Config, ConfigError> {
        self.under(inputs)?.load_translated(inputs)
    }

    fn load_translated(&self, inputs: &Inputs) -> Result<Config, ConfigError> {
        let mut refused = self
            .translated
            .iter()
            .filter_map(|(setting, source)| Some((&setting.key, source, setting.refusal()?)));
        if let Some((key, source, mut reason)) = refused.next() {
            // Report all blocking settings at once, because each restart of a container is slow.
            reason.extend(refused.map(|(key, source, reason)| format!("\n{key} ({source}): {reason}")));
            return Err(ConfigError::WithoutEffect { key: key.clone(), source: source.clone(), why: reason });
        }
        let config = Config::load_with_base_settings(self.applied(), inputs)?;
        let map = self.get("listener.security.protocol.map").unwrap_or_default();
        let Some(listen) = self.applied().into_iter().find(|setting| setting.key == "listen") else {
            return Ok(config);
        };
        let is_secured = split_listener_list(&listen.value).any(|(name, _)| {
            let mapped = map.split(',').find_map(|entry| entry.trim().strip_prefix(name)?.strip_prefix(':'));
            mapped.unwrap_or(name) != "PLAINTEXT"
        });
        if is_secured && config.listen != listen.value {
            let other = config.sources.of("listen");
            let reason =
                format!("it asks for TLS or SASL, and listen ({other}) replaces it; keep one of the two");
            return Err(ConfigError::WithoutEffect {
                key: "listeners".to_owned(),
                source: listen.source,
                why: reason,
            });
        }
        Ok(config)
    }

    fn applied(&self) -> Vec<Setting> {
        let applied = self.translated.iter().filter_map(|(setting, source)| match &setting.fate {
            Fate::Applies { key, value } => {
                Some(Setting { key: key.clone(), value: value.clone(), source: source.clone() })
            }
            Fate::Unfit { .. } | Fate::Ignored(_) => None,
        });
        applied.collect()
    }
}

/// Returns the JVM option that names a `krb5.conf`, unless the Kerberos library reads the same file.
fn other_krb5_conf(environment: &[(String, String)]) -> Option<Setting> {
    let in_use = environment.iter().find(|(name, _)| name == "KRB5_CONFIG");
    let in_use = in_use.map_or("/etc/krb5.conf", |(_, path)| path.as_str());
    let mut options =
        environment.iter().filter(|(name, _)| name.starts_with("KAFKA_") && name.ends_with("OPTS"));
    options.find_map(|(name, value)| {
        let (_, rest) = value.rsplit_once(KRB5_CONF_PROPERTY)?;
        let path = rest.strip_prefix('=')?.split_whitespace().next()?.trim_matches(['"', '\'']);
        let (key, source) = (KRB5_CONF_PROPERTY.to_owned(), Source::Environment(name.clone()));
        (path != in_use).then(|| Setting { key, value: path.to_owned(), source })
    })
}

/// Converts an environment variable into a Kafka setting. Returns `None` if it is not one.
fn setting_of_variable(name: &str, value: &str) -> Option<Setting> {
    let value = value.trim();
    let (rest, value) = match name {
        "CLUSTER_ID" => (name, value),
        "ALLOW_PLAINTEXT_LISTENER" if ["yes", "true", "1"].contains(&&*value.to_ascii_lowercase()) => {
            ("INSECURE", "true")
        }
        _ => (name.strip_prefix(BITNAMI_PREFIX).or_else(|| name.strip_prefix("KAFKA_"))?, value),
    };
    if value.is_empty() || is_kubernetes_service_variable(name, value) {
        return None;
    }
    let key = if rest.ends_with("OPTS") && value.contains(JAAS_FILE_PROPERTY) {
        JAAS_FILE_PROPERTY.to_owned()
    } else {
        rest.to_ascii_lowercase()
            .split("___")
            .map(|part| part.replace('_', ".").replace("..", "_"))
            .collect::<Vec<_>>()
            .join("-")
    };
    let value = properties::unescape_variable(&key, value);
    Some(Setting { key, value, source: Source::Environment(name.to_owned()) })
}
