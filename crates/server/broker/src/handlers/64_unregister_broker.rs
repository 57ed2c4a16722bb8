//! UnregisterBroker v0 (KIP-500): removes the registration of a broker that has stopped permanently. A live broker can't be unregistered.

use klamm_cluster::{Command, Reply, UnregisterError};
use klamm_protocol::{ErrorCode, UnregisterBrokerRequest, UnregisterBrokerResponse};

use crate::{
    MetadataService,
    auth::authorizer::{Operation, Resource},
    observability::audit,
    request::{
        context::{NoResponse, Routed},
        errors,
    },
};

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, MetadataService>,
    request: UnregisterBrokerRequest,
) -> Result<UnregisterBrokerResponse<'a>, NoResponse> {
    let (error_code, message) = match unregister(incoming, request.broker_id).await {
        Ok(()) => return Ok(UnregisterBrokerResponse::default()),
        Err(refusal) => refusal,
    };
    Ok(UnregisterBrokerResponse { error_code, error_message: Some(message.into()), ..Default::default() })
}

async fn unregister(incoming: &Routed<'_, MetadataService>, id: i32) -> Result<(), (ErrorCode, String)> {
    let with_message = |code: ErrorCode| (code, code.text().to_owned());
    if !incoming.authorize(Operation::Alter, Resource::Cluster) {
        return Err(with_message(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
    }
    let reply = async { incoming.service.local_shards.cluster()?.submit_one(Command::Unregister(id)).await };
    match reply.await.map_err(|error| with_message(errors::shard_error_code(&error)))? {
        Reply::Unregistered(Ok(())) => {
            audit::broker_unregistered(incoming, id);
            Ok(())
        }
        Reply::Unregistered(Err(UnregisterError::Unknown)) => {
            let message = format!("Broker ID {id} is not currently registered");
            Err((ErrorCode::BROKER_ID_NOT_REGISTERED, message))
        }
        Reply::Unregistered(Err(UnregisterError::Live)) => {
            Err((ErrorCode::INVALID_REQUEST, format!("broker {id} is live; stop it first")))
        }
        _ => Err(with_message(ErrorCode::KAFKA_STORAGE_ERROR)),
    }
}
