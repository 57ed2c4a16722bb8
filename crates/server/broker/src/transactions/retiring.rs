//! Retires the producer ids of a rescued coordinator (`docs/adr/0105`). Its lost entries may have given out later epochs and transaction
//! numbers, so a new transaction with the same producer id could join one that is still open, and commit it.

use klamm_coordinators::GroupOrTransaction;
use klamm_model::ProducerId;
use klamm_shard::{Ack, ShardError};
use klamm_transaction::{Command, Reply, Request, TransactionalId};

use crate::GroupShard;

const IDS_PER_WRITE_MAX: usize = 1000;

impl GroupShard {
    /// Retires the producers of all transactional ids. An id that still sends markers takes no request until it is retired too.
    ///
    /// # Errors
    /// If the shard does not serve. It must then take no clients.
    pub async fn retire_producers(&self) -> Result<(), ShardError> {
        let image = self.image();
        let in_use = image
            .transactions
            .iter()
            .filter(|(_, known)| known.producer.can_write() || known.stage.awaits_markers());
        self.outdated_ids.lock().extend(in_use.map(|(id, known)| (id.clone(), known.producer.id)));
        self.retire_remaining().await.map(drop)
    }

    /// Continues [`Self::retire_producers`], and returns whether it is complete.
    pub(crate) async fn retire_remaining(&self) -> Result<bool, ShardError> {
        let outdated = Vec::from_iter(self.outdated_ids.lock().clone());
        for ids in outdated.chunks(IDS_PER_WRITE_MAX) {
            self.retire(ids).await?;
        }
        Ok(self.outdated_ids.lock().is_empty())
    }

    /// Continues [`Self::retire_producers`] for one id, and returns whether that takes requests.
    pub(super) async fn retire_if_outdated(&self, id: &str) -> Result<bool, ShardError> {
        let Some(producer_id) = self.outdated_ids.lock().get(id).copied() else { return Ok(true) };
        self.retire(&[(id.into(), producer_id)]).await?;
        Ok(!self.outdated_ids.lock().contains_key(id))
    }

    async fn retire(&self, ids: &[(TransactionalId, ProducerId)]) -> Result<(), ShardError> {
        let commands = ids
            .iter()
            .cloned()
            .map(|(id, producer_id)| Command { id, request: Request::Retire { producer_id } });
        let replies =
            self.shard.submit(commands.map(GroupOrTransaction::Transaction).collect(), Ack::Durable).await?;
        let mut outdated = self.outdated_ids.lock();
        for ((id, _), reply) in ids.iter().zip(replies) {
            if reply == GroupOrTransaction::Transaction(Reply::Done) {
                outdated.remove(id);
            }
        }
        Ok(())
    }
}
