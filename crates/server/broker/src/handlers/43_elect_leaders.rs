//! ElectLeaders v0-2 (KIP-183, KIP-460). Every broker can lead every partition, and the one that does counts as the preferred
//! one. So an election is never needed; a partition without a leader gets one by itself.

use klamm_model::PartitionId;
use klamm_protocol::{
    ElectLeadersRequest, ElectLeadersResponse, ErrorCode, Uuid,
    elect_leaders::{PartitionResult, ReplicaElectionResult},
};

use crate::{
    auth::authorizer::{Operation, Resource},
    request::context::{Incoming, Stop},
};

/// The first version whose answer has an error of its own.
const ERROR_SINCE: i16 = 1;
/// Asks for any leader, also for one that lacks records.
const UNCLEAN: i8 = 1;

/// As Kafka says it.
const NOT_NEEDED: &str = "Leader election not needed for topic partition.";

pub(crate) async fn handle<'a>(
    incoming: &Incoming,
    request: ElectLeadersRequest<'a>,
) -> Result<ElectLeadersResponse<'a>, Stop> {
    let may = incoming.authorize(Operation::Alter, Resource::Cluster);
    let denied = || (ErrorCode::CLUSTER_AUTHORIZATION_FAILED, None);
    let mut response = ElectLeadersResponse::default();
    if !may && incoming.version >= ERROR_SINCE {
        response.error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
    }
    let Some(asked) = request.topic_partitions else {
        // All partitions: those that need no election are left out, their topics are not.
        if may {
            response.replica_election_results = without_leaders(incoming, request.election_type);
        }
        return Ok(response);
    };
    for topic in asked {
        let result = |index| match may {
            true => elect(incoming, &topic.topic, index, request.election_type),
            false => denied(),
        };
        let partition_result = topic.partitions.iter().map(|index| told(*index, result(*index))).collect();
        response
            .replica_election_results
            .push(ReplicaElectionResult { topic: topic.topic, partition_result });
    }
    Ok(response)
}

type Told = (ErrorCode, Option<String>);

fn told<'a>(partition_id: i32, (error_code, why): Told) -> PartitionResult<'a> {
    let message = why.unwrap_or_else(|| error_code.text().to_owned());
    PartitionResult { partition_id, error_code, error_message: Some(message.into()) }
}

fn elect(incoming: &Incoming, name: &str, index: i32, kind: i8) -> Told {
    let broker = &incoming.broker;
    let unknown = |why| (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, Some(why));
    let Ok(topic) = broker.topic(name, Uuid::ZERO) else {
        return unknown(format!("No such topic as {name}"));
    };
    let place = usize::try_from(index).ok().and_then(|index| topic.partitions.get(index));
    let Some(place) = place else { return unknown(format!("No such partition as {name}-{index}")) };
    match broker.led(PartitionId { topic: topic.id, index }, place).leader {
        Some(_) => (ErrorCode::ELECTION_NOT_NEEDED, Some(NOT_NEEDED.to_owned())),
        None if kind == UNCLEAN => (ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE, None),
        None => (ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE, None),
    }
}

fn without_leaders<'a>(incoming: &Incoming, kind: i8) -> Vec<ReplicaElectionResult<'a>> {
    let mut all = Vec::new();
    for topic in incoming.broker.local_shards.image.load().topics() {
        let results = (0..topic.partitions.len() as i32)
            .map(|index| (index, elect(incoming, topic.name.as_str(), index, kind)))
            .filter(|(_, (code, _))| *code != ErrorCode::ELECTION_NOT_NEEDED);
        let partition_result = results.map(|(index, result)| told(index, result)).collect();
        all.push(ReplicaElectionResult { topic: topic.name.to_string().into(), partition_result });
    }
    all
}
