//! A Kafka client in Rust. It reads and writes all of Kafka's compression codecs without C code. Only two features compile C:
//! `tls` (the ciphers of rustls), and `libzstd` (a faster Zstandard, with levels).
//! It works with any broker that speaks the Kafka protocol. Klamm's command line, HTTP and gRPC use it, too.
//!
//! Contract: each connection negotiates its versions and uses the highest common one. Every wait has a
//! deadline. Until then, temporary errors are retried with backoff. The logic in these modules is pure and has no
//! I/O: [`partitioner`], [`assignor`], [`accumulator`], [`backoff`], `refused`, `versions`, `metadata`, `decode`.
//!
//! Code map: [`Client`] finds brokers, leaders and coordinators. [`Producer`] batches and sends records.
//! [`Fetcher`] reads partitions. [`GroupConsumer`] reads as a member of a classic or consumer group, and
//! [`ShareConsumer`] as one of a share group. `admin` contains the administrative calls.
//!
//! ```no_run
//! use klamm_client::{At, Client, Fetcher, Isolation, Options, Origin, Producer, ProducerOptions, Record};
//!
//! # async fn run() -> klamm_client::Result<()> {
//! let client = Client::new(klamm_env::Env::os(), Options::default());
//! let mut producer = Producer::start(client.clone(), ProducerOptions::default(), |delivery| {
//!     println!("{}: {:?}", delivery.of, delivery.outcome);
//! }).await?;
//! producer.send("orders", None, &Record::new("2 kg of apples").key("alice"), Origin::default()).await?;
//! producer.finish().await?;
//!
//! let partitions = client.partitions("orders", None).await?;
//! let begin = client.offsets(&partitions, At::Earliest, true).await?;
//! let mut fetcher = Fetcher::new(client, Isolation::ReadCommitted, begin);
//! for fetched in fetcher.poll().await? {
//!     println!("{} records of {}", fetched.records.len(), fetched.of);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Not supported: fetch sessions, subscriptions by pattern, other assignment strategies than `range` in the classic protocol, and topic ids in
//! offset commits (v10).

#![allow(clippy::needless_update, reason = "the protocol's messages gain fields with new versions")]

pub mod accumulator;
mod admin;
pub mod assignor;
pub mod backoff;
mod client;
mod connection;
mod coordinator;
mod decode;
mod deletion;
mod direct;
mod error;
mod extension;
mod fetcher;
mod filtering;
mod group;
mod heartbeats;
pub mod json;
mod login;
mod membership;
mod metadata;
mod offsets;
pub mod partitioner;
mod producer;
mod producer_id;
mod record;
mod refused;
mod registry;
mod sender;
mod share;
mod suspects;
mod tail;
mod transaction;
mod versions;

pub use admin::Effect;
pub use admin::{
    BrokerFeature, ConfigChange, ConfigEntry, ConfigOwner, FeatureLevels, GroupDetails, GroupOffset,
    GroupType, Lag, ListedGroup, ListedTransaction, ListedUser, MemberDetails, NewTopic, OffsetReset,
    OpenTransaction, Place, ShareOffset, StreamsMember, StreamsTask, StreamsTopology, Subtopology,
    TransactionDescription,
};
pub use client::{Client, Options};
pub use connection::Answer;
pub use error::{Error, Result};
pub use extension::JsonRequest;
pub use fetcher::{Fetched, Fetcher, Isolation};
pub use group::{GroupConsumer, GroupEvent, GroupMetadata, GroupOptions, GroupProtocol};
pub use klamm_filter::{Filter, FilterError};
pub use klamm_kerberos::{CredentialSource, Initiator};
pub use klamm_protocol::PrivateApiKey;
pub use klamm_protocol::{ApiKey, ErrorCode};
pub use klamm_records::{Codec, Compression};
#[cfg(feature = "tls")]
pub use klamm_tls::{BadPem, Connector, Identity, Trust};
pub use login::{Login, TokenSource};
pub use metadata::{Broker, Metadata, Partition, Topic};
pub use offsets::At;
pub use producer::{Acks, Delivery, Producer, ProducerOptions, Summary};
pub use record::{Header, Origin, Record, TopicPartition};
pub use share::{Acknowledged, Acknowledgement, AcquireMode, ShareConsumer, ShareOptions, ShareRecord};
