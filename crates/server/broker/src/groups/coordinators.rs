//! Submits commands to the two machines of a shard that holds groups and transactional ids.

use klamm_coordinators::{Coordinators, GroupOrTransaction};
use klamm_group::{Command as GroupCommand, Reply as GroupReply};
use klamm_shard::{Shard, ShardError};
use klamm_transaction::{Command as TransactionCommand, Reply as TransactionReply};

/// Sends a command to a shard's group machine, and returns its reply.
pub(crate) async fn submit_group_command(
    shard: &Shard<Coordinators>,
    command: GroupCommand,
) -> Result<GroupReply, ShardError> {
    match shard.submit_one(GroupOrTransaction::Group(command)).await? {
        GroupOrTransaction::Group(reply) => Ok(reply),
        GroupOrTransaction::Transaction(_) => unreachable!("each machine replies to its own commands"),
    }
}

/// Sends a command to a shard's transaction machine, and returns its reply.
pub(crate) async fn submit_transaction_command(
    shard: &Shard<Coordinators>,
    command: TransactionCommand,
) -> Result<TransactionReply, ShardError> {
    match shard.submit_one(GroupOrTransaction::Transaction(command)).await? {
        GroupOrTransaction::Transaction(reply) => Ok(reply),
        GroupOrTransaction::Group(_) => unreachable!("each machine replies to its own commands"),
    }
}
