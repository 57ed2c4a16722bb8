//! Errors of calls between replicas. A caller on another broker gets only the message, so the messages are part of the protocol.

use std::{error::Error, io};

use klamm_machine::Corrupt;
use klamm_model::BrokerId;
use klamm_peer::{PeerError, UnknownKind};
use klamm_store_remote::Failure;
use tokio::task::JoinError;

/// Why a replica did not serve a call, or got no response to its own.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplicaError {
    #[error("a call between replicas: {0}")]
    BadRequest(#[from] Corrupt),
    #[error(transparent)]
    UnknownKind(#[from] UnknownKind),
    #[error("another broker was here before; the caller does not know yet")]
    WrongDisk,
    #[error("this broker has ended")]
    Stopped,
    #[error("it has no leader")]
    NoLeader,
    /// This replica was deleted and recreated, and may not vote until a leader has sent it the entries that it had before.
    #[error("this broker had a replica, gave it up, and has not caught up since")]
    BlankReplica,
    #[error("the candidate lacks entries that this replica may have acknowledged")]
    CandidateBehind,
    #[error("the caller's broker does not serve, so another one should lead")]
    Barred,
    #[error("the caller's disk was given up as lost")]
    GivenUp,
    #[error(
        "its leader lacks committed entries, so other disks have lost writes that were durable. Copy this data folder first, because \
         it may have records that the cluster lost"
    )]
    Diverged,
    #[error("the value is not there any more")]
    ValueGone,
    /// One value of a batch no longer exists.
    #[error("a value is not there any more")]
    BatchValueGone,
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    Membership(#[from] MembershipError),
    /// An error of `openraft`, which has a type for each operation.
    #[error("{0}")]
    Raft(Box<dyn Error + Send + Sync>),
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The task that served the call panicked or was cancelled.
    #[error(transparent)]
    Task(#[from] JoinError),
    /// A storage operation that the call depends on has failed.
    #[error("{}", .0.text)]
    Store(Failure),
}

/// Why a follower did not install a snapshot. The leader retries.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SnapshotError {
    #[error("a snapshot of replicas: {0}")]
    BadRequest(Corrupt),
    #[error("another snapshot is being taken in")]
    InProgress,
    #[error("a value went while others were copied")]
    ValueGone,
    #[error("a value has another size than the snapshot says")]
    SizeMismatch,
    #[error("a value ended before its end")]
    Truncated,
    #[error("the disk has no space for the values")]
    DiskFull,
}

/// Why a disk may not join or leave a cluster.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MembershipError {
    #[error("this broker has a cluster")]
    AlreadyMember,
    #[error("this broker is about to join another cluster")]
    AlreadyPromised,
    #[error(
        "the cluster knows another disk as that of broker {broker}, at {address}; start the broker with the data folder that it had. If \
         that is lost: klamm cluster replace-disk {broker}"
    )]
    DuplicateBroker { broker: BrokerId, address: String },
    #[error("broker {0} is the last that stays")]
    LastBroker(BrokerId),
    #[error("broker {0} runs, and has its disk; use `klamm cluster remove` instead")]
    DiskNotLost(BrokerId),
    #[error(
        "broker {0} does not answer, and has the only replica of its partitions of topics with replication factor 1, if there are any; \
         start it, so that they can be copied. To give up their records instead: klamm cluster replace-disk {0} --no-wait"
    )]
    OnlyReplica(BrokerId),
    #[error("broker {0} stays in the cluster: {reasons}. --allow-outage removes it anyway", reasons = .1.join("; "))]
    HarmfulRemoval(BrokerId, Vec<String>),
    #[error("shard {0} has a quorum")]
    HasQuorum(u32),
    #[error("broker {0} does not respond, so its removal goes on; start it first")]
    StaysOnlyIfRunning(BrokerId),
    #[error("it has left the cluster; start it with an empty data directory to add it again")]
    HasLeft,
    /// The leader of the metadata group refused the change with this message.
    #[error("{0}")]
    Refused(String),
}

impl ReplicaError {
    pub(crate) fn raft(error: impl Error + Send + Sync + 'static) -> Self {
        Self::Raft(Box::new(error))
    }
}

/// Returns the error that every operation gets after the replicas have been closed.
pub(crate) fn closed() -> Failure {
    Failure { text: "the replicas are closed".to_owned(), refused: true }
}

impl From<Failure> for ReplicaError {
    fn from(failure: Failure) -> Self {
        Self::Store(failure)
    }
}

#[test]
fn wrapped_errors_keep_their_texts() {
    let errors: [ReplicaError; 5] = [
        closed().into(),
        PeerError::NotSent(klamm_peer::Unreachable::UnknownDisk(1)).into(),
        ReplicaError::raft(io::Error::other("the disk is full")),
        MembershipError::LastBroker(3).into(),
        SnapshotError::InProgress.into(),
    ];
    let texts = [
        "the replicas are closed",
        "not sent to the broker with disk 0000000000000001: it is unknown",
        "the disk is full",
        "broker 3 is the last that stays",
        "another snapshot is being taken in",
    ];
    assert_eq!(errors.map(|error| error.to_string()), texts);
}
