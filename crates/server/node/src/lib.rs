//! Klamm's broker as a library. The crate `klamm` re-exports the part that the manual shows, and adds the command line, for which the
//! other items are public.
//!
//! Code map: [`Klamm`] starts and stops a broker; a process may have several. `config` reads the settings. `stores` is the only module that
//! names concrete backends. `service` connects the network to the broker. `watch` checks the free disk space, and `storage_metrics` reports
//! it. `jwks` fetches the keys that verify tokens. `dynamic_config` applies configuration changes while the broker runs. [`recovery`]
//! repairs the data directories of a stopped broker. [`dev`] runs brokers for tests, and `faults` injects failures into their requests.

mod certificates;
pub mod config;
pub mod dev;
mod dynamic_config;
pub mod embedded;
mod faults;
mod filter_schemas;
mod http_client;
#[cfg(feature = "iceberg")]
mod iceberg;
mod jwks;
mod listen_hint;
mod logins;
mod memory;
mod mirror_tokens;
mod node;
mod oidc;
mod process;
pub mod recovery;
mod seed;
mod service;
#[cfg(feature = "sql")]
pub mod sql;
pub mod storage;
mod storage_metrics;
mod stores;
mod watch;

pub use certificates::{CertificateError, between_brokers, certificate_expiries};
pub use config::Config;
pub use klamm_client as client;
pub use klamm_env::Env;
/// The codec of Kafka's protocol, for proxies, analyzers and tests. `Decoder` reads, and `Encoder` writes.
///
/// ```
/// use klamm_node::protocol::{Decode, Decoder, HeartbeatRequest, decode_request_header, encode_request_frame};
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
pub use seed::Seed;
pub use stores::{Connect, PlanError, StoreError};
