//! ListConfigResources v0-1 (KIP-1142): lists the resources that have, or may have, a configuration. v0 requests only client metrics
//! subscriptions. A group is listed only if it has configuration overrides.

use klamm_cluster::ConfigOwner;
use klamm_protocol::{
    ErrorCode, ListConfigResourcesRequest, ListConfigResourcesResponse, list_config_resources::ConfigResource,
};

use crate::{
    MetadataService,
    auth::authorizer::{Operation, Resource},
    config::entries::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC},
    request::context::{NoResponse, Routed},
};

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, MetadataService>,
    request: ListConfigResourcesRequest,
) -> Result<ListConfigResourcesResponse<'a>, NoResponse> {
    let service = &incoming.service;
    if !incoming.authorize(Operation::DescribeConfigs, Resource::Cluster) {
        let error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        return Ok(ListConfigResourcesResponse { error_code, ..Default::default() });
    }
    let supported = [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP];
    let requested = match &request.resource_types[..] {
        [] if incoming.version == 0 => vec![CLIENT_METRICS],
        [] => supported.to_vec(),
        types => types.to_vec(),
    };
    if requested.iter().any(|kind| !supported.contains(kind)) {
        return Ok(ListConfigResourcesResponse {
            error_code: ErrorCode::UNSUPPORTED_VERSION,
            ..Default::default()
        });
    }
    let mut config_resources = Vec::new();
    if requested.contains(&TOPIC) {
        for topic in service.local_shards.image.load().topics() {
            let resource_name = topic.name.as_str().to_owned().into();
            config_resources.push(ConfigResource { resource_name, resource_type: TOPIC });
        }
    }
    for (owner, _) in service.local_shards.image.load().config_owners() {
        let (resource_type, name) = match owner {
            ConfigOwner::ClientMetrics(name) => (CLIENT_METRICS, name),
            ConfigOwner::Group(id) => (GROUP, id),
            ConfigOwner::Brokers | ConfigOwner::Broker(_) | ConfigOwner::Features => continue,
        };
        if requested.contains(&resource_type) {
            config_resources.push(ConfigResource { resource_name: name.clone().into(), resource_type });
        }
    }
    for kind in [BROKER, BROKER_LOGGER].into_iter().filter(|kind| requested.contains(kind)) {
        for id in service.registered_brokers() {
            config_resources
                .push(ConfigResource { resource_name: id.to_string().into(), resource_type: kind });
        }
    }
    Ok(ListConfigResourcesResponse { config_resources, ..Default::default() })
}
