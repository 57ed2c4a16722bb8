//! The reasons for closing a connection.

use std::{borrow::Cow, fmt};

use crate::{
    counters::{Counters, add},
    framer::BadLength,
};

/// The reason why a connection is closed.
#[derive(Debug)]
pub(crate) enum CloseReason {
    PeerClosed,
    BadLength(BadLength),
    Slow,
    Idle,
    Stalled,
    Service(Cow<'static, str>),
    Shutdown,
}

impl CloseReason {
    /// Returns whether the peer is given time to read its last responses before the socket is dropped.
    pub(crate) fn should_linger(&self) -> bool {
        matches!(self, Self::Service(_) | Self::Shutdown)
    }

    pub(crate) fn count(&self, counters: &Counters) {
        match self {
            Self::BadLength(_) => add(&counters.closed_bad_length, 1),
            Self::Slow => add(&counters.closed_slow, 1),
            Self::Idle | Self::Stalled => add(&counters.closed_idle, 1),
            Self::Service(_) => add(&counters.closed_by_service, 1),
            Self::PeerClosed | Self::Shutdown => {}
        }
    }
}

impl fmt::Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PeerClosed => write!(f, "the peer closed it"),
            Self::BadLength(length) => write!(f, "{length}"),
            Self::Slow => write!(f, "a frame did not come in time"),
            Self::Idle => write!(f, "idle"),
            Self::Stalled => write!(f, "the peer does not read responses"),
            Self::Service(reason) => f.write_str(reason),
            Self::Shutdown => write!(f, "the server stops"),
        }
    }
}
