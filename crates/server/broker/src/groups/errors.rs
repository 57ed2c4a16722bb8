//! Errors of group requests, and the mapping from the group machine's errors to Kafka's error codes.

use klamm_group::GroupError;
use klamm_protocol::ErrorCode;

/// The reason why the heartbeat of a consumer, share or streams group is invalid. Where Kafka has the same rule, the message is Kafka's.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidHeartbeat {
    #[error("{0} can't be empty.")]
    EmptyField(&'static str),
    #[error("A member can subscribe to {0} topics at most.")]
    TooManyTopics(usize),
    #[error("A member can own {0} partitions at most.")]
    TooManyPartitions(usize),
    #[error("RebalanceTimeoutMs must be provided in first request.")]
    NoRebalanceTimeout,
    #[error("TopicPartitions must be empty when (re-)joining.")]
    OwnsPartitionsAtJoin,
    #[error("Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.")]
    NoSubscription,
    #[error("SubscribedTopicNames must be set in first request.")]
    NoShareSubscription,
    #[error("InstanceId can't be null.")]
    NoInstanceId,
    #[error("MemberEpoch is invalid.")]
    MemberEpoch,
}

impl InvalidHeartbeat {
    /// Checks that each of the named fields is null, or has more than whitespace.
    pub(crate) fn check_not_blank<const N: usize>(
        fields: [(&'static str, Option<&str>); N],
    ) -> Result<(), Self> {
        let blank = fields.into_iter().find(|(_, text)| text.is_some_and(|text| text.trim().is_empty()));
        blank.map_or(Ok(()), |(field, _)| Err(Self::EmptyField(field)))
    }
}

/// Returns Kafka's error code of the same name. A record that is too large to write maps to UNKNOWN_SERVER_ERROR, as in Kafka's
/// coordinator.
pub(crate) fn wire_code(error: GroupError) -> ErrorCode {
    match error {
        GroupError::CoordinatorNotAvailable => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        GroupError::TooLarge => ErrorCode::UNKNOWN_SERVER_ERROR,
        GroupError::NotCoordinator => ErrorCode::NOT_COORDINATOR,
        GroupError::InvalidGroupId => ErrorCode::INVALID_GROUP_ID,
        GroupError::InvalidSessionTimeout => ErrorCode::INVALID_SESSION_TIMEOUT,
        GroupError::InconsistentGroupProtocol => ErrorCode::INCONSISTENT_GROUP_PROTOCOL,
        GroupError::UnknownMemberId => ErrorCode::UNKNOWN_MEMBER_ID,
        GroupError::IllegalGeneration => ErrorCode::ILLEGAL_GENERATION,
        GroupError::RebalanceInProgress => ErrorCode::REBALANCE_IN_PROGRESS,
        GroupError::FencedInstanceId => ErrorCode::FENCED_INSTANCE_ID,
        GroupError::MemberIdRequired => ErrorCode::MEMBER_ID_REQUIRED,
        GroupError::GroupMaxSizeReached => ErrorCode::GROUP_MAX_SIZE_REACHED,
        GroupError::OffsetMetadataTooLarge => ErrorCode::OFFSET_METADATA_TOO_LARGE,
        GroupError::GroupIdNotFound => ErrorCode::GROUP_ID_NOT_FOUND,
        GroupError::NonEmptyGroup => ErrorCode::NON_EMPTY_GROUP,
        GroupError::InvalidTxnState => ErrorCode::INVALID_TXN_STATE,
        GroupError::FencedMemberEpoch => ErrorCode::FENCED_MEMBER_EPOCH,
        GroupError::StaleMemberEpoch => ErrorCode::STALE_MEMBER_EPOCH,
        GroupError::UnreleasedInstanceId => ErrorCode::UNRELEASED_INSTANCE_ID,
        GroupError::UnsupportedVersion => ErrorCode::UNSUPPORTED_VERSION,
        GroupError::InvalidRequest => ErrorCode::INVALID_REQUEST,
        GroupError::StreamsInvalidTopology => ErrorCode::STREAMS_INVALID_TOPOLOGY,
        GroupError::GroupSubscribedToTopic => ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC,
    }
}
