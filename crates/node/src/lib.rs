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
/// The codec of Kafka's protocol, for proxies, analysers and tests. `Decoder` reads, and `Encoder` writes.
///
/// ```
/// use klamm::protocol::{Decode, Decoder, HeartbeatRequest, decode_request_header, encode_request_frame};
///
/// let request = HeartbeatRequest { group_id: "billing".into(), ..Default::default() };
/// let frame = encode_request_frame(4, 7, Some("tool"), &request)?.concat();
///
/// let mut reader = Decoder::new(&frame[4..]);
/// let header = decode_request_header(&mut reader)?;
/// assert_eq!(header.correlation_id, 7);
/// assert_eq!(HeartbeatRequest::decode_all(reader, header.api_version)?, request);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub mod protocol {
    pub use klamm_protocol::*;
}
pub use node::{Klamm, StartError};
pub use stores::{Connect, PlanError, StoreError};
