//! The errors of group requests. Each one except `TooLarge` maps to the Kafka error code of the same name.

/// The reason that a group request was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupError {
    /// The coordinator can't handle the request now, for example because the disk is full. The client should retry.
    CoordinatorNotAvailable,
    /// The record for the request is too large for a journal entry.
    TooLarge,
    /// This broker is no longer the group's coordinator. The client must look the coordinator up again.
    NotCoordinator,
    /// The group id is empty.
    InvalidGroupId,
    /// The session timeout is not between `group.min.session.timeout.ms` and `group.max.session.timeout.ms`.
    InvalidSessionTimeout,
    /// The member's protocol type differs from the group's, or it has no protocol in common with the other members.
    InconsistentGroupProtocol,
    /// The group has no such member. The client must rejoin without a member id.
    UnknownMemberId,
    /// The generation in the request is not the group's current one.
    IllegalGeneration,
    /// The group is rebalancing, and the member must rejoin.
    RebalanceInProgress,
    /// Another member has joined with the same instance id (KIP-345).
    FencedInstanceId,
    /// The client must join again with the member id from the response (KIP-394).
    MemberIdRequired,
    /// The group already has `group.max.size` members (KIP-389).
    GroupMaxSizeReached,
    /// The metadata of an offset is longer than `offset.metadata.max.bytes`.
    OffsetMetadataTooLarge,
    /// There is no such group.
    GroupIdNotFound,
    /// The group has members.
    NonEmptyGroup,
    /// Members of the group are subscribed to the topic (KIP-496).
    GroupSubscribedToTopic,
    /// The transaction in which the offsets are committed has already ended.
    InvalidTxnState,
    /// The epoch in a heartbeat is not the member's epoch. The member must give up all its partitions and rejoin.
    FencedMemberEpoch,
    /// The epoch in an offset commit or fetch is not the member's epoch. The member should retry after its next heartbeat.
    StaleMemberEpoch,
    /// The member that has this instance id has not left.
    UnreleasedInstanceId,
    /// The request's version does not support member epochs.
    UnsupportedVersion,
    /// A streams group's heartbeat has another topology than the group, or tasks that do not exist.
    InvalidRequest,
    /// No tasks can be derived from a streams group's topology.
    StreamsInvalidTopology,
}
