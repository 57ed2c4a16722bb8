//! Allocates producer ids. Shard 0 reserves them in blocks, and this module hands them out from memory. When the broker stops, the unused
//! ids of its block are lost.

use std::ops::Range;

use klamm_cluster::{Cluster, Command, Reply};
use klamm_model::ProducerId;
use klamm_protocol::ErrorCode;
use tokio::sync::Mutex;

use crate::{ControllerService, request::errors};

/// The number of producer ids in a reserved block, as in Kafka.
const BLOCK_SIZE: i64 = 1000;

/// The unused ids of this broker's current block.
#[derive(Default)]
pub(crate) struct ProducerIds(Mutex<Range<ProducerId>>);

impl ProducerIds {
    /// Returns an id such that no producer has it or a higher one, provided that this broker is the only one that hands out ids.
    pub(crate) async fn first_unused_id(&self, image: &Cluster) -> ProducerId {
        let block = self.0.lock().await;
        if block.is_empty() { image.next_producer_id() } else { block.start }
    }
}

impl ControllerService {
    /// Allocates a producer id that has never been used. If the current block is used up, gets a new one from the controller.
    pub(crate) async fn producer_id(&self) -> Result<ProducerId, ErrorCode> {
        let mut block = self.producer_ids.0.lock().await;
        if block.is_empty() {
            let first = match (self.local_shards.cluster(), self.local_shards.peers()) {
                (Err(_), Some(peers)) => {
                    let image = self.local_shards.image.load();
                    peers
                        .reserve_producer_ids(&image)
                        .await
                        .map_err(|_| ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)?
                }
                _ => self.reserve_producer_ids().await?,
            };
            *block = first..first + BLOCK_SIZE;
        }
        Ok(block.next().expect("the block is not empty"))
    }

    /// Reserves a block of producer ids in shard 0, which this broker must own. Returns the block's first id.
    pub(crate) async fn reserve_producer_ids(&self) -> Result<ProducerId, ErrorCode> {
        let cluster = self.local_shards.cluster().map_err(|error| errors::shard_error_code(&error))?;
        let reply = cluster.submit_one(Command::ReserveProducerIds { count: BLOCK_SIZE }).await;
        match reply.map_err(|error| errors::shard_error_code(&error))? {
            Reply::ProducerIds(first) => Ok(first),
            _ => Err(ErrorCode::KAFKA_STORAGE_ERROR),
        }
    }
}
