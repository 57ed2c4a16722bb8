//! The errors of a member: failures to load a shard, refused calls, and fatal errors.

use klamm_cluster::UnsupportedLevel;
use klamm_machine::Corrupt;
use klamm_model::BrokerId;
use klamm_peer::{PeerError, UnknownKind};
use klamm_shard::{FollowError, Halt, ShardError};
use klamm_store::Fault;

use crate::OpenError;

/// The reason why a starting broker can't load a shard, or can't use the metadata in shard 0.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The shard halted while it loaded.
    #[error("{0}")]
    Halted(Halt),
    /// The metadata can't be read, and a retry would not help.
    #[error("{0}")]
    Unreadable(FollowError),
    /// This broker does not support the cluster's format level.
    #[error("{0}")]
    Unsupported(UnsupportedLevel),
    /// The metadata's store has no space for the registration.
    #[error("its disk has no storage space")]
    DiskFull,
    /// The controller's response to the registration can't be decoded.
    #[error("a call between brokers: {0}")]
    BadResponse(Corrupt),
}

impl LoadError {
    /// Classifies the error, which decides the advice for the operator. Data that is unusable for any other reason counts as damaged.
    pub fn fault(&self) -> Fault {
        match self {
            Self::DiskFull => Fault::Full,
            Self::Halted(halt) => halt.fault().unwrap_or(Fault::Damaged),
            Self::Unreadable(error) => error.fault,
            Self::Unsupported(error) => Fault::undecodable(error.level > *error.supported.end()),
            Self::BadResponse(corrupt) => Fault::undecodable(corrupt.is_newer()),
        }
    }
}

/// The reason why a member refuses a call. The caller receives only the text.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ServeError {
    #[error("a call between brokers: {0}")]
    BadRequest(#[from] Corrupt),
    #[error("{0}")]
    BadRegistration(Corrupt),
    #[error(transparent)]
    UnknownKind(#[from] UnknownKind),
    #[error("this broker is not the controller")]
    NotController,
    /// Brokers of all releases recognize this text, so it must not change. See [`is_peer_stopping`].
    #[error("this broker ends")]
    Stopping,
    #[error("{0}")]
    Unsupported(UnsupportedLevel),
    #[error("the broker has withdrawn")]
    Withdrawn,
    #[error("its disk is full")]
    DiskFull,
    #[error(transparent)]
    Shard(#[from] ShardError),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

/// Returns whether the peer refused a call because it is stopping, and so will not become the controller.
pub(crate) fn is_peer_stopping(error: &PeerError) -> bool {
    matches!(error, PeerError::Refused(refusal) if refusal.is(&ServeError::Stopping))
}

/// The reason why a broker can't stay in its cluster.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FatalError {
    #[error(transparent)]
    Open(#[from] OpenError),
    /// A later release wrote the metadata.
    #[error("the cluster's metadata can't be read: {0}")]
    Unreadable(FollowError),
    #[error("{0}")]
    Unsupported(UnsupportedLevel),
    #[error("another broker, at {peer}, has taken the id {id}")]
    IdTaken { id: BrokerId, peer: String },
    /// Shard 0 halted while this broker took it over.
    #[error("shard 0 halted: {0}; see `klamm storage check`")]
    Halted(Halt),
}

#[cfg(test)]
#[test]
fn recognizes_the_released_refusal_of_a_stopping_broker() {
    let refused = |text: &str| PeerError::Refused(klamm_peer::Refusal::new(text));
    assert!(is_peer_stopping(&refused("this broker ends")));
    assert!(!is_peer_stopping(&refused("this broker is not the controller")));
}

#[cfg(test)]
#[test]
fn load_errors_are_classified() {
    use klamm_model::FormatLevel;

    let unsupported =
        |level, supported| LoadError::Unsupported(UnsupportedLevel { level, supported }).fault();
    let (first, second) = (FormatLevel::OLDEST_SERVED, FormatLevel::NEWEST);
    assert_eq!(unsupported(second, first..=first), Fault::TooNew);
    assert_eq!(unsupported(first, second..=second), Fault::Damaged);
    assert_eq!(LoadError::DiskFull.fault(), Fault::Full);
}
