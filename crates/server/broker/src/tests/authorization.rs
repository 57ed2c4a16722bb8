//! Checks that every API authorizes the principal, and changes nothing if access is denied. The test fails if a supported API has no row
//! here.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use bytes::Bytes;
use klamm_model::StorageClass;
use klamm_protocol::{self as kafka, ErrorCode, Request, Str, Uuid};
use klamm_records::{BatchBuilder, Codec, Compression};
use parking_lot::Mutex;

use super::{Stores, TOPIC as ID, broker, call, frame, new_topic, read, send_request};
use crate::{
    Authorizer, Operation, Principal, Resource, ResponseAction, config::entries, request::apis::served,
};

/// An operation on a resource, as the authorizer checks it.
type Permission = (Operation, Resource<'static>);

/// An authorizer that denies the listed permissions and allows everything else.
#[derive(Default)]
struct DenyList(Mutex<Vec<Permission>>);

impl Authorizer for DenyList {
    fn allows(&self, _: &Principal, _: IpAddr, operation: Operation, resource: Resource<'_>) -> bool {
        !self.0.lock().contains(&(operation, resource))
    }
}

type IsDenied = dyn Fn(&[u8]) -> bool;

/// One test case: a request about the topic or group `secret`, and the permissions that it requires.
struct Row {
    frame: Bytes,
    /// The principal needs at least one of these permissions. Empty if anyone may send the request.
    needs: Vec<Permission>,
    /// Returns whether a response frame reports that access was denied.
    is_denied: Box<IsDenied>,
}

fn row<R: Request + 'static>(
    version: i16,
    needs: &[Permission],
    request: R,
    is_denied: fn(&R::Response<'_>) -> bool,
) -> Row {
    Row {
        frame: frame(version, &request),
        needs: needs.to_vec(),
        is_denied: Box::new(move |frame| is_denied(&read::<R>(version, frame))),
    }
}

const NAME: Str<'static> = Str::Borrowed("secret");
const TOPIC: Resource<'_> = Resource::Topic("secret");
const GROUP: Resource<'_> = Resource::Group("secret");
const READERS: Resource<'_> = Resource::Group("readers");
const WORKERS: Resource<'_> = Resource::Group("workers");
const COUNTERS: Resource<'_> = Resource::Group("counters");
const IDLE: Resource<'_> = Resource::Group("idle");
const TRANSACTION: Resource<'_> = Resource::TransactionalId("secret");
const CLUSTER: Resource<'_> = Resource::Cluster;
const TOPIC_DENIED: ErrorCode = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
const GROUP_DENIED: ErrorCode = ErrorCode::GROUP_AUTHORIZATION_FAILED;
const TXN_DENIED: ErrorCode = ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED;
const CLUSTER_DENIED: ErrorCode = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;

fn produce(name: &'static str) -> kafka::ProduceRequest<'static> {
    let partition_data = vec![kafka::produce::PartitionProduceData { index: 0, records: None }];
    let topic = kafka::produce::TopicProduceData { name: name.into(), partition_data, ..Default::default() };
    kafka::ProduceRequest { acks: 1, topic_data: vec![topic], ..Default::default() }
}

fn produce_in_transaction() -> kafka::ProduceRequest<'static> {
    let mut batch = BatchBuilder::new(Compression::of(Codec::None)).producer(7, 0, 0).transactional();
    batch.push(0, None, Some(b"v"), &[]);
    let mut request = produce("secret");
    request.transactional_id = Some(NAME);
    request.topic_data[0].partition_data[0].records = Some(batch.build().unwrap().into());
    request
}

fn init_transactional_producer() -> kafka::InitProducerIdRequest<'static> {
    kafka::InitProducerIdRequest {
        transactional_id: Some(NAME),
        transaction_timeout_ms: 1000,
        producer_id: -1,
        producer_epoch: -1,
    }
}

fn add_partitions() -> kafka::AddPartitionsToTxnRequest<'static> {
    let topic = kafka::add_partitions_to_txn::AddPartitionsToTxnTopic { name: NAME, partitions: vec![0] };
    kafka::AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: NAME,
        v3_and_below_topics: vec![topic],
        ..Default::default()
    }
}

fn alter_log_dirs() -> kafka::AlterReplicaLogDirsRequest<'static> {
    let topics =
        vec![kafka::alter_replica_log_dirs::AlterReplicaLogDirTopic { name: NAME, partitions: vec![0] }];
    let dirs = vec![kafka::alter_replica_log_dirs::AlterReplicaLogDir { path: "/data".into(), topics }];
    kafka::AlterReplicaLogDirsRequest { dirs }
}

fn commit_in_transaction() -> kafka::TxnOffsetCommitRequest<'static> {
    let partition = kafka::txn_offset_commit::TxnOffsetCommitRequestPartition::default();
    let topic = kafka::txn_offset_commit::TxnOffsetCommitRequestTopic {
        name: NAME,
        topic_id: Uuid(ID.0),
        partitions: vec![partition],
    };
    kafka::TxnOffsetCommitRequest {
        transactional_id: NAME,
        group_id: NAME,
        generation_id: -1,
        topics: vec![topic],
        ..Default::default()
    }
}

fn write_txn_markers() -> kafka::WriteTxnMarkersRequest<'static> {
    let topic = kafka::write_txn_markers::WritableTxnMarkerTopic { name: NAME, partition_indexes: vec![7] };
    let marker = kafka::write_txn_markers::WritableTxnMarker { topics: vec![topic], ..Default::default() };
    kafka::WriteTxnMarkersRequest { markers: vec![marker] }
}

fn create(name: &'static str, validate_only: bool) -> kafka::CreateTopicsRequest<'static> {
    let topic = kafka::create_topics::CreatableTopic {
        name: name.into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    kafka::CreateTopicsRequest { topics: vec![topic], timeout_ms: 1000, validate_only }
}

fn delete(name: &'static str) -> kafka::DeleteTopicsRequest<'static> {
    kafka::DeleteTopicsRequest { topic_names: vec![name.into()], timeout_ms: 1000, ..Default::default() }
}

fn fetch(name: &'static str, replica_id: i32) -> kafka::FetchRequest<'static> {
    let partition = kafka::fetch::FetchPartition { partition_max_bytes: 1, ..Default::default() };
    let topic =
        kafka::fetch::FetchTopic { topic: name.into(), partitions: vec![partition], ..Default::default() };
    kafka::FetchRequest { replica_id, session_epoch: -1, topics: vec![topic], ..Default::default() }
}

fn metadata(name: Option<&'static str>, id: Option<[u8; 16]>) -> kafka::MetadataRequest<'static> {
    let topic_id = Uuid(id.unwrap_or_default());
    let topic = kafka::metadata::MetadataRequestTopic { name: name.map(Into::into), topic_id };
    kafka::MetadataRequest {
        topics: Some(vec![topic]),
        allow_auto_topic_creation: true,
        ..Default::default()
    }
}

fn commit() -> kafka::OffsetCommitRequest<'static> {
    let partition = kafka::offset_commit::OffsetCommitRequestPartition::default();
    let topics = vec![kafka::offset_commit::OffsetCommitRequestTopic {
        name: NAME,
        topic_id: Uuid(ID.0),
        partitions: vec![partition],
    }];
    kafka::OffsetCommitRequest {
        group_id: NAME,
        generation_id_or_member_epoch: -1,
        topics,
        ..Default::default()
    }
}

fn fetch_offsets(named: bool) -> kafka::OffsetFetchRequest<'static> {
    let topic = kafka::offset_fetch::OffsetFetchRequestTopics {
        name: NAME,
        topic_id: Uuid(ID.0),
        partition_indexes: vec![0],
    };
    let topics = named.then(|| vec![topic]);
    let group = kafka::offset_fetch::OffsetFetchRequestGroup { group_id: NAME, topics, ..Default::default() };
    kafka::OffsetFetchRequest { groups: vec![group], ..Default::default() }
}

fn delete_offsets() -> kafka::OffsetDeleteRequest<'static> {
    let partitions = vec![kafka::offset_delete::OffsetDeleteRequestPartition::default()];
    let topics = vec![kafka::offset_delete::OffsetDeleteRequestTopic { name: NAME, partitions }];
    kafka::OffsetDeleteRequest { group_id: NAME, topics }
}

/// Returns a heartbeat with which a member of the consumer group `readers` subscribes to the topic.
fn join_readers(member: &'static str) -> kafka::ConsumerGroupHeartbeatRequest<'static> {
    kafka::ConsumerGroupHeartbeatRequest {
        group_id: "readers".into(),
        member_id: member.into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec![NAME]),
        topic_partitions: Some(vec![]),
        ..Default::default()
    }
}

fn describe_readers() -> kafka::ConsumerGroupDescribeRequest<'static> {
    kafka::ConsumerGroupDescribeRequest { group_ids: vec!["readers".into()], ..Default::default() }
}

/// Returns a heartbeat with which a member of the share group `workers` subscribes to the topic.
fn join_workers(member: &'static str) -> kafka::ShareGroupHeartbeatRequest<'static> {
    let (group_id, member_id) = ("workers".into(), member.into());
    kafka::ShareGroupHeartbeatRequest {
        group_id,
        member_id,
        subscribed_topic_names: Some(vec![NAME]),
        ..Default::default()
    }
}

fn describe_workers() -> kafka::ShareGroupDescribeRequest<'static> {
    kafka::ShareGroupDescribeRequest { group_ids: vec!["workers".into()], ..Default::default() }
}

/// Returns a ShareFetch request that opens a share session.
fn share_fetch() -> kafka::ShareFetchRequest<'static> {
    let partitions = vec![kafka::share_fetch::FetchPartition::default()];
    let topics = vec![kafka::share_fetch::FetchTopic { topic_id: Uuid(ID.0), partitions }];
    let (group_id, member_id) = (Some("workers".into()), Some("a".into()));
    kafka::ShareFetchRequest { group_id, member_id, max_records: 1, topics, ..Default::default() }
}

/// Returns a ShareAcknowledge request that closes the share session.
fn share_acknowledge() -> kafka::ShareAcknowledgeRequest<'static> {
    use kafka::share_acknowledge::{AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch};
    let acknowledgement_batches =
        vec![AcknowledgementBatch { acknowledge_types: vec![1], ..Default::default() }];
    let partitions = vec![AcknowledgePartition { partition_index: 0, acknowledgement_batches }];
    let topics = vec![AcknowledgeTopic { topic_id: Uuid(ID.0), partitions }];
    let (group_id, member_id) = (Some("workers".into()), Some("b".into()));
    kafka::ShareAcknowledgeRequest {
        group_id,
        member_id,
        share_session_epoch: -1,
        topics,
        ..Default::default()
    }
}

fn describe_share_offsets() -> kafka::DescribeShareGroupOffsetsRequest<'static> {
    use kafka::describe_share_group_offsets::{
        DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
    };
    let topics = Some(vec![DescribeShareGroupOffsetsRequestTopic { topic_name: NAME, partitions: vec![0] }]);
    kafka::DescribeShareGroupOffsetsRequest {
        groups: vec![DescribeShareGroupOffsetsRequestGroup { group_id: "workers".into(), topics }],
    }
}

/// Returns a request that alters the offsets of the share group `idle`, which has neither members nor offsets.
fn alter_share_offsets() -> kafka::AlterShareGroupOffsetsRequest<'static> {
    use kafka::alter_share_group_offsets::{
        AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
    };
    let partitions = vec![AlterShareGroupOffsetsRequestPartition::default()];
    let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: NAME, partitions }];
    kafka::AlterShareGroupOffsetsRequest { group_id: "idle".into(), topics }
}

fn delete_share_offsets() -> kafka::DeleteShareGroupOffsetsRequest<'static> {
    let topics =
        vec![kafka::delete_share_group_offsets::DeleteShareGroupOffsetsRequestTopic { topic_name: NAME }];
    kafka::DeleteShareGroupOffsetsRequest { group_id: "idle".into(), topics }
}

async fn create_share_groups(broker: &Arc<crate::Broker>) {
    assert!(send_request(broker, 1, &join_workers("a")).await.unwrap().error_code.is_ok());
    let no_offsets = kafka::AlterShareGroupOffsetsRequest { topics: vec![], ..alter_share_offsets() };
    assert!(send_request(broker, 0, &no_offsets).await.unwrap().error_code.is_ok());
    // A share session that was opened by a forwarded request outlives its connection.
    let address = ([127, 0, 0, 1], 9092).into();
    let mut forwarded = crate::Session::open(Arc::clone(broker), Arc::default(), address, address)
        .with_principal(Principal::anonymous());
    forwarded
        .call(frame(
            2,
            &kafka::ShareFetchRequest { member_id: Some("b".into()), topics: vec![], ..share_fetch() },
        ))
        .1
        .await;
}

/// Returns a heartbeat with which a member of the streams group `counters` joins with a topology that reads the topic.
fn join_counters(member: &'static str) -> kafka::StreamsGroupHeartbeatRequest<'static> {
    use kafka::streams_group_heartbeat::{Subtopology, Topology};
    let subtopology =
        Subtopology { subtopology_id: "0".into(), source_topics: vec![NAME], ..Default::default() };
    kafka::StreamsGroupHeartbeatRequest {
        group_id: "counters".into(),
        member_id: member.into(),
        rebalance_timeout_ms: 60_000,
        process_id: Some("process".into()),
        topology: Some(Topology { epoch: 0, subtopologies: vec![subtopology] }),
        active_tasks: Some(vec![]),
        standby_tasks: Some(vec![]),
        warmup_tasks: Some(vec![]),
        ..Default::default()
    }
}

fn describe_counters() -> kafka::StreamsGroupDescribeRequest<'static> {
    kafka::StreamsGroupDescribeRequest { group_ids: vec!["counters".into()], ..Default::default() }
}

/// Creates the group `counters`. It has no initial delay, because the end of that delay would change its state during a test.
async fn create_streams_group(broker: &Arc<crate::Broker>) {
    let mut no_delay = alter_configs(entries::GROUP, "counters");
    no_delay.resources[0].configs.push(kafka::alter_configs::AlterableConfig {
        name: "streams.initial.rebalance.delay.ms".into(),
        value: Some("0".into()),
    });
    assert!(send_request(broker, 2, &no_delay).await.unwrap().responses[0].error_code.is_ok());
    assert!(send_request(broker, 1, &join_counters("a")).await.unwrap().error_code.is_ok());
}

fn describe_configs(resource_type: i8, name: &'static str) -> kafka::DescribeConfigsRequest<'static> {
    let resource = kafka::describe_configs::DescribeConfigsResource {
        resource_type,
        resource_name: name.into(),
        configuration_keys: None,
    };
    kafka::DescribeConfigsRequest { resources: vec![resource], ..Default::default() }
}

fn alter_configs(resource_type: i8, name: &'static str) -> kafka::AlterConfigsRequest<'static> {
    let resource = kafka::alter_configs::AlterConfigsResource {
        resource_type,
        resource_name: name.into(),
        ..Default::default()
    };
    kafka::AlterConfigsRequest { resources: vec![resource], ..Default::default() }
}

fn change_configs(resource_type: i8, name: &'static str) -> kafka::IncrementalAlterConfigsRequest<'static> {
    let resource = kafka::incremental_alter_configs::AlterConfigsResource {
        resource_type,
        resource_name: name.into(),
        ..Default::default()
    };
    kafka::IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() }
}

/// Returns one row for each authorization check of each API. Requests that delete resources that other rows use come last.
#[rustfmt::skip]
fn rows() -> Vec<Row> {
    use Operation::{Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, IdempotentWrite, Read, Write};
    let by_time = kafka::list_offsets::ListOffsetsPartition { timestamp: -1, current_leader_epoch: -1, ..Default::default() };
    let of_epoch = kafka::offset_for_leader_epoch::OffsetForLeaderPartition { current_leader_epoch: -1, ..Default::default() };
    let fresh = Resource::Topic("fresh");
    vec![
        row(9, &[(Write, TOPIC)], produce("secret"), |a| a.responses[0].partition_responses[0].error_code == TOPIC_DENIED),
        row(9, &[(Write, fresh)], produce("fresh"), |a| a.responses[0].partition_responses[0].error_code == TOPIC_DENIED),
        row(12, &[(Read, TOPIC)], fetch("secret", -1), |a| a.responses[0].partitions[0].error_code == TOPIC_DENIED),
        row(12, &[(Read, fresh)], fetch("fresh", -1), |a| a.responses[0].partitions[0].error_code == TOPIC_DENIED),
        row(12, &[(ClusterAction, CLUSTER)], fetch("secret", 2), |a| a.responses[0].partitions[0].error_code == CLUSTER_DENIED),
        row(6, &[(Describe, TOPIC)], kafka::ListOffsetsRequest { replica_id: -1,
            topics: vec![kafka::list_offsets::ListOffsetsTopic { name: NAME, partitions: vec![by_time] }],
            ..Default::default() }, |a| a.topics[0].partitions[0].error_code == TOPIC_DENIED),
        row(9, &[(Describe, TOPIC)], metadata(Some("secret"), None), |a| a.topics[0].error_code == TOPIC_DENIED),
        row(12, &[(Describe, TOPIC)], metadata(None, Some(ID.0)), |a| a.topics[0].error_code == TOPIC_DENIED),
        row(9, &[(Describe, TOPIC)], kafka::MetadataRequest { topics: None, ..Default::default() }, |a| a.topics.iter().all(|topic| topic.is_internal)),
        row(9, &[(Create, CLUSTER), (Create, fresh)], metadata(Some("fresh"), None), |a| a.topics[0].error_code == TOPIC_DENIED),
        row(8, &[(Read, GROUP)], commit(), |a| a.topics[0].partitions[0].error_code == GROUP_DENIED),
        row(8, &[(Read, TOPIC)], commit(), |a| a.topics[0].partitions[0].error_code == TOPIC_DENIED),
        row(10, &[(Read, TOPIC)], commit(), |a| a.topics[0].partitions[0].error_code == TOPIC_DENIED),
        row(7, &[(Describe, GROUP)], kafka::OffsetFetchRequest { group_id: NAME, ..Default::default() }, |a| a.error_code == GROUP_DENIED),
        row(8, &[(Describe, GROUP)], fetch_offsets(true), |a| a.groups[0].error_code == GROUP_DENIED),
        row(8, &[(Describe, TOPIC)], fetch_offsets(true), |a| a.groups[0].topics[0].partitions[0].error_code == TOPIC_DENIED),
        row(10, &[(Describe, TOPIC)], fetch_offsets(true), |a| a.groups[0].topics[0].partitions[0].error_code == TOPIC_DENIED),
        row(8, &[(Describe, TOPIC)], fetch_offsets(false), |a| a.groups[0].topics.is_empty()),
        row(3, &[(Describe, GROUP)], kafka::FindCoordinatorRequest { key: NAME, ..Default::default() }, |a| a.error_code == GROUP_DENIED),
        row(9, &[(Read, GROUP)], kafka::JoinGroupRequest { group_id: NAME, ..Default::default() }, |a| a.error_code == GROUP_DENIED),
        row(4, &[(Read, GROUP)], kafka::HeartbeatRequest { group_id: NAME, ..Default::default() }, |a| a.error_code == GROUP_DENIED),
        row(5, &[(Read, GROUP)], kafka::LeaveGroupRequest { group_id: NAME, ..Default::default() }, |a| a.error_code == GROUP_DENIED),
        row(5, &[(Read, GROUP)], kafka::SyncGroupRequest { group_id: NAME, protocol_type: Some(NAME), protocol_name: Some(NAME),
            ..Default::default() }, |a| a.error_code == GROUP_DENIED),
        row(6, &[(Describe, GROUP)], kafka::DescribeGroupsRequest { groups: vec![NAME], ..Default::default() },
            |a| a.groups[0].error_code == GROUP_DENIED),
        row(5, &[(Describe, CLUSTER), (Describe, GROUP)], kafka::ListGroupsRequest::default(),
            |a| a.groups.iter().all(|group| group.group_id != NAME)),
        row(1, &[(Read, READERS)], join_readers("b"), |a| a.error_code == GROUP_DENIED),
        row(1, &[(Describe, TOPIC)], join_readers("b"), |a| a.error_code == TOPIC_DENIED),
        row(1, &[(Describe, READERS)], describe_readers(), |a| a.groups[0].error_code == GROUP_DENIED),
        row(1, &[(Describe, TOPIC)], describe_readers(), |a| a.groups[0].error_code == TOPIC_DENIED && a.groups[0].members.is_empty()),
        row(1, &[(Read, WORKERS)], join_workers("b"), |a| a.error_code == GROUP_DENIED),
        row(1, &[(Describe, TOPIC)], join_workers("b"), |a| a.error_code == TOPIC_DENIED),
        row(1, &[(Describe, WORKERS)], describe_workers(), |a| a.groups[0].error_code == GROUP_DENIED),
        row(1, &[(Describe, TOPIC)], describe_workers(), |a| a.groups[0].error_code == TOPIC_DENIED && a.groups[0].members.is_empty()),
        row(2, &[(Read, WORKERS)], share_fetch(), |a| a.error_code == GROUP_DENIED),
        row(2, &[(Read, TOPIC)], share_fetch(), |a| a.responses[0].partitions[0].error_code == TOPIC_DENIED),
        row(2, &[(Read, TOPIC)], share_acknowledge(), |a| a.responses.iter().any(|topic| topic.partitions[0].error_code == TOPIC_DENIED)),
        row(2, &[(Read, WORKERS)], share_acknowledge(), |a| a.error_code == GROUP_DENIED),
        row(1, &[(Describe, WORKERS)], describe_share_offsets(), |a| a.groups[0].error_code == GROUP_DENIED),
        row(1, &[(Describe, TOPIC)], describe_share_offsets(), |a| a.groups[0].topics[0].partitions[0].error_code == TOPIC_DENIED),
        row(0, &[(Read, IDLE)], alter_share_offsets(), |a| a.error_code == GROUP_DENIED),
        row(0, &[(Read, TOPIC)], alter_share_offsets(), |a| a.responses[0].partitions[0].error_code == TOPIC_DENIED),
        row(0, &[(Delete, IDLE)], delete_share_offsets(), |a| a.error_code == GROUP_DENIED),
        row(0, &[(Read, TOPIC)], delete_share_offsets(), |a| a.responses[0].error_code == TOPIC_DENIED),
        row(1, &[(Read, COUNTERS)], join_counters("b"), |a| a.error_code == GROUP_DENIED),
        row(1, &[(Describe, TOPIC)], join_counters("b"), |a| a.error_code == TOPIC_DENIED),
        row(1, &[(Describe, COUNTERS)], describe_counters(), |a| a.groups[0].error_code == GROUP_DENIED),
        row(1, &[(Describe, TOPIC)], describe_counters(), |a| a.groups[0].error_code == TOPIC_DENIED && a.groups[0].topology.is_none()),
        row(0, &[(Read, GROUP)], kafka::StreamsGroupTopologyDescriptionUpdateRequest { group_id: NAME, ..Default::default() },
            |a| a.error_code == GROUP_DENIED),
        row(4, &[], kafka::ApiVersionsRequest { client_software_name: NAME, client_software_version: "1".into(), ..Default::default() }, |_| false),
        row(7, &[(Create, CLUSTER), (Create, TOPIC)], create("secret", false), |a| a.topics[0].error_code == TOPIC_DENIED),
        row(7, &[(DescribeConfigs, fresh)], create("fresh", true), |a| a.topics[0].topic_config_error_code == TOPIC_DENIED),
        row(5, &[(Delete, CLUSTER), (Describe, fresh)], delete("fresh"), |a| a.responses[0].error_code == TOPIC_DENIED),
        row(2, &[(Delete, TOPIC)], kafka::DeleteRecordsRequest { timeout_ms: 1000,
            topics: vec![kafka::delete_records::DeleteRecordsTopic { name: NAME, partitions: vec![Default::default()] }] },
            |a| a.topics[0].partitions[0].error_code == TOPIC_DENIED),
        row(4, &[(IdempotentWrite, CLUSTER), (Write, Resource::AnyTopic)],
            kafka::InitProducerIdRequest { transactional_id: None, producer_id: -1, producer_epoch: -1, ..Default::default() },
            |a| a.error_code == CLUSTER_DENIED),
        row(9, &[(Write, TRANSACTION)], produce_in_transaction(),
            |a| a.responses[0].partition_responses[0].error_code == TXN_DENIED),
        row(3, &[(Describe, TRANSACTION)], kafka::FindCoordinatorRequest { key: NAME, key_type: 1, ..Default::default() },
            |a| a.error_code == TXN_DENIED),
        row(4, &[(Write, TRANSACTION)], init_transactional_producer(), |a| a.error_code == TXN_DENIED),
        row(3, &[(Write, TRANSACTION)], add_partitions(),
            |a| a.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code == TXN_DENIED),
        row(3, &[(Write, TOPIC)], add_partitions(),
            |a| a.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code == TOPIC_DENIED),
        row(5, &[(ClusterAction, CLUSTER)], kafka::AddPartitionsToTxnRequest::default(), |a| a.error_code == CLUSTER_DENIED),
        row(4, &[(Write, TRANSACTION)], kafka::AddOffsetsToTxnRequest { transactional_id: NAME, group_id: NAME, ..Default::default() },
            |a| a.error_code == TXN_DENIED),
        row(4, &[(Read, GROUP)], kafka::AddOffsetsToTxnRequest { transactional_id: NAME, group_id: NAME, ..Default::default() },
            |a| a.error_code == GROUP_DENIED),
        row(5, &[(Write, TRANSACTION)], kafka::EndTxnRequest { transactional_id: NAME, ..Default::default() },
            |a| a.error_code == TXN_DENIED),
        row(1, &[(Alter, CLUSTER), (ClusterAction, CLUSTER)], write_txn_markers(),
            |a| a.markers[0].topics[0].partitions[0].error_code == CLUSTER_DENIED),
        row(5, &[(Write, TRANSACTION)], commit_in_transaction(), |a| a.topics[0].partitions[0].error_code == TXN_DENIED),
        row(5, &[(Read, GROUP)], commit_in_transaction(), |a| a.topics[0].partitions[0].error_code == GROUP_DENIED),
        row(5, &[(Read, TOPIC)], commit_in_transaction(), |a| a.topics[0].partitions[0].error_code == TOPIC_DENIED),
        row(6, &[(Read, TOPIC)], commit_in_transaction(), |a| a.topics[0].partitions[0].error_code == TOPIC_DENIED),
        row(1, &[], kafka::SaslHandshakeRequest { mechanism: NAME }, |_| false),
        row(2, &[], kafka::SaslAuthenticateRequest { auth_bytes: b"x".as_slice().into() }, |_| false),
        row(3, &[(Describe, CLUSTER)], kafka::DescribeAclsRequest { resource_type_filter: 1, pattern_type_filter: 1, operation: 1,
            permission_type: 1, ..Default::default() }, |a| a.error_code == CLUSTER_DENIED),
        row(3, &[(Alter, CLUSTER)], kafka::CreateAclsRequest { creations: vec![Default::default()] },
            |a| a.results[0].error_code == CLUSTER_DENIED),
        row(3, &[(Alter, CLUSTER)], kafka::DeleteAclsRequest { filters: vec![Default::default()] },
            |a| a.filter_results[0].error_code == CLUSTER_DENIED),
        row(0, &[(Describe, CLUSTER)], kafka::DescribeUserScramCredentialsRequest::default(), |a| a.error_code == CLUSTER_DENIED),
        row(0, &[(Alter, CLUSTER)], kafka::AlterUserScramCredentialsRequest {
            deletions: vec![kafka::alter_user_scram_credentials::ScramCredentialDeletion { name: NAME, mechanism: 1 }],
            ..Default::default() }, |a| a.results[0].error_code == CLUSTER_DENIED),
        // An anonymous principal cannot use delegation tokens at all. `clients::security` and the oracle tests cover authenticated
        // principals.
        row(3, &[], kafka::CreateDelegationTokenRequest { owner_principal_type: Some("User".into()), owner_principal_name: Some(NAME),
            ..Default::default() }, |_| false),
        row(2, &[], kafka::RenewDelegationTokenRequest::default(), |_| false),
        row(2, &[], kafka::ExpireDelegationTokenRequest::default(), |_| false),
        row(3, &[], kafka::DescribeDelegationTokenRequest::default(), |_| false),
        row(0, &[], kafka::GetTelemetrySubscriptionsRequest::default(), |_| false),
        row(0, &[], kafka::PushTelemetryRequest::default(), |_| false),
        row(2, &[(Alter, CLUSTER)], kafka::UpdateFeaturesRequest::default(), |a| a.error_code == CLUSTER_DENIED),
        row(0, &[(Describe, TRANSACTION)], kafka::DescribeTransactionsRequest { transactional_ids: vec![NAME] },
            |a| a.transaction_states[0].error_code == TXN_DENIED),
        row(2, &[(Describe, TRANSACTION)], kafka::ListTransactionsRequest { duration_filter: -1, ..Default::default() },
            |a| a.transaction_states.is_empty()),
        row(4, &[(Describe, TOPIC), (ClusterAction, CLUSTER)], kafka::OffsetForLeaderEpochRequest { replica_id: -2,
            topics: vec![kafka::offset_for_leader_epoch::OffsetForLeaderTopic { topic: NAME, partitions: vec![of_epoch] }] },
            |a| a.topics[0].partitions[0].error_code == TOPIC_DENIED),
        row(4, &[(DescribeConfigs, TOPIC)], describe_configs(entries::TOPIC, "secret"), |a| a.results[0].error_code == TOPIC_DENIED),
        row(4, &[(DescribeConfigs, CLUSTER)], describe_configs(entries::BROKER, "1"), |a| a.results[0].error_code == CLUSTER_DENIED),
        row(4, &[(DescribeConfigs, GROUP)], describe_configs(entries::GROUP, "secret"), |a| a.results[0].error_code == GROUP_DENIED),
        row(4, &[(DescribeConfigs, CLUSTER)], describe_configs(entries::CLIENT_METRICS, "m"), |a| a.results[0].error_code == CLUSTER_DENIED),
        row(2, &[(AlterConfigs, TOPIC)], alter_configs(entries::TOPIC, "secret"), |a| a.responses[0].error_code == TOPIC_DENIED),
        row(2, &[(AlterConfigs, CLUSTER)], alter_configs(entries::BROKER, "1"), |a| a.responses[0].error_code == CLUSTER_DENIED),
        row(2, &[(AlterConfigs, GROUP)], alter_configs(entries::GROUP, "secret"), |a| a.responses[0].error_code == GROUP_DENIED),
        row(2, &[(Alter, CLUSTER)], alter_log_dirs(), |a| a.results[0].partitions[0].error_code == CLUSTER_DENIED),
        row(4, &[(Describe, CLUSTER)], kafka::DescribeLogDirsRequest { topics: None }, |a| a.error_code == CLUSTER_DENIED),
        row(3, &[(Alter, TOPIC)], kafka::CreatePartitionsRequest { timeout_ms: 1000,
            topics: vec![kafka::create_partitions::CreatePartitionsTopic { name: NAME, count: 2, ..Default::default() }],
            ..Default::default() }, |a| a.results[0].error_code == TOPIC_DENIED),
        row(1, &[(AlterConfigs, TOPIC)], change_configs(entries::TOPIC, "secret"), |a| a.responses[0].error_code == TOPIC_DENIED),
        row(1, &[(AlterConfigs, CLUSTER)], change_configs(entries::BROKER, "1"), |a| a.responses[0].error_code == CLUSTER_DENIED),
        row(1, &[(AlterConfigs, GROUP)], change_configs(entries::GROUP, "secret"), |a| a.responses[0].error_code == GROUP_DENIED),
        row(2, &[(Alter, CLUSTER)], kafka::ElectLeadersRequest { topic_partitions: None, ..Default::default() },
            |a| a.error_code == CLUSTER_DENIED),
        row(0, &[(Alter, CLUSTER)], kafka::UnregisterBrokerRequest { broker_id: 77 }, |a| a.error_code == CLUSTER_DENIED),
        row(1, &[(Alter, CLUSTER)], kafka::AlterPartitionReassignmentsRequest::default(), |a| a.error_code == CLUSTER_DENIED),
        row(0, &[(Describe, CLUSTER)], kafka::ListPartitionReassignmentsRequest { topics: None, ..Default::default() },
            |a| a.error_code == CLUSTER_DENIED),
        row(0, &[(Delete, GROUP)], delete_offsets(), |a| a.error_code == GROUP_DENIED),
        row(0, &[(Read, TOPIC)], delete_offsets(), |a| a.topics[0].partitions[0].error_code == TOPIC_DENIED),
        row(1, &[(AlterConfigs, CLUSTER)], kafka::AlterClientQuotasRequest { entries: vec![Default::default()], ..Default::default() },
            |a| a.entries[0].error_code == CLUSTER_DENIED),
        row(1, &[(DescribeConfigs, CLUSTER)], kafka::DescribeClientQuotasRequest::default(), |a| a.error_code == CLUSTER_DENIED),
        row(2, &[(Describe, CLUSTER)], kafka::DescribeQuorumRequest::default(), |a| a.error_code == CLUSTER_DENIED),
        row(2, &[], kafka::DescribeClusterRequest { endpoint_type: 1, ..Default::default() }, |_| false),
        row(0, &[(Read, TOPIC)], kafka::DescribeProducersRequest {
            topics: vec![kafka::describe_producers::TopicRequest { name: NAME, partition_indexes: vec![0] }] },
            |a| a.topics[0].partitions[0].error_code == TOPIC_DENIED),
        row(1, &[(DescribeConfigs, CLUSTER)], kafka::ListConfigResourcesRequest::default(), |a| a.error_code == CLUSTER_DENIED),
        row(0, &[(Describe, TOPIC)], kafka::DescribeTopicPartitionsRequest { response_partition_limit: 10,
            topics: vec![kafka::describe_topic_partitions::TopicRequest { name: NAME }], ..Default::default() },
            |a| a.topics[0].error_code == TOPIC_DENIED),
        row(0, &[(Describe, TOPIC)], kafka::DescribeTopicPartitionsRequest { response_partition_limit: 10, ..Default::default() },
            |a| a.topics.iter().all(|topic| topic.name != Some(NAME))),
        row(2, &[(Delete, GROUP)], kafka::DeleteGroupsRequest { groups_names: vec![NAME] }, |a| a.results[0].error_code == GROUP_DENIED),
        row(6, &[(Delete, CLUSTER), (Delete, TOPIC)], kafka::DeleteTopicsRequest { timeout_ms: 1000,
            topics: vec![kafka::delete_topics::DeleteTopicState { name: None, topic_id: Uuid(ID.0) }],
            ..Default::default() }, |a| a.responses[0].error_code == TOPIC_DENIED),
        row(5, &[(Delete, CLUSTER), (Delete, TOPIC)], delete("secret"), |a| a.responses[0].error_code == TOPIC_DENIED),
    ]
}

#[tokio::test]
async fn every_api_authorizes_before_acting() {
    let parts = Stores::default().start().await;
    let authorizer = Arc::new(DenyList::default());
    let broker = broker(parts.clone(), Arc::clone(&authorizer) as Arc<dyn Authorizer>).await;
    broker.controller.change_topic(ID, new_topic(StorageClass::Disk, 1)).await.unwrap();
    assert!(send_request(&broker, 8, &commit()).await.unwrap().topics[0].partitions[0].error_code.is_ok());
    assert!(send_request(&broker, 4, &init_transactional_producer()).await.unwrap().error_code.is_ok());
    assert!(send_request(&broker, 1, &join_readers("a")).await.unwrap().error_code.is_ok());
    create_share_groups(&broker).await;
    create_streams_group(&broker).await;
    let state = || (parts.image.load(), parts.groups().values().next().unwrap().image());
    let before = state();
    let mut tested_keys = BTreeSet::new();
    for (number, row) in rows().into_iter().enumerate() {
        let key = i16::from_be_bytes([row.frame[0], row.frame[1]]);
        tested_keys.insert(key);
        authorizer.0.lock().clone_from(&row.needs);
        let response = send_row(&broker, &row).await;
        assert_eq!(
            (row.is_denied)(&response),
            !row.needs.is_empty(),
            "row {number}, API {key}: {:?}",
            row.needs
        );
        // A denied response may echo the resource's name, but must reveal nothing else about it.
        assert!(row.needs.is_empty() || response.len() < 200, "row {number}, API {key} reveals too much");
    }
    let served: BTreeSet<i16> = served().iter().map(|served| served.key.key()).collect();
    assert_eq!(tested_keys, served, "each served API has a row");
    assert!(state() == before, "nothing was changed");
}

/// Guards the test above against requests that are denied regardless of permissions.
#[tokio::test]
async fn any_one_required_permission_is_enough() {
    let parts = Stores::default().start().await;
    let authorizer = Arc::new(DenyList::default());
    let broker = broker(parts.clone(), Arc::clone(&authorizer) as Arc<dyn Authorizer>).await;
    broker.controller.change_topic(ID, new_topic(StorageClass::Disk, 1)).await.unwrap();
    assert!(send_request(&broker, 8, &commit()).await.unwrap().topics[0].partitions[0].error_code.is_ok());
    assert!(send_request(&broker, 4, &init_transactional_producer()).await.unwrap().error_code.is_ok());
    assert!(send_request(&broker, 1, &join_readers("a")).await.unwrap().error_code.is_ok());
    create_share_groups(&broker).await;
    create_streams_group(&broker).await;
    for (number, row) in rows().into_iter().enumerate() {
        for allowed in 0..row.needs.len() {
            let mut denied = row.needs.clone();
            denied.remove(allowed);
            authorizer.0.lock().clone_from(&denied);
            assert!(
                !(row.is_denied)(&send_row(&broker, &row).await),
                "row {number} is denied for {denied:?}"
            );
        }
    }
}

async fn send_row(broker: &Arc<crate::Broker>, row: &Row) -> Vec<u8> {
    match call(broker, row.frame.clone()).await {
        ResponseAction::Frame(segments) => segments.concat(),
        other => panic!("{other:?}"),
    }
}
