//! The settings of a Kafka container: a mounted `server.properties`, and over it `KAFKA_…` or Bitnami's `KAFKA_CFG_…` in the environment.
//!
//! Klamm's own file, variables and flags override them, but never replace listeners that have TLS or SASL.

use std::path::Path;

use super::{Fate, Translated, properties, translate_settings};
use crate::config::{
    Config, ConfigError, Inputs, Setting, Source, address::entries, environment::is_of_kubernetes,
};

/// The system property that names a JAAS file.
const JAAS_FILE: &str = "java.security.auth.login.config";

/// What Bitnami's variables for Kafka's keys begin with.
const BITNAMI: &str = "KAFKA_CFG_";

/// What a container of Apache Kafka would be configured with.
#[derive(Debug, Clone)]
pub struct Container {
    given: Vec<Setting>,
    translated: Vec<(Translated, Source)>,
}

impl Container {
    /// Reads the path and text of a mounted properties file, and the environment.
    pub fn new(mounted: Option<(&Path, &str)>, environment: &[(String, String)]) -> Self {
        let mut all = mounted.map(|(path, text)| properties::read(path, text)).unwrap_or_default();
        let mut variables: Vec<_> = environment.iter().collect();
        // Bitnami takes `KAFKA_BROKER_ID` and some others only in the absence of their `KAFKA_CFG_…`.
        variables.sort_by_key(|&(name, _)| (name.starts_with(BITNAMI), name));
        all.extend(variables.into_iter().filter_map(|(name, value)| setting(name, value)));
        // Kafka's images listen on the advertised ports by default, and Bitnami's on 9092.
        if !all.iter().any(|one| one.key == "listeners")
            && let Some(advertised) = all.iter().rfind(|one| one.key == "advertised.listeners").cloned()
        {
            let is_bitnami =
                matches!(&advertised.source, Source::Environment(name) if name.starts_with(BITNAMI));
            let ports: Vec<_> = entries(&advertised.value)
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

    /// What becomes of the settings under Klamm's own, which may say how the cluster is formed, or have its secret.
    ///
    /// # Errors
    /// If the inputs can't be read.
    pub fn under(&self, inputs: &Inputs) -> Result<Self, ConfigError> {
        Ok(Self {
            given: self.given.clone(),
            translated: translate_settings(&self.given, &inputs.settings()?),
        })
    }

    /// Each setting, and where it stands.
    pub fn settings(&self) -> &[(Translated, Source)] {
        &self.translated
    }

    /// The value that these settings give to a key of Klamm's.
    pub fn get(&self, key: &str) -> Option<String> {
        self.applied().into_iter().find(|one| one.key == key).map(|one| one.value)
    }

    /// Lays the inputs over these settings.
    ///
    /// # Errors
    /// As [`Config::load`], and if a setting blocks.
    pub fn load(&self, inputs: &Inputs) -> Result<Config, ConfigError> {
        self.under(inputs)?.load_translated(inputs)
    }

    fn load_translated(&self, inputs: &Inputs) -> Result<Config, ConfigError> {
        let mut refused =
            self.translated.iter().filter_map(|(one, source)| Some((&one.key, source, one.refusal()?)));
        if let Some((key, source, mut why)) = refused.next() {
            // All at once, because each start of a container takes its time.
            why.extend(refused.map(|(key, source, why)| format!("\n{key} ({source}): {why}")));
            return Err(ConfigError::WithoutEffect { key: key.clone(), source: source.clone(), why });
        }
        let config = Config::load_over(self.applied(), inputs)?;
        let map = self.get("listener.security.protocol.map").unwrap_or_default();
        let Some(listen) = self.applied().into_iter().find(|one| one.key == "listen") else {
            return Ok(config);
        };
        let is_secured = entries(&listen.value).any(|(name, _)| {
            let mapped = map.split(',').find_map(|entry| entry.trim().strip_prefix(name)?.strip_prefix(':'));
            mapped.unwrap_or(name) != "PLAINTEXT"
        });
        if is_secured && config.listen != listen.value {
            let other = config.sources.of("listen");
            let why =
                format!("it asks for TLS or SASL, and listen ({other}) replaces it; keep one of the two");
            return Err(ConfigError::WithoutEffect {
                key: "listeners".to_owned(),
                source: listen.source,
                why,
            });
        }
        Ok(config)
    }

    fn applied(&self) -> Vec<Setting> {
        let applied = self.translated.iter().filter_map(|(one, source)| match &one.fate {
            Fate::Applies { key, value } => {
                Some(Setting { key: key.clone(), value: value.clone(), source: source.clone() })
            }
            Fate::Unfit { .. } | Fate::Ignored(_) => None,
        });
        applied.collect()
    }
}

/// The setting in a variable, if it is one.
fn setting(name: &str, value: &str) -> Option<Setting> {
    let value = value.trim();
    let (rest, value) = match name {
        "CLUSTER_ID" => (name, value),
        "ALLOW_PLAINTEXT_LISTENER" if ["yes", "true", "1"].contains(&&*value.to_ascii_lowercase()) => {
            ("INSECURE", "true")
        }
        _ => (name.strip_prefix(BITNAMI).or_else(|| name.strip_prefix("KAFKA_"))?, value),
    };
    if value.is_empty() || is_of_kubernetes(name, value) {
        return None;
    }
    let key = if rest.ends_with("OPTS") && value.contains(JAAS_FILE) {
        JAAS_FILE.to_owned()
    } else {
        rest.to_ascii_lowercase()
            .split("___")
            .map(|part| part.replace('_', ".").replace("..", "_"))
            .collect::<Vec<_>>()
            .join("-")
    };
    let value = properties::of_variable(&key, value);
    Some(Setting { key, value, source: Source::Environment(name.to_owned()) })
}
