//! The errors of requests to a cluster's brokers.

use super::connection::ConnectError;
use crate::rest::RestError;

/// The failure or timeout of a `klamm cluster` command.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    #[error("`klamm cluster {0}` has not finished")]
    TimedOut(&'static str),
    #[error("`klamm cluster {0}` failed: {1}")]
    Failed(&'static str, String),
}

/// The reason that a reconciliation pass could not read the cluster's overview or format level.
#[derive(Debug, thiserror::Error)]
pub enum ObserveError {
    #[error("none is ready")]
    NoBrokerReady,
    #[error("the brokers are changing")]
    BrokersChanging,
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Rest(#[from] RestError),
    #[error(transparent)]
    Cli(CliError),
}
