//! A Produce request between admission and append: its batches grouped by shard, and its response so far.

use std::{collections::BTreeMap, mem, time::Duration};

use klamm_model::{BrokerId, PartitionId, ShardId};
use klamm_partition::{Command, Produce};
use klamm_protocol::produce::TopicProduceResponse;
use klamm_records::BatchHeader;

use crate::transactions::JoinOutcome;
use crate::{
    PartitionShard, ProduceService,
    cluster::metadata::LocatedPartition,
    produce::{failed_batches::BatchSequence, response::ResponseIndex, staged_format::PartitionBatch},
    request::{context::Routed, errors},
    transactions,
};

/// The batches that a request appends, and the responses that their results go into.
pub(crate) struct AppendPlan<'a> {
    pub(super) shards: BTreeMap<ShardId, ShardBatches>,
    /// The batches for which this broker is a proxy, by their owner.
    pub(super) relayed: BTreeMap<BrokerId, Vec<(ResponseIndex, PartitionBatch)>>,
    /// The transactional id that the owners verify relayed batches with; empty if there is none.
    pub(super) transactional_id: String,
    /// Whether a batch is its transaction's first one in a partition.
    pub(super) joins_transaction: bool,
    /// All idempotent batches of the request, including the refused ones.
    pub(super) idempotent: Vec<(ResponseIndex, BatchSequence)>,
    /// A response for each partition. It is final if the batch was refused, and empty otherwise.
    pub(super) responses: Vec<TopicProduceResponse<'a>>,
}

/// The batches of a request that go to one shard.
pub(super) struct ShardBatches {
    pub(super) shard: PartitionShard,
    pub(super) commands: Vec<Command>,
    /// The response and the partition of each command, in the same order.
    pub(super) targets: Vec<(ResponseIndex, PartitionId)>,
    /// Replicas that must hold the batches before the response is sent; 0 if it is enough that they are durable.
    pub(super) replicas_required: usize,
}

/// A batch that passed admission.
pub(super) struct AdmittedBatch {
    pub(super) destination: Destination,
    pub(super) batch: PartitionBatch,
    /// See [`ShardBatches::replicas_required`].
    pub(super) replicas_required: usize,
}

pub(super) enum Destination {
    Local(LocatedPartition),
    /// A broker in another zone than the client.
    Owner(BrokerId),
}

pub(super) fn produce_command(service: &ProduceService, batch: PartitionBatch) -> Command {
    let PartitionBatch { partition, append_time, batch } = batch;
    let header = batch.header();
    let foreign_producer = header.has_producer_id()
        && !service.local_shards.image.load().has_issued_producer_id(header.producer_id);
    // If a producer expired too early, its retries would be appended a second time.
    let producer_expiration_ms = if service.env.clock.may_expire() {
        service.configs.tunables().producer_expiration_ms
    } else {
        i64::MAX
    };
    let admits = service.limits.admit_batch(partition, &batch);
    Command::Produce(Produce {
        partition,
        batch,
        append_time,
        producer_expiration_ms,
        foreign_producer,
        admits,
        transaction: None,
    })
}

impl AppendPlan<'_> {
    pub(super) fn with_topic_capacity(topics: usize) -> Self {
        let (shards, relayed, transactional_id, joins_transaction, idempotent) = Default::default();
        Self {
            shards,
            relayed,
            transactional_id,
            joins_transaction,
            idempotent,
            responses: Vec::with_capacity(topics),
        }
    }

    pub(super) fn batch_headers(&self) -> impl Iterator<Item = (PartitionId, &BatchHeader)> {
        let local =
            self.shards.values().flat_map(|batches| &batches.commands).filter_map(|command| match command {
                Command::Produce(produce) => Some((produce.partition, produce.batch.header())),
                _ => None,
            });
        local.chain(
            self.relayed.values().flatten().map(|(_, relayed)| (relayed.partition, relayed.batch.header())),
        )
    }

    /// Adds a batch whose result goes into the response at `at`.
    pub(super) fn add(&mut self, service: &ProduceService, at: ResponseIndex, admitted: AdmittedBatch) {
        let AdmittedBatch { destination, batch, replicas_required } = admitted;
        let LocatedPartition { id, shard_id, shard } = match destination {
            Destination::Local(located) => located,
            Destination::Owner(owner) => return self.relayed.entry(owner).or_default().push((at, batch)),
        };
        let batches = self.shards.entry(shard_id).or_insert_with(|| ShardBatches {
            shard,
            commands: Vec::new(),
            targets: Vec::new(),
            replicas_required: 0,
        });
        batches.replicas_required = batches.replicas_required.max(replicas_required);
        batches.commands.push(produce_command(service, batch));
        batches.targets.push((at, id));
    }

    /// Verifies that each transactional batch belongs to an open transaction (KIP-890). The others leave the plan with an error.
    pub(crate) async fn verify_transaction_partitions(
        &mut self,
        incoming: &Routed<'_, ProduceService>,
        transactional_id: &str,
    ) {
        transactional_id.clone_into(&mut self.transactional_id);
        // A proxy does not know the partitions' transactions, but a client that bumps its epoch starts each at the first sequence.
        let is_relayed_first =
            self.relayed.values().flatten().any(|(_, relayed)| relayed.batch.header().base_sequence == 0);
        let commands = self.shards.values_mut().flat_map(|batches| {
            let shard = &batches.shard;
            batches.commands.iter_mut().map(move |command| (shard, command))
        });
        let JoinOutcome { refused, has_new_partitions } = transactions::join(
            &incoming.service.coordinators,
            incoming.version,
            transactional_id,
            commands.collect(),
        )
        .await;
        self.joins_transaction = has_new_partitions || is_relayed_first;
        if refused.is_empty() {
            return;
        }
        // The keys of `refused` count the commands of all shards, in the order in which they were passed.
        let mut number = 0;
        for batches in self.shards.values_mut() {
            let commands = mem::take(&mut batches.commands).into_iter().zip(mem::take(&mut batches.targets));
            for (command, (at, partition)) in commands {
                match refused.get(&number) {
                    Some(code) => {
                        let response = at.get_mut(&mut self.responses);
                        response.error_code = *code;
                        response.error_message = errors::unverified_batch_message(*code).map(Into::into);
                    }
                    None => {
                        batches.commands.push(command);
                        batches.targets.push((at, partition));
                    }
                }
                number += 1;
            }
        }
        self.shards.retain(|_, batches| !batches.commands.is_empty());
    }

    /// Records the idempotent batches that were refused so far. The caller still holds the enqueue lock, so the next request sees them.
    pub(crate) fn record_failed_batches(&self, incoming: &Routed<'_, ProduceService>, now: Duration) {
        for &(at, sequence) in &self.idempotent {
            let code = self.responses[at.topic].partition_responses[at.partition].error_code;
            incoming.produce_order.failed_batches.lock().record_failure(sequence, code, now);
        }
    }
}
