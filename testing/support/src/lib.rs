//! Helpers for the tests and tools of several crates: `klamm` as a child process, databases ([`servers`]), a proxy that loses
//! answers, a mock of HTTP services, tokens for logins, temporary folders, and a word for tests that can't run where they are.
//!
//! Invariant: a process ends with its value, a folder goes with its value.
#![allow(clippy::disallowed_methods, reason = "it drives real processes and makes real folders")]

pub mod http_mock;
mod issuer;
mod not_run;
mod process;
mod proxy;
mod repository;
mod search_path;
pub mod servers;
mod temp;

pub use issuer::Issuer;
pub use not_run::not_run;
pub use process::{Process, address_in, command};
pub use proxy::Proxy;
pub use repository::in_repository;
pub use rustix::process::Signal;
pub use search_path::find_program;
pub use temp::TempDir;
