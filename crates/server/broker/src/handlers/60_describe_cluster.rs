//! DescribeCluster v0-2 (KIP-700, KIP-919, KIP-1073). There is no controller endpoint.

use klamm_protocol::{
    DescribeClusterRequest, DescribeClusterResponse, ErrorCode, Uuid, describe_cluster::DescribeClusterBroker,
};

use super::metadata::AUTHORIZED_OPERATIONS_OMITTED;
use crate::{
    MetadataService,
    auth::authorizer::Resource,
    cluster::nodes::Node,
    request::context::{NoResponse, Routed},
};

/// The endpoint type that requests the brokers.
const ENDPOINT_TYPE_BROKER: i8 = 1;
/// The endpoint type that requests the controllers.
const ENDPOINT_TYPE_CONTROLLER: i8 = 2;

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, MetadataService>,
    request: DescribeClusterRequest,
) -> Result<DescribeClusterResponse<'a>, NoResponse> {
    let service = &incoming.service;
    let refuse = |error_code, message: String| {
        let error_message = Some(message.into());
        Ok(DescribeClusterResponse { error_code, error_message, ..Default::default() })
    };
    match request.endpoint_type {
        ENDPOINT_TYPE_BROKER => {}
        ENDPOINT_TYPE_CONTROLLER => {
            let message = "The request was sent to an endpoint of type BROKER, but we wanted an endpoint of type CONTROLLER";
            return refuse(ErrorCode::MISMATCHED_ENDPOINT_TYPE, message.to_owned());
        }
        other => {
            let message = format!("Unsupported endpoint type {other}");
            return refuse(ErrorCode::UNSUPPORTED_ENDPOINT_TYPE, message);
        }
    }
    let describe = |node: Node, is_fenced| DescribeClusterBroker {
        broker_id: node.id,
        host: node.host.into(),
        port: node.port,
        rack: node.rack.map(Into::into),
        is_fenced,
    };
    let live = service.nodes(&incoming.endpoint).into_iter().map(|node| describe(node, false));
    let fenced =
        if request.include_fenced_brokers { service.fenced_nodes(&incoming.endpoint) } else { Vec::new() };
    let fenced = fenced.into_iter().map(|node| describe(node, true));
    Ok(DescribeClusterResponse {
        endpoint_type: ENDPOINT_TYPE_BROKER,
        cluster_id: service
            .local_shards
            .image
            .load()
            .id()
            .map(|id| Uuid(id).to_string())
            .unwrap_or_default()
            .into(),
        controller_id: service.advertised_controller(&incoming.client),
        brokers: live.chain(fenced).collect(),
        cluster_authorized_operations: match request.include_cluster_authorized_operations {
            true => incoming.authorized_operations(Resource::Cluster),
            false => AUTHORIZED_OPERATIONS_OMITTED,
        },
        ..Default::default()
    })
}
