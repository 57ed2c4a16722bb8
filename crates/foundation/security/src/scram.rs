//! SCRAM (RFC 5802, RFC 7677), without channel binding. Neither end sends the password, and each proves that it knows it.
//!
//! A broker reads the client's [`First`] message, looks the user up, and sends what [`First::challenge`] gives. [`Pending::finish`] checks the
//! client's last message. The other end is a [`Client`].

mod client;
mod message;
mod server;

pub use client::{Client, Proving};
pub use server::{First, Pending};

/// A message that is none, or proves nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Refused(pub &'static str);
