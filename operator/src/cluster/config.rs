//! Converts `spec.config` into environment variables, and rejects reserved keys and inline secrets. Does no I/O.
//!
//! Error messages never contain a configuration value, because it may be a secret.

use std::collections::BTreeMap;

use super::spec::ClusterSpec;

/// Keys that the operator sets or whose defaults it relies on, each with advice for the user. A trailing `*` matches any suffix.
const RESERVED_KEYS: &[(&str, &str)] = &[
    (
        "listen advertised.address listener.security.protocol.map listener.name.internal.*",
        "use spec.listeners",
    ),
    ("ssl.certificate.* ssl.key.* ssl.ca.* ssl.keystore.* ssl.truststore.* http.ssl", "use spec.tls"),
    ("ssl.client.auth", "the operator has no client certificate; use listener.name.NAME.ssl.client.auth"),
    ("insecure sasl.first.user", "use spec.authentication"),
    ("store store.log data", "use spec.store or spec.storage"),
    ("store.journal", "use spec.journal"),
    ("broker.rack", "use spec.zones"),
    ("node.id cluster.* peer.* http config", "the operator sets it"),
];

/// Variables that the operator sets on the pod. They would shadow keys of the same name in `spec.envSecret`, so `$(NAME)` would expand to
/// the wrong value.
const OPERATOR_ENV_VARS: &[&str] = &["ADMIN_PASSWORD", "NODE_IP"];

/// Suffixes of the keys whose entire value is a secret. They also match keys with the prefix `listener.name.NAME.`.
const SECRET_KEY_SUFFIXES: &[&str] = &[
    "password",
    "keystore.key",
    "sasl.initial.users",
    "sasl.plain.users",
    "catalog.token",
    "catalog.credential",
];

/// The reason that a spec's configuration is rejected.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("the Secret of spec.envSecret must not have the key {key}: {advice}")]
    ReservedSecretKey { key: String, advice: &'static str },
    #[error("spec.config has {key}: {problem}")]
    Setting { key: String, problem: SettingError },
    #[error("spec.config has {key} twice, with and without klamm. before it")]
    DuplicateKey { key: String },
    #[error("spec.store: {0}")]
    Store(SettingError),
    #[error("spec.journal: {0}")]
    Journal(SettingError),
}

/// The reason that one configuration key or its value is rejected.
#[derive(Debug, thiserror::Error)]
pub enum SettingError {
    #[error("keys consist of small letters, digits and dots")]
    MalformedKey,
    #[error("{advice}")]
    Reserved { advice: &'static str },
    #[error("put the secret into the Secret of spec.envSecret, and write $(NAME) in its place")]
    InlineSecret,
    #[error(
        "the operator logs in by SCRAM-SHA-256; add it, or use listener.name.NAME.sasl.enabled.mechanisms"
    )]
    ScramDisabled,
    #[error("ACLs would lock the operator out of a cluster without spec.authentication")]
    AclsWithoutAuthentication,
    #[error("$({name}) is not a key of the Secret of spec.envSecret")]
    UnknownReference { name: String },
}

/// Returns the name of the environment variable for a configuration key (docs/reference/configuration.md).
fn env_var_name(key: &str) -> String {
    format!("KLAMM_{}", key.strip_prefix("klamm.").unwrap_or(key).to_uppercase().replace('.', "_"))
}

fn reserved_key_advice(name: &str) -> Option<&'static str> {
    if OPERATOR_ENV_VARS.contains(&name) {
        return Some("the operator sets it; choose another name");
    }
    let is_match = |pattern: &str| match pattern.strip_suffix('*') {
        Some(prefix) => name.starts_with(&env_var_name(prefix)),
        None => name == env_var_name(pattern),
    };
    RESERVED_KEYS.iter().find(|(patterns, _)| patterns.split(' ').any(is_match)).map(|(_, advice)| *advice)
}

/// Returns the name in each `$(NAME)` reference that the kubelet will expand. `$$` is an escaped dollar sign.
fn env_var_references(value: &str) -> impl Iterator<Item = &str> {
    let starts = value.split("$$").flat_map(|part| part.split("$(").skip(1));
    starts.filter_map(|rest| Some(rest.split_once(')')?.0))
}

fn is_env_var_reference(value: &str) -> bool {
    env_var_references(value).next().is_some_and(|name| value == format!("$({name})"))
}

fn has_inline_password(value: &str) -> bool {
    let in_authority = value.split("://").skip(1).filter_map(|rest| {
        let (user_info, _) = rest.split('/').next()?.rsplit_once('@')?;
        Some(user_info.split_once(':')?.1)
    });
    let in_query = value.split("password=").skip(1).filter_map(|rest| rest.split(['&', ',']).next());
    in_authority.chain(in_query).any(|password| !is_env_var_reference(password))
}

/// Returns the environment variables for `spec.config`, `spec.store` and `spec.journal`. `secret_keys` are the keys of `spec.envSecret`.
pub fn config_env_vars(
    spec: &ClusterSpec,
    secret_keys: &[&str],
) -> Result<BTreeMap<String, String>, ConfigError> {
    if let Some((key, advice)) = secret_keys.iter().find_map(|key| Some((key, reserved_key_advice(key)?))) {
        return Err(ConfigError::ReservedSecretKey { key: (*key).to_owned(), advice });
    }
    let mut variables = BTreeMap::new();
    for (key, value) in &spec.config {
        let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        check_key(spec, key, &value)
            .and_then(|()| check_value(&value, secret_keys))
            .map_err(|problem| ConfigError::Setting { key: key.clone(), problem })?;
        if variables.insert(env_var_name(key), value).is_some() {
            return Err(ConfigError::DuplicateKey { key: key.clone() });
        }
    }
    if let Some(store) = &spec.store {
        check_value(store, secret_keys).map_err(ConfigError::Store)?;
        variables.insert(env_var_name("store"), store.clone());
    }
    if let Some(journal) = &spec.journal {
        check_value(journal, secret_keys).map_err(ConfigError::Journal)?;
        variables.insert(env_var_name("store.journal"), journal.clone());
    }
    Ok(variables)
}

fn check_key(spec: &ClusterSpec, key: &str, value: &str) -> Result<(), SettingError> {
    let name = env_var_name(key);
    if key.is_empty() || !key.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.')) {
        Err(SettingError::MalformedKey)
    } else if let Some(advice) = reserved_key_advice(&name) {
        Err(SettingError::Reserved { advice })
    } else if SECRET_KEY_SUFFIXES.iter().any(|suffix| key.ends_with(suffix)) && !is_env_var_reference(value) {
        Err(SettingError::InlineSecret)
    } else if name == env_var_name("sasl.enabled.mechanisms") && !value.contains("SCRAM-SHA-256") {
        Err(SettingError::ScramDisabled)
    } else if name == env_var_name("authorization") && value == "acls" && !spec.authentication {
        Err(SettingError::AclsWithoutAuthentication)
    } else {
        Ok(())
    }
}

fn check_value(value: &str, secret_keys: &[&str]) -> Result<(), SettingError> {
    if has_inline_password(value) {
        return Err(SettingError::InlineSecret);
    }
    match env_var_references(value).find(|name| !secret_keys.contains(name)) {
        Some(name) => Err(SettingError::UnknownReference { name: name.to_owned() }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn convert(config: Value, secret_keys: &[&str]) -> Result<BTreeMap<String, String>, ConfigError> {
        config_env_vars(
            &serde_json::from_value(json!({ "image": "klamm", "config": config })).unwrap(),
            secret_keys,
        )
    }

    #[test]
    fn keys_become_variables() {
        let config = json!({
            "num.partitions": 6,
            "klamm.shards.min": "5",
            "http.console": "off",
            "registry.url": "https://app:$(PASSWORD)@registry:8081",
            "store.meta": "postgres://app@db:5432/klamm?password=$(PASSWORD)&schema=a",
            "listener.name.outside.sasl.plain.users": "$(PASSWORD)",
        });
        let variables = convert(config, &["PASSWORD"]).unwrap();
        assert_eq!(variables.len(), 6);
        assert_eq!((&*variables["KLAMM_NUM_PARTITIONS"], &*variables["KLAMM_SHARDS_MIN"]), ("6", "5"));
    }

    #[test]
    fn integers_may_have_64_bits() {
        let variables = convert(json!({ "log.retention.bytes": 10_u64 << 30 }), &[]).unwrap();
        assert_eq!(variables["KLAMM_LOG_RETENTION_BYTES"], "10737418240");
    }

    #[test]
    fn errors_name_the_key_but_not_the_secret() {
        for (key, value, expected) in [
            ("listen", "0.0.0.0:1", "spec.listeners"),
            ("klamm.store", "s3://b", "spec.store"),
            ("store.journal", "redis://:hunter2@redis", "spec.journal"),
            ("cluster.bootstrap.expect", "1", "the operator sets it"),
            ("ssl.client.auth", "required", "no client certificate"),
            ("NUM_PARTITIONS", "1", "small letters"),
            ("sasl.enabled.mechanisms", "PLAIN", "SCRAM-SHA-256"),
            ("authorization", "acls", "lock the operator out"),
            ("sasl.plain.users", "a:hunter2", "envSecret"),
            ("listener.name.outside.ssl.key.password", "hunter2", "envSecret"),
            ("registry.url", "https://a:hunter2@registry", "envSecret"),
            ("iceberg.catalog.token", "hunter2", "envSecret"),
            ("iceberg.catalog.credential", "id:hunter2", "envSecret"),
            ("store.meta", "redis://:hunter2@redis", "envSecret"),
            ("store.meta", "postgres://db/klamm?password=hunter2", "envSecret"),
            ("store.meta", "$(TYPO)", "$(TYPO) is not a key"),
        ] {
            let message = convert(json!({ key: value }), &[]).unwrap_err().to_string();
            assert!(message.contains(key) && message.contains(expected), "{message}");
            assert!(!message.contains("hunter2"), "{message}");
        }
    }

    #[test]
    fn journal_takes_its_password_from_env_secret() {
        let convert_journal = |url: &str| {
            let spec = json!({ "image": "klamm", "store": "s3://bucket", "journal": url });
            config_env_vars(&serde_json::from_value(spec).unwrap(), &["PASSWORD"])
        };
        let url = "postgres://klamm:$(PASSWORD)@db/klamm";
        assert_eq!(convert_journal(url).unwrap()["KLAMM_STORE_JOURNAL"], url);
        for url in ["redis://:hunter2@redis", "postgres://db?password=hunter2", "redis://:$(TYPO)@redis"] {
            let message = convert_journal(url).unwrap_err().to_string();
            assert!(message.starts_with("spec.journal: ") && !message.contains("hunter2"), "{message}");
        }
    }

    #[test]
    fn env_secret_cannot_set_reserved_keys() {
        assert!(convert(json!({}), &["KLAMM_CLUSTER_BOOTSTRAP_EXPECT"]).is_err());
        assert!(convert(json!({}), &["KLAMM_STORE_JOURNAL"]).is_err());
        assert!(convert(json!({}), &["ADMIN_PASSWORD"]).is_err());
        assert!(convert(json!({}), &["KLAMM_REGISTRY_URL", "AWS_ACCESS_KEY_ID"]).is_ok());
    }
}
