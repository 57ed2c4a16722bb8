//! The requests of a classic consumer group: join, sync, heartbeat, commit and leave. The loop that drives them is in `group`.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{
    Decode as _, Decoder, Encoder, ErrorCode, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest,
    OffsetCommitRequest, SyncGroupRequest,
    consumer_protocol::{AssignedPartition, ConsumerProtocolAssignment, ConsumerProtocolSubscription},
    join_group::{JoinGroupRequestProtocol, JoinGroupResponseMember},
    leave_group::MemberIdentity,
    offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    sync_group::SyncGroupRequestAssignment,
};

use crate::{
    Client, Error, GroupOptions, Result, TopicPartition,
    assignor::{self, Subscription},
};

/// The highest version of OffsetCommit and OffsetFetch that identifies topics by name.
pub(crate) const OFFSET_COMMIT_FETCH_VERSION_MAX: i16 = 9;
const ASSIGNOR_NAME: &str = "range";
pub(crate) const PROTOCOL_TYPE: &str = "consumer";
/// The version in which subscriptions are encoded. Every client can decode it.
const SUBSCRIPTION_VERSION: i16 = 1;

/// A member's identity in one generation of a group.
#[derive(Debug, Clone, Default)]
pub(crate) struct Member {
    pub(crate) id: String,
    /// The group's generation or, in the consumer protocol, the member's epoch.
    pub(crate) generation: i32,
    /// The instance id of a static member (KIP-345).
    pub(crate) instance: Option<String>,
}

/// The outcome of one attempt to join a classic group.
#[derive(Debug)]
pub(crate) enum JoinOutcome {
    /// The join succeeded, and the member is assigned these partitions.
    Assigned(Vec<TopicPartition>),
    /// The member must send JoinGroup again.
    Retry,
}

impl Client {
    /// Sends one JoinGroup and one SyncGroup request, and stores the id and generation in `member`.
    pub(crate) async fn join(&self, options: &GroupOptions, member: &mut Member) -> Result<JoinOutcome> {
        let subscription = ConsumerProtocolSubscription {
            topics: options.topics.iter().map(Into::into).collect(),
            ..Default::default()
        };
        let millis = |time: std::time::Duration| i32::try_from(time.as_millis()).unwrap_or(i32::MAX);
        let request = JoinGroupRequest {
            group_id: (&options.group).into(),
            session_timeout_ms: millis(options.session_timeout),
            rebalance_timeout_ms: millis(options.rebalance_timeout),
            member_id: member.id.clone().into(),
            group_instance_id: member.instance.clone().map(Into::into),
            protocol_type: PROTOCOL_TYPE.into(),
            protocols: vec![JoinGroupRequestProtocol {
                name: ASSIGNOR_NAME.into(),
                metadata: encode_with_version(SUBSCRIPTION_VERSION, &subscription)?.into(),
            }],
            reason: None,
        };
        let what = || format!("joining group {}", options.group);
        let raw_response = self
            .send_to_coordinator(&options.group, &request, i16::MAX, |response| response.error_code)
            .await?;
        let response = raw_response.get()?;
        match response.error_code {
            ErrorCode::MEMBER_ID_REQUIRED => {
                member.id = response.member_id.into_owned();
                return Ok(JoinOutcome::Retry);
            }
            ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::ILLEGAL_GENERATION => {
                member.id.clear();
                return Ok(JoinOutcome::Retry);
            }
            ErrorCode::REBALANCE_IN_PROGRESS => return Ok(JoinOutcome::Retry),
            code => Error::check(code, None, what)?,
        }
        (member.id, member.generation) = (response.member_id.to_string(), response.generation_id);
        // A static leader that rejoins skips the assignment, because the existing one stays in place (KIP-814).
        let assigns = response.leader == response.member_id && !response.skip_assignment;
        let assignments =
            if assigns { self.compute_assignments(&response.members).await? } else { Vec::new() };
        let protocol = response.protocol_name.as_deref().unwrap_or(ASSIGNOR_NAME);
        let joined = self.sync_group(&options.group, member, protocol, assignments).await?;
        // A static member inherits its predecessor's assignment even if the subscription has changed since, so check that it still fits.
        let (JoinOutcome::Assigned(partitions), Some(_)) = (&joined, &member.instance) else {
            return Ok(joined);
        };
        if partitions.iter().any(|tp| !options.topics.contains(&tp.topic)) {
            self.leave(&options.group, member).await?;
            member.id.clear();
            return Ok(JoinOutcome::Retry);
        }
        if response.skip_assignment {
            let fresh = self.compute_assignments(&response.members).await?;
            let own = fresh.iter().find(|one| *one.member_id == *member.id);
            let own = own.map(|own| decode_assignment(&own.assignment)).transpose()?.unwrap_or_default();
            if own.iter().collect::<BTreeSet<_>>() != partitions.iter().collect() {
                return Ok(JoinOutcome::Retry);
            }
        }
        Ok(joined)
    }

    /// Sends SyncGroup, and returns this member's assignment. `assignments` is empty unless this member is the leader.
    async fn sync_group(
        &self,
        group: &str,
        member: &mut Member,
        protocol: &str,
        assignments: Vec<SyncGroupRequestAssignment<'static>>,
    ) -> Result<JoinOutcome> {
        let request = SyncGroupRequest {
            group_id: group.into(),
            generation_id: member.generation,
            member_id: member.id.clone().into(),
            group_instance_id: member.instance.clone().map(Into::into),
            protocol_type: Some(PROTOCOL_TYPE.into()),
            protocol_name: Some(protocol.into()),
            assignments,
        };
        let what = || format!("joining group {group}");
        let raw_response =
            self.send_to_coordinator(group, &request, i16::MAX, |response| response.error_code).await?;
        let response = raw_response.get()?;
        match response.error_code {
            ErrorCode::REBALANCE_IN_PROGRESS => return Ok(JoinOutcome::Retry),
            ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::ILLEGAL_GENERATION => {
                member.id.clear();
                return Ok(JoinOutcome::Retry);
            }
            code => Error::check(code, None, what)?,
        }
        decode_assignment(&response.assignment).map(JoinOutcome::Assigned)
    }

    /// Computes the assignments of all members, as the group's leader.
    async fn compute_assignments(
        &self,
        members: &[JoinGroupResponseMember<'_>],
    ) -> Result<Vec<SyncGroupRequestAssignment<'static>>> {
        let mut subscriptions = Vec::new();
        for joined in members {
            subscriptions.push(Subscription {
                member: joined.member_id.to_string(),
                instance: joined.group_instance_id.as_deref().map(str::to_owned),
                topics: decode_subscription(&joined.metadata)?,
            });
        }
        let topics: BTreeSet<_> = subscriptions.iter().flat_map(|one| one.topics.iter().cloned()).collect();
        let topics: Vec<_> = topics.into_iter().collect();
        let metadata = self.refresh(Some(&topics), false).await?;
        let count =
            |topic: &String| Some((topic.clone(), metadata.topics.get(topic)?.partitions.len() as i32));
        let counts: BTreeMap<_, _> = topics.iter().filter_map(count).collect();
        let mut assignments = Vec::new();
        for (member, partitions) in assignor::range(&subscriptions, &counts) {
            let mut topics: Vec<AssignedPartition<'_>> = Vec::new();
            for tp in &partitions {
                if topics.last().is_none_or(|last| last.topic != tp.topic) {
                    topics.push(AssignedPartition { topic: (&tp.topic).into(), ..Default::default() });
                }
                topics.last_mut().expect("it was pushed").partitions.push(tp.partition);
            }
            let assignment = ConsumerProtocolAssignment { assigned_partitions: topics, ..Default::default() };
            let assignment = encode_with_version(0, &assignment)?.into();
            assignments.push(SyncGroupRequestAssignment { member_id: member.into(), assignment });
        }
        Ok(assignments)
    }

    /// Sends a heartbeat, and returns the error code of the response.
    pub(crate) async fn heartbeat(&self, group: &str, member: &Member) -> Result<ErrorCode> {
        let request = HeartbeatRequest {
            group_id: group.into(),
            generation_id: member.generation,
            member_id: member.id.as_str().into(),
            group_instance_id: member.instance.as_deref().map(Into::into),
        };
        let raw_response =
            self.send_to_coordinator(group, &request, i16::MAX, |response| response.error_code).await?;
        Ok(raw_response.get()?.error_code)
    }

    /// Leaves the group, so that the other members take over its partitions immediately.
    #[klamm_env::boxed]
    pub(crate) async fn leave(&self, group: &str, member: &Member) -> Result<()> {
        let request = LeaveGroupRequest {
            group_id: group.into(),
            member_id: "".into(),
            members: vec![MemberIdentity {
                member_id: member.id.as_str().into(),
                group_instance_id: None,
                reason: Some("klamm ended".into()),
            }],
        };
        let raw_response =
            self.send_to_coordinator(group, &request, i16::MAX, |response| response.error_code).await?;
        Error::check(raw_response.get()?.error_code, None, || format!("leaving group {group}"))
    }

    /// Commits offsets. `member` comes from [`Client::join`], or is None to set the offsets of a group without members.
    #[klamm_env::boxed]
    pub(crate) async fn commit(
        &self,
        group: &str,
        member: Option<&Member>,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<()> {
        let mut topics: Vec<OffsetCommitRequestTopic<'_>> = Vec::new();
        for (tp, offset) in offsets {
            if topics.last().is_none_or(|last| last.name != tp.topic) {
                topics.push(OffsetCommitRequestTopic { name: (&tp.topic).into(), ..Default::default() });
            }
            topics.last_mut().expect("it was pushed").partitions.push(OffsetCommitRequestPartition {
                partition_index: tp.partition,
                committed_offset: *offset,
                committed_metadata: Some("".into()),
                ..Default::default()
            });
        }
        let request = OffsetCommitRequest {
            group_id: group.into(),
            generation_id_or_member_epoch: member.map_or(-1, |member| member.generation),
            member_id: member.map_or("", |member| &member.id).into(),
            group_instance_id: member.and_then(|member| member.instance.as_deref()).map(Into::into),
            topics,
            ..Default::default()
        };
        let first_error = |response: &klamm_protocol::OffsetCommitResponse<'_>| {
            let codes =
                response.topics.iter().flat_map(|topic| topic.partitions.iter().map(|one| one.error_code));
            codes.into_iter().find(|code| code.is_err()).unwrap_or_default()
        };
        // A member does not retry for an unknown topic: the topic may be deleted, and the member commits again soon anyway.
        let retry_code = |response: &klamm_protocol::OffsetCommitResponse<'_>| match first_error(response) {
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION if member.is_some() => ErrorCode::NONE,
            code => code,
        };
        let raw_response =
            self.send_to_coordinator(group, &request, OFFSET_COMMIT_FETCH_VERSION_MAX, retry_code).await?;
        Error::check(first_error(&raw_response.get()?), None, || {
            format!("committing offsets of group {group}")
        })
    }
}

/// Encodes a consumer protocol message, prefixed with its two-byte version.
fn encode_with_version(version: i16, data: &impl klamm_protocol::Encode) -> Result<Vec<u8>> {
    let mut encoder = Encoder::new();
    data.encode(&mut encoder, version).map_err(|error| Error::Other(error.to_string()))?;
    Ok([&version.to_be_bytes()[..], &encoder.finish().concat()].concat())
}

fn split_version_prefix(data: &[u8]) -> Option<(i16, Decoder<'_>)> {
    let (version, rest) = data.split_first_chunk::<2>()?;
    Some((i16::from_be_bytes(*version).clamp(0, 3), Decoder::trusting(rest)))
}

fn decode_subscription(metadata: &[u8]) -> Result<Vec<String>> {
    let malformed = || Error::Other("another member's subscription can't be read".to_owned());
    let (version, mut decoder) = split_version_prefix(metadata).ok_or_else(malformed)?;
    let decoded = ConsumerProtocolSubscription::decode(&mut decoder, version).map_err(|_| malformed())?;
    Ok(decoded.topics.into_iter().map(|topic| topic.into_owned()).collect())
}

/// Decodes the partitions of an encoded assignment. Empty bytes mean no partitions.
pub(crate) fn decode_assignment(assignment: &[u8]) -> Result<Vec<TopicPartition>> {
    let Some((version, mut decoder)) = split_version_prefix(assignment) else { return Ok(vec![]) };
    let decoded = ConsumerProtocolAssignment::decode(&mut decoder, version)
        .map_err(|error| Error::Other(format!("the group's assignment can't be read: {error}")))?;
    let to_partitions = |topic: AssignedPartition<'_>| {
        let name = topic.topic.into_owned();
        topic.partitions.into_iter().map(move |partition| TopicPartition::new(name.clone(), partition))
    };
    Ok(decoded.assigned_partitions.into_iter().flat_map(to_partitions).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscriptions_and_assignments_round_trip() {
        let subscription =
            ConsumerProtocolSubscription { topics: vec!["a".into(), "b".into()], ..Default::default() };
        let bytes = encode_with_version(SUBSCRIPTION_VERSION, &subscription).unwrap();
        assert_eq!(bytes[..2], [0, 1]);
        assert_eq!(decode_subscription(&bytes).unwrap(), ["a", "b"]);
        let partitions = AssignedPartition { topic: "t".into(), partitions: vec![0, 2] };
        let assignment =
            ConsumerProtocolAssignment { assigned_partitions: vec![partitions], ..Default::default() };
        let bytes = encode_with_version(0, &assignment).unwrap();
        assert_eq!(
            decode_assignment(&bytes).unwrap(),
            [TopicPartition::new("t", 0), TopicPartition::new("t", 2)]
        );
        assert_eq!(decode_assignment(&[]).unwrap(), []);
        assert!(decode_subscription(&[0, 1, 0]).is_err());
    }
}
