//! `/api/v1/transactions`: aborts an open transaction. The request identifies it by its producer and its first offset in a partition, so
//! that a late request does not abort the producer's next transaction.

use axum::http::StatusCode;
use klamm_broker::{Operation, Resource, audit};
use klamm_client::TopicPartition;
use klamm_security::ANY;
use serde::Deserialize;
use utoipa::ToSchema;

use super::Body;
use crate::{caller::AnyCaller, problem::Problem};

/// An open transaction, as a group's diagnosis identifies it.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = TransactionAbort)]
pub(super) struct Abort {
    /// A topic that the transaction has written to.
    topic: String,
    /// The partition.
    #[schema(minimum = 0)]
    partition: i32,
    /// The producer id.
    producer: i64,
    /// The transaction's first offset in the partition.
    offset: i64,
}

/// Abort an open transaction in all its partitions, and fence its producer
#[utoipa::path(post, path = "/api/v1/transactions/abort", tag = "groups", request_body = Abort,
    responses((status = 204, description = "Aborted"), Problem))]
pub(super) async fn abort(
    AnyCaller(caller): AnyCaller,
    Body(abort): Body<Abort>,
) -> Result<StatusCode, Problem> {
    let Abort { topic, partition, producer, offset } = abort;
    let (client, of) = (caller.client(), TopicPartition::new(&*topic, partition));
    // Query the coordinator first: a transaction that it does not know, and that is still open in the partition afterwards, is hanging.
    let id = client.transactions().await?.into_iter().find(|one| one.producer == producer).map(|one| one.id);
    let described = match &id {
        Some(id) => client.describe_transaction(id).await?,
        None => None,
    };
    let open = client.open_transactions(&topic).await?;
    let Some(open) = open
        .iter()
        .find(|one| (one.partition, one.producer, one.first_offset) == (partition, producer, offset))
    else {
        return Err(Problem::not_found(format!(
            "producer {producer} has no open transaction at offset {offset} of {of}; it may have ended"
        )));
    };
    match (id, described) {
        (Some(id), Some(described)) if described.state.starts_with("Prepare") => {
            return Err(Problem::new(
                StatusCode::CONFLICT,
                format!("the transaction of {id} is ending already"),
            ));
        }
        (Some(id), Some(described)) if described.partitions.contains(&of) => {
            client.abort_transaction(&id).await?;
            audit::transaction_aborted(&caller.identity, &id);
        }
        // The caller may be unable to see the transactional id, and its coordinator could still commit the transaction in the other
        // partitions.
        (None, _) if !caller.authorize(Operation::Describe, Resource::TransactionalId(ANY)) => {
            let message = format!("not authorized to describe the transactional id of producer {producer}");
            return Err(Problem::new(StatusCode::FORBIDDEN, message));
        }
        _ => client.abort_in_partition(&topic, open).await?,
    }
    Ok(StatusCode::NO_CONTENT)
}
