//! Producer ids. Shard 0 reserves them in blocks, and this module hands them out from memory. A stop loses the unused
//! rest of a block.

use std::ops::Range;

use klamm_cluster::{Cluster, Command, Reply};
use klamm_model::ProducerId;
use klamm_protocol::ErrorCode;
use tokio::sync::Mutex;

use crate::{Broker, request::errors};

/// Ids in a block, as in Kafka.
const BLOCK: i64 = 1000;

/// The block in use.
#[derive(Default)]
pub(crate) struct ProducerIds(Mutex<Range<ProducerId>>);

impl ProducerIds {
    /// Nobody has an id from here on: this broker is the only one that gives them out.
    pub(crate) async fn unused(&self, image: &Cluster) -> ProducerId {
        let block = self.0.lock().await;
        if block.is_empty() { image.next_producer_id() } else { block.start }
    }
}

impl Broker {
    /// A producer id that nobody ever had.
    pub(crate) async fn producer_id(&self) -> Result<ProducerId, ErrorCode> {
        let mut block = self.producer_ids.0.lock().await;
        if block.is_empty() {
            let first = match (self.local_shards.cluster(), self.local_shards.peers()) {
                (Err(_), Some(others)) => {
                    let image = self.local_shards.image.load();
                    others.producer_ids(&image).await.map_err(|_| ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)?
                }
                _ => self.reserve_producer_ids().await?,
            };
            *block = first..first + BLOCK;
        }
        Ok(block.next().expect("the block is not empty"))
    }

    /// Has shard 0, which is served here, set a block aside: its first id.
    pub(crate) async fn reserve_producer_ids(&self) -> Result<ProducerId, ErrorCode> {
        let cluster = self.local_shards.cluster().map_err(|error| errors::of_shard(&error))?;
        let asked = cluster.ask(Command::ReserveProducerIds { count: BLOCK }).await;
        match asked.map_err(|error| errors::of_shard(&error))? {
            Reply::ProducerIds(first) => Ok(first),
            _ => Err(ErrorCode::KAFKA_STORAGE_ERROR),
        }
    }
}
