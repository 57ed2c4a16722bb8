//! ElectLeaders v0-2 (KIP-183, KIP-460). Every broker can lead every partition, and the current leader counts as the preferred leader. So
//! an election is never needed; a partition without a leader gets one automatically.

use klamm_model::PartitionId;
use klamm_protocol::{
    ElectLeadersRequest, ElectLeadersResponse, ErrorCode, Uuid,
    elect_leaders::{PartitionResult, ReplicaElectionResult},
};

use crate::{
    MetadataService,
    auth::authorizer::{Operation, Resource},
    request::context::{NoResponse, Routed},
};

/// The first version whose response has a top-level error code.
const TOP_LEVEL_ERROR_SINCE: i16 = 1;
/// The election type that accepts any leader, even one that lacks records.
const UNCLEAN_ELECTION: i8 = 1;

/// Kafka's message for ELECTION_NOT_NEEDED.
const NOT_NEEDED_MESSAGE: &str = "Leader election not needed for topic partition.";
/// Kafka's message for ELIGIBLE_LEADERS_NOT_AVAILABLE.
const NONE_ELIGIBLE_MESSAGE: &str = "Eligible topic partition leaders are not available.";
/// Kafka's message for PREFERRED_LEADER_NOT_AVAILABLE.
const PREFERRED_DOWN_MESSAGE: &str = "The preferred leader was not available.";

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, MetadataService>,
    request: ElectLeadersRequest<'a>,
) -> Result<ElectLeadersResponse<'a>, NoResponse> {
    let is_authorized = incoming.authorize(Operation::Alter, Resource::Cluster);
    let denied = || (ErrorCode::CLUSTER_AUTHORIZATION_FAILED, None);
    let mut response = ElectLeadersResponse::default();
    if !is_authorized && incoming.version >= TOP_LEVEL_ERROR_SINCE {
        response.error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
    }
    let Some(requested) = request.topic_partitions else {
        // The request covers all partitions. Those that need no election are omitted, but their topics are still listed.
        if is_authorized {
            response.replica_election_results = leaderless_partitions(incoming, request.election_type);
        }
        return Ok(response);
    };
    for topic in requested {
        let result = |index| match is_authorized {
            true => elect(incoming, &topic.topic, index, request.election_type),
            false => denied(),
        };
        let partition_result =
            topic.partitions.iter().map(|index| to_partition_result(*index, result(*index))).collect();
        response
            .replica_election_results
            .push(ReplicaElectionResult { topic: topic.topic, partition_result });
    }
    Ok(response)
}

type ElectionOutcome = (ErrorCode, Option<String>);

fn to_partition_result<'a>(partition_id: i32, (error_code, detail): ElectionOutcome) -> PartitionResult<'a> {
    let message = detail.unwrap_or_else(|| error_code.text().to_owned());
    PartitionResult { partition_id, error_code, error_message: Some(message.into()) }
}

fn elect(
    incoming: &Routed<'_, MetadataService>,
    name: &str,
    index: i32,
    election_type: i8,
) -> ElectionOutcome {
    let service = &incoming.service;
    let unknown = |message| (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, Some(message));
    let Ok(topic) = service.topic(name, Uuid::ZERO) else {
        return unknown(format!("No such topic as {name}"));
    };
    let partition = usize::try_from(index).ok().and_then(|index| topic.partitions.get(index));
    let Some(partition) = partition else { return unknown(format!("No such partition as {name}-{index}")) };
    match service.leadership(PartitionId { topic: topic.id, index }, partition).leader {
        Some(_) => (ErrorCode::ELECTION_NOT_NEEDED, Some(NOT_NEEDED_MESSAGE.to_owned())),
        None if election_type == UNCLEAN_ELECTION => {
            (ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE, Some(NONE_ELIGIBLE_MESSAGE.to_owned()))
        }
        None => (ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE, Some(PREFERRED_DOWN_MESSAGE.to_owned())),
    }
}

fn leaderless_partitions<'a>(
    incoming: &Routed<'_, MetadataService>,
    election_type: i8,
) -> Vec<ReplicaElectionResult<'a>> {
    let mut all = Vec::new();
    for topic in incoming.service.local_shards.image.load().topics() {
        let results = (0..topic.partitions.len() as i32)
            .map(|index| (index, elect(incoming, topic.name.as_str(), index, election_type)))
            .filter(|(_, (code, _))| *code != ErrorCode::ELECTION_NOT_NEEDED);
        let partition_result = results.map(|(index, result)| to_partition_result(index, result)).collect();
        all.push(ReplicaElectionResult { topic: topic.name.to_string().into(), partition_result });
    }
    all
}
