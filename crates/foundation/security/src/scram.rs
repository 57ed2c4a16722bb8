//! SCRAM (RFC 5802, RFC 7677), without channel binding. Neither side sends the password, and each proves that it knows it.
//!
//! A broker parses the client's [`ClientFirst`] message, looks up the user, and responds with the result of [`ClientFirst::challenge`].
//! [`AwaitingClientFinal::finish`] verifies the client's final message. [`Client`] implements the client side.

mod client;
mod message;
mod server;

pub use client::{AwaitingServerFinal, Client};
pub use server::{AwaitingClientFinal, ClientFirst};

/// A SCRAM message is malformed, or its proof is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ScramError(pub &'static str);
