//! Why a call failed.

/// Why a call failed. It says whether the peer can have carried it out.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The call never left: it was not carried out, and may be made again.
    #[error("not sent to {0}")]
    NotSent(String),
    /// The call left, and no answer came: it may have been carried out, or may still be.
    #[error("no response from {0}")]
    Unanswered(String),
    /// The peer's handler refused the call, with this reason.
    #[error("{0}")]
    Refused(String),
}
