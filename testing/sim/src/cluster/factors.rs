//! Changes the replication factors of topics while clients use them. In the end, each partition must have as many replicas as its topic
//! requests, all in sync.

use klamm_protocol::{
    ErrorCode, IncrementalAlterConfigsRequest, MetadataRequest, Uuid,
    incremental_alter_configs::{AlterConfigsResource, AlterableConfig},
    metadata::MetadataRequestTopic,
};

use super::{admin::passes, operator::SharedHistory};
use crate::{
    client::{Client, Lost},
    guide::Guide,
    model::Shared,
};

const FACTOR: &str = "klamm.replication.factor";
const TOPIC_RESOURCE: i8 = 2;
const SET: i8 = 0;
/// The longest time between two changes, in milliseconds.
const PAUSE_MS: u64 = 8000;

/// A partition as Metadata describes it.
pub(super) struct Described {
    pub(super) index: i32,
    /// -1 if it has none.
    pub(super) leader: i32,
    replicas: usize,
    in_sync: usize,
}

/// The partitions of a topic; none if the broker does not know it.
pub(super) async fn describe(client: &mut Client, topic: &str) -> Result<Vec<Described>, Lost> {
    let name = Some(topic.to_owned().into());
    let topics = Some(vec![MetadataRequestTopic { topic_id: Uuid::ZERO, name }]);
    let reply = client.call(12, &MetadataRequest { topics, ..Default::default() }).await?;
    let response = reply.decode::<MetadataRequest<'_>>()?;
    let mut described = Vec::new();
    for one in response.topics.iter().flat_map(|topic| &topic.partitions) {
        described.push(Described {
            index: one.partition_index,
            leader: one.leader_id,
            replicas: one.replica_nodes.len(),
            in_sync: one.isr_nodes.len(),
        });
    }
    Ok(described)
}

/// The client that changes factors.
pub(super) struct FactorChanger {
    pub(super) guide: Guide,
    pub(super) model: Shared,
    pub(super) history: SharedHistory,
    /// Topics, and the factor that each was given last.
    pub(super) topics: Vec<(String, i16)>,
    /// The replication factors to choose from.
    pub(super) factors: &'static [i16],
    /// When the last change begins, in virtual milliseconds.
    pub(super) until_ms: u64,
}

impl FactorChanger {
    /// Until the operator is done, and all topics have their replicas.
    pub(super) async fn run(mut self) {
        while !self.history.borrow().is_over {
            self.guide.pause(PAUSE_MS).await;
            if self.guide.log.millis() < self.until_ms {
                let at = self.guide.rng.within(0..self.topics.len() as u64) as usize;
                let (topic, factor) = (self.topics[at].0.clone(), *self.guide.rng.pick(self.factors));
                self.topics[at].1 = factor;
                if self.set(&topic, factor).await {
                    self.guide.log.count("work: replication factors set", 1);
                }
            }
        }
        for (topic, factor) in std::mem::take(&mut self.topics) {
            // It is set each time: an earlier request may arrive late.
            while !(self.set(&topic, factor).await && self.has_replicas(&topic, factor).await) {
                self.guide.pause(1000).await;
            }
        }
    }

    /// Whether the change was acknowledged.
    async fn set(&mut self, topic: &str, factor: i16) -> bool {
        let mut client = self.guide.any().await;
        match try_to_set(&mut client, topic, factor).await {
            Ok(ErrorCode::NONE) => return true,
            // It is not created yet.
            Ok(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {}
            Ok(error) if passes(error) => {}
            Ok(error) => {
                self.model.borrow_mut().refuse(format!("{topic} does not get factor {factor}: {error:?}"))
            }
            Err(lost) => self.model.borrow_mut().lost(&self.guide.name, &lost),
        }
        false
    }

    async fn has_replicas(&mut self, topic: &str, factor: i16) -> bool {
        let wanted = self.guide.brokers.min(usize::from(factor.unsigned_abs()));
        let mut client = self.guide.any().await;
        let partitions = describe(&mut client, topic).await.unwrap_or_default();
        let counts: Vec<_> = partitions.iter().map(|one| (one.replicas, one.in_sync)).collect();
        self.guide
            .log
            .note(&self.guide.name, format_args!("{topic} wants {wanted} replicas, and has {counts:?}"));
        !counts.is_empty() && counts.iter().all(|counts| *counts == (wanted, wanted))
    }
}

async fn try_to_set(client: &mut Client, topic: &str, factor: i16) -> Result<ErrorCode, Lost> {
    let value = Some(factor.to_string().into());
    let resources = vec![AlterConfigsResource {
        resource_type: TOPIC_RESOURCE,
        resource_name: topic.to_owned().into(),
        configs: vec![AlterableConfig { name: FACTOR.into(), config_operation: SET, value }],
    }];
    let reply = client.call(1, &IncrementalAlterConfigsRequest { resources, validate_only: false }).await?;
    let response = reply.decode::<IncrementalAlterConfigsRequest<'_>>()?;
    let [result] = &response.responses[..] else { return Err(Lost::BadResponse("not one topic".to_owned())) };
    Ok(result.error_code)
}
