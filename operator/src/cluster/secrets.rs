//! Reads a cluster's Secrets, and generates the cluster secret and the admin password. The generated Secrets have no owner reference,
//! because the data needs them and may outlive the KlammCluster.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::api::{ObjectMeta, PostParams};
use ring::rand::{SecureRandom, SystemRandom};

use super::PassError;
use super::connection::ADMIN_USER;
use super::names::ClusterNames;
use super::spec::{ClusterSpec, Tls};
use super::trust;
use super::workload::short_sha256;

/// The values read from a cluster's Secrets. The type has no `Debug` implementation, so that it can't be logged.
pub struct Secrets {
    pub cluster: String,
    pub admin_password: Option<String>,
    pub tls: Option<TlsFiles>,
    pub env_keys: Vec<String>,
    /// A hash of the contents of `spec.envSecret`. It is salted with the cluster secret, because it is visible in pod annotations.
    pub env_hash: Option<String>,
}

pub struct TlsFiles {
    pub certificate: String,
    pub key: String,
    pub ca: String,
    /// The key from which `ca` was read.
    pub ca_key: &'static str,
}

struct SecretData {
    name: String,
    values: BTreeMap<String, String>,
}

impl SecretData {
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

/// Reads the cluster's Secrets, and generates the missing ones that are not in use yet. `is_running` is true if any broker has a
/// StatefulSet, and `has_data` if any claim is marked as a cluster member.
pub async fn load(
    api: &Api<Secret>,
    names: &ClusterNames,
    spec: &ClusterSpec,
    is_running: bool,
    has_data: bool,
) -> Result<Secrets, PassError> {
    let cluster = read_or_generate(api, names, &names.cluster_secret(), "secret", is_running).await?;
    let mut secrets =
        Secrets { cluster, admin_password: None, tls: None, env_keys: Vec::new(), env_hash: None };
    if spec.authentication {
        let password =
            read_or_generate(api, names, &names.admin_secret(), "password", is_running || has_data).await?;
        secrets.admin_password = Some(password);
    }
    if let Some(tls) = &spec.tls {
        secrets.tls = Some(read_tls_files(api, tls).await?);
    }
    if let Some(kerberos) = &spec.kerberos {
        read_referenced_secret(api, &kerberos.secret_name, "spec.kerberos.secretName")
            .await?
            .value("krb5.keytab")?;
    }
    if let Some(name) = &spec.env_secret {
        let values = read_referenced_secret(api, name, "spec.envSecret").await?.values;
        secrets.env_hash =
            Some(short_sha256(serde_json::json!([secrets.cluster, values]).to_string().as_bytes()));
        secrets.env_keys = values.into_keys().collect();
    }
    Ok(secrets)
}

async fn read_tls_files(api: &Api<Secret>, tls: &Tls) -> Result<TlsFiles, PassError> {
    let found = read_referenced_secret(api, &tls.secret_name, "spec.tls.secretName").await?;
    let (certificate, key) = (found.value("tls.crt")?, found.value("tls.key")?);
    let missing =
        || PassError::Stalled("SecretMissing", format!("the Secret {} {}", tls.secret_name, trust::NO_CA));
    let (ca_key, source) = match &tls.ca_secret_name {
        Some(name) => ("ca.crt", read_referenced_secret(api, name, "spec.tls.caSecretName").await?),
        None => {
            (trust::ca_key(|key| found.values.get(key).map(String::as_bytes)).ok_or_else(missing)?, found)
        }
    };
    Ok(TlsFiles { certificate, key, ca: source.value(ca_key)?, ca_key })
}

async fn read_referenced_secret(api: &Api<Secret>, name: &str, field: &str) -> Result<SecretData, PassError> {
    let missing =
        || PassError::Stalled("SecretMissing", format!("create the Secret {name}, which {field} names"));
    Ok(SecretData::new(name, api.get_opt(name).await?.ok_or_else(missing)?))
}

/// Returns the value of a generated Secret, and creates the Secret if it is missing. Fails instead if the lost value is still in use,
/// because a new one would lock out everyone who has the old one.
async fn read_or_generate(
    api: &Api<Secret>,
    names: &ClusterNames,
    name: &str,
    key: &str,
    is_in_use: bool,
) -> Result<String, PassError> {
    if let Some(secret) = api.get_opt(name).await? {
        return SecretData::new(name, secret).value(key);
    }
    if is_in_use {
        let message = format!(
            "the Secret {name} is gone, and the cluster still uses its {key}; create it again with that value"
        );
        return Err(PassError::Stalled("SecretMissing", message));
    }
    let mut random = [0; 20];
    SystemRandom::new().fill(&mut random).expect("the system has random bytes");
    let value = hex::encode(random);
    let mut values = BTreeMap::from([(key.to_owned(), value.clone())]);
    if name == names.admin_secret() {
        values.insert("username".to_owned(), ADMIN_USER.to_owned());
    }
    let metadata = ObjectMeta {
        name: Some(name.to_owned()),
        labels: Some(names.selector_labels(None)),
        ..ObjectMeta::default()
    };
    api.create(&PostParams::default(), &Secret { metadata, string_data: Some(values), ..Secret::default() })
        .await?;
    Ok(value)
}
