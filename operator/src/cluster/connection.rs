//! Builds a REST client for a KlammCluster from its HTTP address, its CA certificate and the operator's credentials.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;

use super::spec::KlammCluster;
use super::trust;
use crate::context::Context;
use crate::rest::{Login, RestClient};

/// The super user that the operator authenticates as. Its password is in the Secret `CLUSTER-admin`.
pub const ADMIN_USER: &str = "klamm-admin";

#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("there is no KlammCluster {0} in this namespace")]
    NoCluster(String),
    #[error("the Secret {name} {problem}")]
    Secret { name: String, problem: String },
    #[error(transparent)]
    Kubernetes(#[from] kube::Error),
}

/// Creates a REST client for the cluster's Service. It does not contact the brokers, so an outage only shows in later requests.
pub async fn connect(context: &Context, namespace: &str, cluster: &str) -> Result<RestClient, ConnectError> {
    let found = context.api::<KlammCluster>(namespace).get_opt(cluster).await?;
    let spec = found.ok_or_else(|| ConnectError::NoCluster(cluster.to_owned()))?.spec;
    let mut login = None;
    if spec.authentication {
        let password = secret_value(context, namespace, &format!("{cluster}-admin"), "password").await?;
        login =
            Some(Login { user: ADMIN_USER.to_owned(), password: String::from_utf8_lossy(&password).into() });
    }
    let Some(tls) = &spec.tls else {
        return Ok(RestClient::new(format!("http://{cluster}.{namespace}.svc:8080"), None, login)
            .expect("no authority"));
    };
    let name = tls.ca_secret_name.as_ref().unwrap_or(&tls.secret_name);
    let problem = |problem: String| ConnectError::Secret { name: name.clone(), problem };
    let (key, ca) = if tls.ca_secret_name.is_some() {
        ("ca.crt", secret_value(context, namespace, name, "ca.crt").await?)
    } else {
        let data = secret_data(context, namespace, name).await?;
        let key = trust::ca_key(|key| Some(&data.get(key)?.0)).ok_or_else(|| problem(trust::NO_CA.into()))?;
        (key, data[key].0.clone())
    };
    RestClient::new(format!("https://{cluster}.{namespace}.svc:8080"), Some(&ca), login)
        .map_err(|error| problem(format!("has a bad {key}: {error}")))
}

/// Reads the value of one key of a Secret.
pub async fn secret_value(
    context: &Context,
    namespace: &str,
    name: &str,
    key: &str,
) -> Result<Vec<u8>, ConnectError> {
    let missing = || ConnectError::Secret { name: name.to_owned(), problem: format!("has no key {key}") };
    secret_data(context, namespace, name).await?.remove(key).map(|value| value.0).ok_or_else(missing)
}

async fn secret_data(
    context: &Context,
    namespace: &str,
    name: &str,
) -> Result<BTreeMap<String, ByteString>, ConnectError> {
    let missing = || ConnectError::Secret { name: name.to_owned(), problem: "does not exist".into() };
    Ok(context.api::<Secret>(namespace).get_opt(name).await?.ok_or_else(missing)?.data.unwrap_or_default())
}
