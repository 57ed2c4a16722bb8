//! The append path: from a shard's journal entry to its acknowledgement.
//!
//! | step | broker | code |
//! |---|---|---|
//! | 1. Find the group's replica on this broker, or else its other brokers | owner | `router.rs` |
//! | 2. Propose the entry as a command, and forward it if another replica leads | owner | `proposal.rs` |
//! | 3. Encode Raft's entries as a record of the shared log | leader | `group_log/append.rs` |
//! | 4. Write and sync the record, together with those of other groups | leader | `log/append.rs`, `log/writer.rs` |
//! | 5. Send the entries to the followers, at the same time as step 4 | leader | `pipeline.rs`, `network.rs` |
//! | 6. Run steps 3 and 4, and respond | followers | `follower.rs` |
//! | 7. Apply the command once a majority has synced it, and return its outcome | leader | `machine.rs` |
//! | 8. Acknowledge the entry to the shard | owner | this file |
//!
//! `openraft` calls steps 3, 5 and 7. With `acks=1`, `early_ack.rs` also signals the shard in step 4, between the write and the sync.

use std::{pin::pin, sync::Arc};

use klamm_store::{Name, PutError, Value, Written};

use crate::{
    command::{Command, Outcome, ValueName},
    early_ack::EarlyAck,
    node::Node,
    router::Route,
    shard::Shard,
};

/// Puts a journal entry or head marker unless its name exists, and returns once the command is committed.
pub(crate) async fn put_if_absent(
    node: &Arc<Node>,
    shard: &Shard,
    name: Name,
    value: Value,
    written: Written,
) -> Result<(), PutError> {
    let route = node.route(shard.id).await?;
    let command = || Command::Put { name: ValueName::Journal(name), value: value.clone() };
    let early_ack = if written.is_wanted() { EarlyAck::register(&route, name, &value) } else { None };
    let proposal = pin!(route.propose(command()));
    let outcome = match early_ack {
        Some(early_ack) => early_ack.signal_while_proposing(proposal, written).await,
        None => proposal.await,
    };
    let outcome = match (outcome, &route) {
        // The shard's owner goes on serving until the controller has moved the shard to its new replicas.
        (Err(_), Route::Local(group)) if group.is_removed() => {
            Box::pin(async { node.route(shard.id).await?.propose(command()).await }).await?
        }
        (outcome, _) => outcome?,
    };
    outcome_to_put_result(shard, &route, name, &value, outcome)
}

/// Converts the outcome of the committed command into the result of the shard's put.
fn outcome_to_put_result(
    shard: &Shard,
    route: &Route,
    name: Name,
    value: &Value,
    outcome: Outcome,
) -> Result<(), PutError> {
    match outcome {
        Outcome::Done => {
            // Remember these buffers, so that a segment with the same bytes can refer to them instead of replicating them again.
            shard.origins.lock().add(&ValueName::Journal(name), value);
            // Later appends need no forwarding once the shard's owner leads the group.
            route.request_leadership();
            Ok(())
        }
        Outcome::Exists | Outcome::Missing => Err(PutError::Exists),
    }
}
