//! Helpers for the tests and tools of several crates: brokers as child processes ([`Serve`]), waiting for conditions ([`eventually`]),
//! databases ([`servers`]), a proxy that drops responses, a mock of HTTP services, tokens for logins, temporary directories, and a
//! notice for tests that can't run on this machine.
//!
//! Invariant: dropping a value kills its process and removes its directory.
#![allow(clippy::disallowed_methods, reason = "it drives real processes and makes real folders")]

mod broker;
pub mod http_mock;
mod issuer;
mod not_run;
mod process;
mod proxy;
mod repository;
mod search_path;
pub mod servers;
mod temp;
mod wait;

pub use broker::{Broker, Launched, Serve, free_address};
pub use issuer::Issuer;
pub use not_run::not_run;
pub use process::{Process, address_in, command};
pub use proxy::Proxy;
pub use repository::in_repository;
pub use rustix::process::Signal;
pub use search_path::find_program;
pub use temp::TempDir;
pub use wait::{SETTLE_LIMIT, eventually, poll, wait_for, wait_until, watch};
