//! Reads a cluster's Secrets, and generates two of them. These have no owner: the data needs them, and may outlive the cluster.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::api::{ObjectMeta, PostParams};
use ring::rand::{SecureRandom, SystemRandom};

use super::PassError;
use super::connection::ADMIN_USER;
use super::names::ClusterNames;
use super::spec::ClusterSpec;
use super::workload::hash;

/// It has no `Debug`, so that it can't be logged.
pub struct Secrets {
    pub cluster: String,
    pub admin_password: Option<String>,
    pub tls: Option<TlsFiles>,
    pub env_keys: Vec<String>,
    /// Of `spec.envSecret`. It is salted with the cluster's secret, since pods show it.
    pub env_hash: Option<String>,
}

pub struct TlsFiles {
    pub certificate: String,
    pub key: String,
    pub ca: String,
}

struct Found {
    name: String,
    values: BTreeMap<String, String>,
}

impl Found {
    fn new(name: &str, secret: Secret) -> Self {
        let data = secret.data.unwrap_or_default().into_iter();
        let values = data.map(|(key, value)| (key, String::from_utf8_lossy(&value.0).into_owned())).collect();
        Self { name: name.to_owned(), values }
    }

    fn value(&self, key: &str) -> Result<String, PassError> {
        let missing =
            || PassError::Stalled("SecretMissing", format!("the Secret {} needs the key {key}", self.name));
        self.values.get(key).filter(|value| !value.is_empty()).cloned().ok_or_else(missing)
    }
}

/// `is_running`: some broker has a StatefulSet. `has_data`: some claim belongs to a cluster.
pub async fn load(
    api: &Api<Secret>,
    names: &ClusterNames,
    spec: &ClusterSpec,
    is_running: bool,
    has_data: bool,
) -> Result<Secrets, PassError> {
    let cluster = generated(api, names, &names.cluster_secret(), "secret", is_running).await?;
    let mut secrets =
        Secrets { cluster, admin_password: None, tls: None, env_keys: Vec::new(), env_hash: None };
    if spec.authentication {
        let password =
            generated(api, names, &names.admin_secret(), "password", is_running || has_data).await?;
        secrets.admin_password = Some(password);
    }
    if let Some(tls) = &spec.tls {
        let found = named(api, &tls.secret_name, "spec.tls.secretName").await?;
        let (certificate, key, ca) =
            (found.value("tls.crt")?, found.value("tls.key")?, found.value("ca.crt")?);
        secrets.tls = Some(TlsFiles { certificate, key, ca });
    }
    if let Some(name) = &spec.env_secret {
        let values = named(api, name, "spec.envSecret").await?.values;
        secrets.env_hash = Some(hash(serde_json::json!([secrets.cluster, values]).to_string().as_bytes()));
        secrets.env_keys = values.into_keys().collect();
    }
    Ok(secrets)
}

async fn named(api: &Api<Secret>, name: &str, field: &str) -> Result<Found, PassError> {
    let missing =
        || PassError::Stalled("SecretMissing", format!("create the Secret {name}, which {field} names"));
    Ok(Found::new(name, api.get_opt(name).await?.ok_or_else(missing)?))
}

/// A value that is generated once. A second one would lock out whoever has the first.
async fn generated(
    api: &Api<Secret>,
    names: &ClusterNames,
    name: &str,
    key: &str,
    is_in_use: bool,
) -> Result<String, PassError> {
    if let Some(secret) = api.get_opt(name).await? {
        return Found::new(name, secret).value(key);
    }
    if is_in_use {
        let message = format!(
            "the Secret {name} is gone, and the cluster still uses its {key}; create it again with that value"
        );
        return Err(PassError::Stalled("SecretMissing", message));
    }
    let mut random = [0; 20];
    SystemRandom::new().fill(&mut random).expect("the system has random bytes");
    let value: String = random.iter().map(|byte| format!("{byte:02x}")).collect();
    let mut values = BTreeMap::from([(key.to_owned(), value.clone())]);
    if name == names.admin_secret() {
        values.insert("username".to_owned(), ADMIN_USER.to_owned());
    }
    let metadata = ObjectMeta {
        name: Some(name.to_owned()),
        labels: Some(names.selector(None)),
        ..ObjectMeta::default()
    };
    api.create(&PostParams::default(), &Secret { metadata, string_data: Some(values), ..Secret::default() })
        .await?;
    Ok(value)
}
