//! The errors of a sync round, which both the controller's periodic task and its API calls use.

use klamm_broker::mirror::ChangeError;

use crate::source::{self, ClusterIdMismatch, InvalidSource};

/// Why a round, or one of its steps, failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SyncError {
    #[error(transparent)]
    Roles(#[from] klamm_api::access::Error),
    /// A request to the source failed.
    #[error("{}", source::describe_error(.0))]
    Source(klamm_client::Error),
    /// A request to this cluster failed.
    #[error(transparent)]
    Target(klamm_client::Error),
    /// This cluster's metadata can't be changed.
    #[error(transparent)]
    Host(#[from] ChangeError),
    #[error(transparent)]
    InvalidSource(#[from] InvalidSource),
    #[error(transparent)]
    WrongCluster(#[from] ClusterIdMismatch),
    #[error("the source does not respond")]
    TimedOut,
    #[error("the mirror is stopped")]
    Stopped,
}
