//! Reads settings from the environment: `KLAMM_NUM_PARTITIONS` is `num.partitions`, `KLAMM_LOG` is `klamm.log`.
//!
//! Some variables with this prefix are not settings, and are ignored here. Kubernetes sets variables for a service that is named klamm
//! (`KLAMM_SERVICE_HOST`, `KLAMM_PORT_9092_TCP`, …). `KLAMM_CONFIG` names the configuration file and is read earlier. Others belong to the
//! command line and to this project's scripts and tests.

use super::{ConfigError, KEYS, Setting, Source, nearest, overrides};

const VARIABLE_PREFIX: &str = "KLAMM_";
/// The variable that names the configuration file.
const CONFIG_FILE_VARIABLE: &str = "KLAMM_CONFIG";
/// Variables that belong to the command line or to this project's scripts and tests. `TOOL_VARIABLE_PREFIXES` has the prefixes of more.
const TOOL_VARIABLES: [&str; 18] = [
    "KLAMM_BOOTSTRAP",
    "KLAMM_CONTEXT",
    "KLAMM_USER",
    "KLAMM_TLS_CA",
    "KLAMM_TLS_KEYSTORE_PASSWORD",
    "KLAMM_TLS_KEY_PASSWORD",
    "KLAMM_TLS_TRUSTSTORE_PASSWORD",
    "KLAMM_MIRROR_PASSWORD",
    "KLAMM_MIRROR_REGISTRY",
    "KLAMM_MIRROR_KEYSTORE_PASSWORD",
    "KLAMM_MIRROR_KEY_PASSWORD",
    "KLAMM_MIRROR_TRUSTSTORE_PASSWORD",
    "KLAMM_BIN",
    "KLAMM_CACHE",
    "KLAMM_CACHE_GB",
    "KLAMM_CI_SECONDS",
    "KLAMM_COMMIT",
    "KLAMM_KAFKA_ENV",
];
const TOOL_VARIABLE_PREFIXES: [&str; 2] = ["KLAMM_CONFORMANCE_", "KLAMM_ORACLE_"];

/// Returns the name of the environment variable that sets `key`.
pub fn variable_of(key: &str) -> String {
    let short = key.strip_prefix("klamm.").unwrap_or(key);
    format!("{VARIABLE_PREFIX}{}", short.replace('.', "_").to_ascii_uppercase())
}

pub(super) fn read(variables: &[(String, String)]) -> Result<Vec<Setting>, ConfigError> {
    let mut settings = Vec::new();
    for (name, value) in variables {
        if !name.starts_with(VARIABLE_PREFIX) || name == CONFIG_FILE_VARIABLE {
            continue;
        }
        let key = KEYS.iter().find(|key| variable_of(key.name) == *name).map(|key| key.name.to_owned());
        match key.or_else(|| overrides::key_of_variable(name)) {
            Some(key) => settings.push(Setting {
                key,
                value: value.clone(),
                source: Source::Environment(name.clone()),
            }),
            None if is_tool_variable(name) || is_kubernetes_service_variable(name, value) => {}
            None => {
                let known = KEYS.iter().map(|key| variable_of(key.name));
                return Err(ConfigError::UnknownVariable {
                    name: name.clone(),
                    nearest: nearest(name, known),
                });
            }
        }
    }
    Ok(settings)
}

fn is_tool_variable(name: &str) -> bool {
    TOOL_VARIABLES.contains(&name) || TOOL_VARIABLE_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

pub(super) fn is_kubernetes_service_variable(name: &str, value: &str) -> bool {
    let protocol_port = |rest: &str| {
        let rest = rest.trim_start_matches(|c: char| c.is_ascii_digit());
        rest.starts_with("_TCP") || rest.starts_with("_UDP") || rest.starts_with("_SCTP")
    };
    name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || name.ends_with("_PORT") && value.contains("://")
        || name.split_once("_PORT_").is_some_and(|(_, rest)| protocol_port(rest))
}
