//! The errors of requests to a cluster's brokers.

use super::connection::ConnectError;
use crate::rest::RestError;

/// Why a command of the `klamm` program did not succeed.
#[derive(Debug, thiserror::Error)]
pub enum ProgramError {
    #[error("`klamm cluster {0}` has not finished")]
    Unfinished(&'static str),
    #[error("`klamm cluster {0}` failed: {1}")]
    Failed(&'static str, String),
}

/// Why a pass did not get the brokers' overview or format level.
#[derive(Debug, thiserror::Error)]
pub enum Unavailable {
    #[error("none is ready")]
    NoBrokerReady,
    #[error("the brokers are changing")]
    BrokersChanging,
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Rest(#[from] RestError),
    #[error(transparent)]
    Program(ProgramError),
}
