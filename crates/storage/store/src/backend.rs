//! A store that one URL names, such as `s3://bucket/prefix`: one client for all shards.

use std::sync::Arc;

use async_trait::async_trait;
use klamm_model::ShardId;

use crate::{Blobs, Driver, Pace, Replication, Usage};

/// Why a store can't be used. The text is one line for the person who chose the store; it holds no secrets.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConnectError {
    /// The store does not answer now. Trying again can help.
    #[error("{0}")]
    Unreachable(String),
    /// The store refuses, or is not safe for this use: a wrong password, a bucket that is not there, a server that may lose
    /// what it acknowledged. Somebody has to change the configuration.
    #[error("{0}")]
    Refused(String),
}

/// A store of journals and of named values.
#[async_trait]
pub trait Backend: Send + Sync + 'static {
    /// Whether the store can be reached, accepts the credentials, and keeps what it acknowledges. Creates what the store needs
    /// before its first use (tables, for example). May be repeated.
    async fn check(&self) -> Result<(), ConnectError>;
    /// The journal of a shard. Every call gives another client of the same journal.
    fn driver(&self, shard: ShardId) -> Arc<dyn Driver>;
    /// How often a journal here wants to be written to.
    fn pace(&self) -> Pace {
        Pace::DATABASE
    }
    /// The named values.
    fn blobs(&self) -> Arc<dyn Blobs>;

    /// The copies of a shard, if the store keeps them on the disks of brokers.
    fn replication(&self, _: ShardId) -> Option<Arc<dyn Replication>> {
        None
    }

    /// The requests that were sent to the store. None where they cost nothing.
    fn usage(&self) -> Option<Arc<Usage>> {
        None
    }

    /// Ends what the store does by itself. What it acknowledged is durable without that.
    async fn close(&self) {}
}
