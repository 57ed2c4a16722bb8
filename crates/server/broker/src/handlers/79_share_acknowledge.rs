//! ShareAcknowledge v1-2 (KIP-932). v2: renewals of acquisition locks (KIP-1222).

use klamm_model::{PartitionId, TopicId};
use klamm_protocol::{
    ErrorCode, ShareAcknowledgeRequest, ShareAcknowledgeResponse, Uuid,
    share_acknowledge::{LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse},
};

use crate::{
    ShareService,
    cluster::nodes::{LeaderHints, Node},
    request::{
        context::{NoResponse, Routed},
        response_budget::UnknownPartitionCounter,
    },
    share::{
        exchange::{PartitionOutcomes, ShareRequestState},
        requests::session_key,
        sessions::{FINAL_EPOCH, OPENING_EPOCH},
    },
};

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, ShareService>,
    request: ShareAcknowledgeRequest<'a>,
) -> Result<ShareAcknowledgeResponse<'a>, NoResponse> {
    let (service, epoch) = (&incoming.service, request.share_session_epoch);
    let session =
        session_key(incoming, request.group_id.as_ref(), request.member_id.as_ref()).and_then(|key| {
            match epoch {
                OPENING_EPOCH => Err((ErrorCode::INVALID_SHARE_SESSION_EPOCH, None)),
                _ => service
                    .share_sessions
                    .resume(&key, epoch, service.env.clock.monotonic())
                    .map_err(|code| (code, None)),
            }
        });
    let session = match session {
        Ok(session) => session,
        Err((error_code, message)) => {
            return Ok(ShareAcknowledgeResponse {
                error_code,
                error_message: message.map(Into::into),
                ..Default::default()
            });
        }
    };
    let (image, mut unknown, mut acknowledgements) =
        (service.local_shards.image.load(), UnknownPartitionCounter::default(), Vec::new());
    for topic in &request.topics {
        for partition in &topic.partitions {
            let id = PartitionId { topic: TopicId(topic.topic_id.0), index: partition.partition_index };
            if image.partition(id).is_none() {
                unknown.count_one()?;
            }
            let batches = partition.acknowledgement_batches.iter();
            acknowledgements.push((
                id,
                batches
                    .map(|batch| (batch.first_offset, batch.last_offset, &batch.acknowledge_types[..]))
                    .collect(),
            ));
        }
    }
    let settings = service.configs.share_settings(session.group().as_str());
    let exchange = ShareRequestState::new(
        (incoming, &session, &settings),
        acknowledgements.into_iter(),
        request.is_renew_ack,
        epoch == FINAL_EPOCH,
    );
    let outcomes = exchange.run().await;
    Ok(ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: settings.rules.lock_ms,
        ..build_response(incoming, outcomes)
    })
}

fn build_response<'a>(
    incoming: &Routed<'_, ShareService>,
    outcomes: PartitionOutcomes,
) -> ShareAcknowledgeResponse<'a> {
    let (mut responses, mut hints) =
        (Vec::<ShareAcknowledgeTopicResponse<'a>>::new(), LeaderHints::new(incoming));
    for (id, outcome) in outcomes {
        let Some(acknowledged) = outcome.acknowledged else { continue };
        let (topic_id, (error_code, message)) = (Uuid(id.topic.0), acknowledged.err().unwrap_or_default());
        let default_leader = if error_code == ErrorCode::NOT_LEADER_OR_FOLLOWER { (-1, -1) } else { (0, 0) };
        let (leader_id, leader_epoch) =
            hints.leader(error_code, "", topic_id, id.index).unwrap_or(default_leader);
        let partition = PartitionData {
            partition_index: id.index,
            error_code,
            error_message: message.map(Into::into),
            current_leader: LeaderIdAndEpoch { leader_id, leader_epoch },
        };
        match responses.last_mut() {
            Some(topic) if topic.topic_id == topic_id => topic.partitions.push(partition),
            _ => responses.push(ShareAcknowledgeTopicResponse { topic_id, partitions: vec![partition] }),
        }
    }
    let endpoint = |node: Node| NodeEndpoint {
        node_id: node.id,
        host: node.host.into(),
        port: node.port,
        rack: node.rack.map(Into::into),
    };
    ShareAcknowledgeResponse {
        responses,
        node_endpoints: hints.nodes().map(endpoint).collect(),
        ..Default::default()
    }
}
