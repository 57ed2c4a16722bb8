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
//! These items are from the crate `klamm-node`. A program that depends on that one builds none of the command line's libraries.

#[cfg(feature = "sql")]
pub use klamm_node::sql;
pub use klamm_node::{Config, Env, Klamm, StartError, client, embedded};
