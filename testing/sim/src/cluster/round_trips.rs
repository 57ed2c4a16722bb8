//! Counts the writes that each mutating API makes one after another, with one item and with a hundred (`docs/adr/0096`). Every call to the
//! store takes the same time, so a request's latency is that count.
#![allow(clippy::needless_update, reason = "`new!` fills the fields that a request leaves out, if any")]

use std::{cell::RefCell, collections::BTreeMap, error::Error, rc::Rc, time::Duration};

use klamm_protocol::{self as api, ErrorCode, Request, Str, Uuid, encode_response_frame};
use klamm_records::{BatchBuilder, Codec, Compression};
use tokio::time::sleep;

use crate::{
    Log, Rng, Time,
    client::{Client, ResponseFrame},
    disk::SimDisk,
    env::SimNet,
    guide,
    host::{Control, Host},
    outcome::{Counts, watched},
    stores::RemoteStore,
};

const SEED: u64 = 1;
const BROKER: &str = "broker0";
const LATENCY_MS: u64 = 300;
const TIMEOUT_MS: i32 = 60_000;
const TOPIC: i8 = 2;

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;
/// The counts of each step, with one item and with a hundred.
type Table = Rc<RefCell<BTreeMap<String, Vec<u64>>>>;

macro_rules! new {
    ($($path:ident)::+ { $($field:ident $(: $value:expr)?),* $(,)? }) => {
        api::$($path)::+ { $($field $(: $value)?,)* ..Default::default() }
    };
}

struct Meter {
    client: Client,
    log: Log,
    table: Table,
    /// The names of the items. Each is a topic, a group, a user and a transactional id.
    names: Vec<Str<'static>>,
    /// The name of the group and of the transactional id that span all topics.
    id: Str<'static>,
}

impl Meter {
    fn each<T>(&self, item: impl Fn(Str<'static>) -> T) -> Vec<T> {
        self.names.iter().cloned().map(item).collect()
    }

    /// Sends requests without waiting in between, and notes the writes until the last response, which it returns.
    async fn pipeline<R: Request>(
        &mut self,
        step: &str,
        version: i16,
        requests: Vec<R>,
    ) -> Result<ResponseFrame> {
        let (started, mut last) = (self.log.millis(), None);
        for request in &requests {
            self.client.send(version, request).await.map_err(|lost| format!("{step}: {lost}"))?;
        }
        for _ in &requests {
            let frame = self.client.receive().await.map_err(|lost| format!("{step}: {lost}"))?;
            let (_, error) = encode_response_frame(version, 0, &frame.decode::<R>()?)?;
            if ![ErrorCode::NONE, ErrorCode::ELECTION_NOT_NEEDED].contains(&error) {
                return Err(format!("{step}: {}", error.name()).into());
            }
            last = Some(frame);
        }
        self.table
            .borrow_mut()
            .entry(step.to_owned())
            .or_default()
            .push((self.log.millis() - started) / LATENCY_MS);
        Ok(last.ok_or("no request")?)
    }

    /// Measures one request, after the writes that earlier ones have caused.
    async fn call<R: Request>(&mut self, step: &str, version: i16, request: R) -> Result<ResponseFrame> {
        sleep(Duration::from_millis(4 * LATENCY_MS)).await;
        self.pipeline(step, version, vec![request]).await
    }

    fn batch(
        &self,
        name: Str<'static>,
        producer: Option<(i64, i16)>,
    ) -> api::produce::TopicProduceData<'static> {
        let mut builder = BatchBuilder::new(Compression::of(Codec::None));
        if let Some((id, epoch)) = producer {
            builder = builder.producer(id, epoch, 0).transactional();
        }
        builder.push(0, None, Some(b"value"), &[]);
        let records = Some(builder.build().unwrap().into());
        new!(produce::TopicProduceData {
            name,
            partition_data: vec![new!(produce::PartitionProduceData { records })]
        })
    }

    /// Returns the topics' ids.
    async fn create_topics(&mut self) -> Result<Vec<Uuid>> {
        let topic = |name, num_partitions, configs| {
            new!(create_topics::CreatableTopic { name, num_partitions, replication_factor: -1, configs })
        };
        let request = |topics| new!(CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MS });
        let created =
            self.call("CreateTopics", 7, request(self.each(|name| topic(name, 1, Vec::new())))).await?;
        let ids = created
            .decode::<api::CreateTopicsRequest<'_>>()?
            .topics
            .iter()
            .map(|topic| topic.topic_id)
            .collect();
        let wide = topic(self.id.clone(), self.names.len() as i32, Vec::new());
        self.call("CreateTopics, partitions", 7, request(vec![wide])).await?;
        let source = |name| {
            vec![new!(create_topics::CreatableTopicConfig { name: "klamm.fork".into(), value: Some(name) })]
        };
        let forks = self.each(|name| topic(format!("{name}-fork").into(), -1, source(name)));
        self.call("CreateTopics, forks", 7, request(forks)).await?;
        let pair = |name| {
            let first = Str::from(format!("{name}-first"));
            [topic(first.clone(), 1, Vec::new()), topic(format!("{name}-second").into(), -1, source(first))]
        };
        self.call("CreateTopics, each with its fork", 7, request(self.each(pair).concat())).await?;
        let topics =
            Some(self.each(|name| {
                new!(metadata::MetadataRequestTopic { name: Some(format!("{name}-auto").into()) })
            }));
        self.call("Metadata", 9, new!(MetadataRequest { topics, allow_auto_topic_creation: true })).await?;
        let topic_data = self.each(|name| self.batch(name, None));
        self.call("Produce", 9, new!(ProduceRequest { acks: -1, timeout_ms: TIMEOUT_MS, topic_data }))
            .await?;
        Ok(ids)
    }

    async fn change_topics(&mut self) -> Result {
        let configs = vec![new!(alter_configs::AlterableConfig {
            name: "retention.ms".into(),
            value: Some("-1".into())
        })];
        let resources = self.each(|resource_name| {
            new!(alter_configs::AlterConfigsResource {
                resource_type: TOPIC,
                resource_name,
                configs: configs.clone()
            })
        });
        self.call("AlterConfigs", 2, new!(AlterConfigsRequest { resources })).await?;
        let configs = vec![new!(incremental_alter_configs::AlterableConfig {
            name: "segment.ms".into(),
            value: Some("99999".into())
        })];
        let resources = self.each(|resource_name| {
            new!(incremental_alter_configs::AlterConfigsResource {
                resource_type: TOPIC,
                resource_name,
                configs: configs.clone()
            })
        });
        self.call("IncrementalAlterConfigs", 1, new!(IncrementalAlterConfigsRequest { resources })).await?;
        let topics = self.each(|name| {
            new!(create_partitions::CreatePartitionsTopic { name, count: 2, assignments: None })
        });
        self.call("CreatePartitions", 3, new!(CreatePartitionsRequest { topics, timeout_ms: TIMEOUT_MS }))
            .await?;
        let partitions =
            vec![new!(alter_partition_reassignments::ReassignablePartition { replicas: Some(vec![1]) })];
        let topics = self.each(|name| {
            new!(alter_partition_reassignments::ReassignableTopic { name, partitions: partitions.clone() })
        });
        self.call("AlterPartitionReassignments", 0, new!(AlterPartitionReassignmentsRequest { topics }))
            .await?;
        let topic_partitions =
            Some(self.each(|topic| new!(elect_leaders::TopicPartitions { topic, partitions: vec![0] })));
        self.call("ElectLeaders", 2, new!(ElectLeadersRequest { topic_partitions })).await?;
        let partitions = vec![new!(delete_records::DeleteRecordsPartition { offset: 1 })];
        let topics = self
            .each(|name| new!(delete_records::DeleteRecordsTopic { name, partitions: partitions.clone() }));
        self.call("DeleteRecords", 2, new!(DeleteRecordsRequest { topics })).await?;
        let topic_names = self.names.clone();
        self.call("DeleteTopics", 5, new!(DeleteTopicsRequest { topic_names, timeout_ms: TIMEOUT_MS }))
            .await
            .map(drop)
    }

    /// A transaction as librdkafka makes it, with one Produce request for each partition.
    async fn transaction(&mut self) -> Result {
        let id = self.id.clone();
        let init = new!(InitProducerIdRequest {
            transactional_id: Some(id.clone()),
            transaction_timeout_ms: 600_000
        });
        let init = self.call("InitProducerId", 4, init).await?;
        let api::InitProducerIdResponse { producer_id, producer_epoch, .. } =
            init.decode::<api::InitProducerIdRequest<'_>>()?;
        let add = new!(AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: id.clone(),
            v3_and_below_producer_id: producer_id,
            v3_and_below_producer_epoch: producer_epoch,
            v3_and_below_topics: self.each(|name| new!(add_partitions_to_txn::AddPartitionsToTxnTopic {
                name,
                partitions: vec![0]
            })),
        });
        self.call("AddPartitionsToTxn", 3, add.clone()).await?;
        let produce = |name| {
            let topic_data = vec![self.batch(name, Some((producer_id, producer_epoch)))];
            new!(ProduceRequest {
                transactional_id: Some(id.clone()),
                acks: -1,
                timeout_ms: TIMEOUT_MS,
                topic_data
            })
        };
        self.pipeline("Produce, one request for each", 9, self.each(produce)).await?;
        let request = new!(AddOffsetsToTxnRequest {
            transactional_id: id.clone(),
            group_id: id.clone(),
            producer_id,
            producer_epoch
        });
        self.call("AddOffsetsToTxn", 3, request).await?;
        let partitions =
            vec![new!(txn_offset_commit::TxnOffsetCommitRequestPartition { committed_offset: 1 })];
        let topics = self.each(|name| {
            new!(txn_offset_commit::TxnOffsetCommitRequestTopic { name, partitions: partitions.clone() })
        });
        let request = new!(TxnOffsetCommitRequest {
            transactional_id: id.clone(),
            group_id: id.clone(),
            producer_id,
            producer_epoch,
            topics
        });
        self.call("TxnOffsetCommit", 3, request).await?;
        self.call(
            "EndTxn",
            3,
            new!(EndTxnRequest { transactional_id: id, producer_id, producer_epoch, committed: true }),
        )
        .await?;
        self.pipeline("AddPartitionsToTxn, after the markers", 3, vec![add]).await?;
        let topics = self.each(|name| {
            new!(write_txn_markers::WritableTxnMarkerTopic { name, partition_indexes: vec![0] })
        });
        let markers = vec![new!(write_txn_markers::WritableTxnMarker {
            producer_id,
            producer_epoch,
            topics,
            coordinator_epoch: 1000
        })];
        self.call("WriteTxnMarkers", 1, new!(WriteTxnMarkersRequest { markers })).await.map(drop)
    }

    async fn groups(&mut self) -> Result {
        let partitions = vec![new!(offset_commit::OffsetCommitRequestPartition { committed_offset: 2 })];
        let topic =
            |name| new!(offset_commit::OffsetCommitRequestTopic { name, partitions: partitions.clone() });
        let commit = |group_id, topics| new!(OffsetCommitRequest { group_id, topics });
        self.call("OffsetCommit", 8, commit(self.id.clone(), self.each(topic))).await?;
        let commits = self.each(|name| commit(name.clone(), vec![topic(name)]));
        self.pipeline("OffsetCommit, one request for each", 8, commits).await?;
        let partitions = vec![new!(offset_delete::OffsetDeleteRequestPartition {})];
        let topics = self.each(|name| {
            new!(offset_delete::OffsetDeleteRequestTopic { name, partitions: partitions.clone() })
        });
        self.call("OffsetDelete", 0, new!(OffsetDeleteRequest { group_id: self.id.clone(), topics })).await?;
        self.call("DeleteGroups", 2, new!(DeleteGroupsRequest { groups_names: self.names.clone() }))
            .await
            .map(drop)
    }

    async fn share_group(&mut self, ids: &[Uuid]) -> Result {
        let (group_id, member_id) = (Str::from(format!("{}-queue", self.id)), Str::from("member"));
        let partitions = vec![new!(alter_share_group_offsets::AlterShareGroupOffsetsRequestPartition {})];
        let topics = self.each(|topic_name| {
            new!(alter_share_group_offsets::AlterShareGroupOffsetsRequestTopic {
                topic_name,
                partitions: partitions.clone()
            })
        });
        self.call(
            "AlterShareGroupOffsets",
            0,
            new!(AlterShareGroupOffsetsRequest { group_id: group_id.clone(), topics }),
        )
        .await?;
        let heartbeat = |member_epoch, subscribed_topic_names| {
            new!(ShareGroupHeartbeatRequest {
                group_id: group_id.clone(),
                member_id: member_id.clone(),
                member_epoch,
                subscribed_topic_names
            })
        };
        self.call("ShareGroupHeartbeat", 1, heartbeat(0, Some(self.names.clone()))).await?;
        let (group, member) = (Some(group_id.clone()), Some(member_id.clone()));
        let topics = ids.iter().map(|&topic_id| {
            new!(share_fetch::FetchTopic { topic_id, partitions: vec![new!(share_fetch::FetchPartition {})] })
        });
        let fetch = new!(ShareFetchRequest {
            group_id: group.clone(),
            member_id: member.clone(),
            max_wait_ms: 5000,
            min_bytes: 1,
            max_records: 500,
            batch_size: 500,
            topics: topics.collect(),
        });
        self.call("ShareFetch", 1, fetch).await?;
        let acknowledgement_batches =
            vec![new!(share_acknowledge::AcknowledgementBatch { acknowledge_types: vec![1] })];
        let partitions = vec![new!(share_acknowledge::AcknowledgePartition { acknowledgement_batches })];
        let topics = ids.iter().map(|&topic_id| {
            new!(share_acknowledge::AcknowledgeTopic { topic_id, partitions: partitions.clone() })
        });
        let acknowledge = new!(ShareAcknowledgeRequest {
            group_id: group,
            member_id: member,
            share_session_epoch: -1,
            topics: topics.collect()
        });
        self.call("ShareAcknowledge", 1, acknowledge).await?;
        self.call("ShareGroupHeartbeat, leaving", 1, heartbeat(-1, None)).await?;
        let topics = self.each(|topic_name| {
            new!(delete_share_group_offsets::DeleteShareGroupOffsetsRequestTopic { topic_name })
        });
        self.call("DeleteShareGroupOffsets", 0, new!(DeleteShareGroupOffsetsRequest { group_id, topics }))
            .await
            .map(drop)
    }

    async fn security(&mut self) -> Result {
        let (literal, read, allow, any) = (3, 3, 3, 1);
        let creations = self.each(|resource_name| {
            new!(create_acls::AclCreation {
                resource_type: TOPIC,
                resource_name,
                resource_pattern_type: literal,
                principal: "User:a".into(),
                host: "*".into(),
                operation: read,
                permission_type: allow,
            })
        });
        self.call("CreateAcls", 3, new!(CreateAclsRequest { creations })).await?;
        let filters = self.each(|name| {
            new!(delete_acls::DeleteAclsFilter {
                resource_type_filter: any,
                resource_name_filter: Some(name),
                pattern_type_filter: any,
                principal_filter: None,
                host_filter: None,
                operation: any,
                permission_type: any,
            })
        });
        self.call("DeleteAcls", 3, new!(DeleteAclsRequest { filters })).await?;
        let entries = self.each(|name| {
            let entity = vec![new!(alter_client_quotas::RequestEntityData {
                entity_type: "user".into(),
                entity_name: Some(name)
            })];
            let ops =
                vec![new!(alter_client_quotas::OpData { key: "producer_byte_rate".into(), value: 1000.0 })];
            new!(alter_client_quotas::RequestEntryData { entity, ops })
        });
        self.call("AlterClientQuotas", 1, new!(AlterClientQuotasRequest { entries })).await?;
        let upsertions = self.each(|name| {
            let (salt, salted_password) = (vec![1; 16].into(), vec![2; 32].into());
            new!(alter_user_scram_credentials::ScramCredentialUpsertion {
                name,
                mechanism: 1,
                iterations: 4096,
                salt,
                salted_password
            })
        });
        self.call("AlterUserScramCredentials", 0, new!(AlterUserScramCredentialsRequest { upsertions }))
            .await
            .map(drop)
    }
}

async fn measure(log: Log, table: Table) -> Result {
    let net = SimNet::new(Rng::new(SEED, "client"), log.clone());
    sleep(Duration::from_secs(60)).await;
    for items in [1, 100] {
        let client =
            Client::connect_within(Duration::from_secs(120), "client", &guide::address(0), &net, &log)
                .await?;
        let names = (0..items).map(|number| format!("of{items}-{number}").into()).collect();
        let mut meter = Meter {
            client,
            log: log.clone(),
            table: Rc::clone(&table),
            names,
            id: format!("all{items}").into(),
        };
        let ids = meter.create_topics().await?;
        meter.share_group(&ids).await?;
        meter.transaction().await?;
        meter.groups().await?;
        meter.security().await?;
        meter.change_topics().await?;
    }
    Ok(())
}

#[test]
fn a_hundred_items_take_as_many_writes_in_a_row_as_one() {
    let (time, table) = (Time::default(), Table::default());
    let log = Log::new(time.clone());
    log.tolerate_all();
    let outcome = watched(log.clone(), || {
        let mut builder = turmoil::Builder::new();
        builder
            .simulation_duration(Duration::from_secs(3600))
            .max_message_latency(Duration::from_millis(1))
            .tcp_capacity(1024);
        let (mut sim, store) =
            (builder.build(), RemoteStore::shared(SEED, log.clone()).with_fixed_latency(LATENCY_MS));
        let disk = SimDisk::new(BROKER, Rng::new(SEED, BROKER), log.clone()).of(BROKER);
        let mut host = Host::new(SEED, 0, time.clone(), log.clone(), disk, Control::default());
        host.config = klamm_node::Config {
            listen: host.config.listen,
            advertised_address: Some(guide::address(0)),
            peer_listen: "0.0.0.0:9093".to_owned(),
            peer_host: BROKER.to_owned(),
            node_id: Some(1),
            klamm_shards_min: Some(6),
            insecure: true,
            http: String::new(),
            authorization: "acls".to_owned(),
            super_users: "User:ANONYMOUS".to_owned(),
            ..Default::default()
        };
        let host = host.with_remote(Some(store.clone()));
        sim.host(BROKER, move || host.live());
        sim.client("client", Box::pin(measure(log.clone(), Rc::clone(&table))));
        loop {
            time.set(sim.elapsed());
            store.step(log.millis());
            match sim.step() {
                Ok(false) => {}
                result => {
                    return (Vec::from_iter(result.err().map(|error| error.to_string())), Counts::default());
                }
            }
        }
    });
    let table = table.borrow();
    assert!(outcome.problems.is_empty(), "{:?} after {table:?}", outcome.problems);
    // Items that arrive while the first one is written share a second write.
    let grown: Vec<_> =
        table.iter().filter(|(_, counts)| counts[1] > counts[0] + 1 || counts[1] > 6).collect();
    assert!(grown.is_empty(), "{grown:?} in {table:?}");
    assert_eq!(table["Produce"], [1, 1], "{table:?}");
}
