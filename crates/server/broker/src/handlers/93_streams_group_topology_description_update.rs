//! StreamsGroupTopologyDescriptionUpdate v0 (KIP-1331). Kafka stores descriptions only in a Java plugin. Klamm responds as Kafka does
//! without one, and its heartbeats never request a description.

use klamm_protocol::{
    ErrorCode, StreamsGroupTopologyDescriptionUpdateRequest, StreamsGroupTopologyDescriptionUpdateResponse,
};

use crate::{
    CoordinatorService,
    auth::authorizer::{Operation, Resource},
    request::context::{NoResponse, Routed},
};

const NO_PLUGIN_MESSAGE: &str = "The broker has no streams group topology description plugin configured.";

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    request: StreamsGroupTopologyDescriptionUpdateRequest<'a>,
) -> Result<StreamsGroupTopologyDescriptionUpdateResponse<'a>, NoResponse> {
    let (error_code, error_message) =
        match incoming.authorize(Operation::Read, Resource::Group(&request.group_id)) {
            true => (ErrorCode::UNSUPPORTED_VERSION, Some(NO_PLUGIN_MESSAGE.into())),
            false => (ErrorCode::GROUP_AUTHORIZATION_FAILED, None),
        };
    Ok(StreamsGroupTopologyDescriptionUpdateResponse { error_code, error_message, ..Default::default() })
}
