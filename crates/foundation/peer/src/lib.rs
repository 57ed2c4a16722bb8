//! Calls between the brokers of a cluster. A service declares its calls with [`calls!`]. The transport below it sees only a number, a body
//! and a time limit, and returns bytes or a [`Refusal`].
//!
//! [`Peers`] is the client, and [`PeerServer`] is the server. Both sides first prove that they know the cluster's secret. This crate
//! neither encrypts nor signs the bytes after that, so brokers must reach each other over a network that they trust.
//!
//! Contract: a call is handled at most once. [`PeerError`] shows whether a failed call may have been handled. No call is handled
//! between two sides that are bound to different clusters ([`ClusterBinding`]).

mod call;
mod crash;
mod error;
mod frame;
mod handler;
mod handshake;
mod limits;
mod line;
mod member;
mod peers;
pub mod phase;
mod room;
mod secret;
mod server;
mod serving;
mod shared_port;
mod stream;
#[cfg(test)]
mod tests;

pub use call::{Call, Raw, Repeated, serve};
pub use crash::{Crash, CrashDetector};
pub use error::{PeerError, Refusal, TransportError, UnknownKind, Unreachable};
pub use handler::{PeerHandler, Response};
pub use limits::Limits;
pub use member::{ClusterBinding, Member, PeerAddress, UNASSIGNED_ID};
pub use peers::{Peers, PendingCall};
pub use secret::Secret;
pub use server::PeerServer;
pub use shared_port::SharedPort;
