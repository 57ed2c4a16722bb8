//! The KlammCluster controller.

use std::sync::Arc;

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::context::Context;

#[derive(CustomResource, Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[kube(group = "klamm.io", version = "v1alpha1", kind = "KlammCluster", namespaced)]
#[serde(rename_all = "camelCase")]
pub struct ClusterSpec {
    pub image: String,
    pub replicas: u32,
    #[serde(default)]
    pub authentication: bool,
    pub tls: Option<Tls>,
}

#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Tls {
    pub secret_name: String,
}

/// Runs the controller. It does not end.
pub async fn run(_context: Arc<Context>) {
    std::future::pending().await
}
