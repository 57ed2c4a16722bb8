//! The TCP server: framing, pipelining, limits and shutdown. This crate knows nothing of Kafka's protocol except the four-byte length
//! prefix of a frame.
//!
//! Contract: the frames of a connection reach [`Session::call`] in order of arrival, and the responses are sent in the same order. A call
//! that may overlap runs concurrently with adjacent calls that may overlap too. Any other call runs alone. [`Limits`] bounds every wait and
//! every buffer. Nothing is allocated for data that a peer has only announced.

mod accept_loop;
mod calls;
mod close_reason;
mod connection;
mod counters;
mod framer;
mod limits;
mod memory;
mod outgoing;
mod registry;
mod server;
mod service;
mod signals;

pub use accept_loop::serve_connections;
pub use counters::Counts;
#[cfg(feature = "pieces")]
pub use framer::pieces::frames;
pub use limits::Limits;
pub use server::Server;
pub use service::{Call, ConnectionInfo, Response, ResponseFuture, Service, Session};
