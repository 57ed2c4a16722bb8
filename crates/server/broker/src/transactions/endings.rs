//! Notifies the participants in one shard that a transaction has ended, either locally or through the broker that owns the shard.

use std::time::Duration;

use futures_util::future::join_all;
use klamm_cluster::Cluster;
use klamm_group::{Command as GroupCommand, Request, Transaction};
use klamm_model::PartitionId;
use klamm_partition::{Command, EndTransactionError, Reply};
use klamm_peer::Refusal;
use klamm_shard::{Ack, ShardError};

use crate::{
    LocalShards,
    cluster::{
        calls::{EndTransaction, EndTransactionRequest},
        effects::EffectError,
    },
    groups::coordinators::submit_group_command,
};

/// The timeout of a call to another broker.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);

impl LocalShards {
    /// Delivers a transaction's outcome to its participants in one shard. Repeating the call is harmless.
    pub(super) async fn end_transaction(
        &self,
        image: &Cluster,
        endings: &EndTransactionRequest,
    ) -> Result<(), EffectError> {
        if self.serves(endings.shard) {
            return self.end_transaction_locally(endings).await;
        }
        let (owner, _) = image.owner(endings.shard).ok_or(EffectError::NoOwner)?;
        let peers = self.peers().ok_or(EffectError::NoOwner)?;
        Ok(peers.call_or_relay(EndTransaction, image, owner, endings, CALL_TIMEOUT).await?)
    }

    async fn end_transaction_locally(&self, endings: &EndTransactionRequest) -> Result<(), EffectError> {
        let EndTransactionRequest { shard, ending, partitions, groups } = endings;
        // The producer's next transaction waits for these writes.
        let _held = self.held_clients().hold("");
        let transaction = Transaction { producer: ending.producer_id, number: ending.number.unwrap_or(0) };
        if !groups.is_empty() {
            let shard = self.groups().get(shard).cloned().ok_or(ShardError::NotServing)?;
            let mut writes = Vec::new();
            for group in groups {
                let group = group.as_ref().into();
                let request = Request::EndTransaction { group, transaction, commit: ending.commit };
                writes.push(submit_group_command(&shard.shard, GroupCommand { epoch: None, request }));
            }
            for reply in join_all(writes).await {
                if reply? != klamm_group::Reply::Done {
                    return Err(EffectError::Full);
                }
            }
        }
        if partitions.is_empty() {
            return Ok(());
        }
        let shard = self.shard(*shard).ok_or(ShardError::NotServing)?;
        let end = |partition: &PartitionId| Command::End { partition: *partition, ending: *ending };
        let replies = shard.shard.submit(partitions.iter().map(end).collect(), Ack::Durable).await?;
        for (partition, reply) in partitions.iter().zip(replies) {
            match reply {
                Reply::Ended(Ok(())) => {}
                Reply::Ended(Err(EndTransactionError::Unreserved)) => {
                    self.reserve_offsets(*partition).await?;
                    return Err(EffectError::TimedOut);
                }
                Reply::Full => return Err(EffectError::Full),
                // The partition was deleted or is moving to another shard. The metadata will soon show which.
                _ => return Err(EffectError::Shard(ShardError::NotServing)),
            }
        }
        Ok(())
    }

    /// Serves [`EndTransaction`].
    pub(crate) async fn serve_end_transaction(&self, endings: EndTransactionRequest) -> Result<(), Refusal> {
        Ok(self.end_transaction_locally(&endings).await?)
    }
}
