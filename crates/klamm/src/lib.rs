//! Klamm: a Kafka-compatible broker in one binary, and the library to embed it.
//!
//! ```no_run
//! # async fn example() -> Result<(), klamm::StartError> {
//! let config = klamm::Config { listen: "127.0.0.1:0".to_owned(), data: "/tmp/klamm".into(), ..Default::default() };
//! let klamm = klamm::Klamm::start(config, klamm::Env::os()).await?;
//! println!("any Kafka client connects to {}", klamm.address());
//! klamm.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! Code map: [`Klamm`] starts and stops a broker; a process may have several. `config` reads the settings. `stores`
//! is the only module that names concrete backends. `service` connects the network to the broker. `watch` checks the
//! disk's space; `below` tells metrics of it, and of the stores. `issuer` knows whose tokens are believed. `tuning` applies what is configured while the broker runs.

mod below;
mod certificates;
pub mod config;
pub mod embedded;
mod issuer;
mod node;
mod service;
#[cfg(feature = "sql")]
pub mod sql;
pub mod storage;
mod stores;
mod tuning;
mod watch;

pub use certificates::{CertificateError, between_brokers};
pub use config::Config;
pub use klamm_client as client;
pub use klamm_env::Env;
pub use node::{Klamm, StartError};
pub use stores::{Connect, PlanError, StoreError};
