//! The APIs that ApiVersions lists.

use std::fmt::Debug;

use klamm_conformance::Raw;
use klamm_protocol::alter_client_quotas::{OpData, RequestEntityData, RequestEntryData};
use klamm_protocol::alter_partition_reassignments::{ReassignablePartition, ReassignableTopic};
use klamm_protocol::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use klamm_protocol::alter_user_scram_credentials::ScramCredentialUpsertion;
use klamm_protocol::create_acls::AclCreation;
use klamm_protocol::create_partitions::CreatePartitionsTopic;
use klamm_protocol::delete_acls::DeleteAclsFilter;
use klamm_protocol::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use klamm_protocol::delete_share_group_offsets::DeleteShareGroupOffsetsRequestTopic;
use klamm_protocol::metadata::MetadataRequestTopic;
use klamm_protocol::offset_delete::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use klamm_protocol::update_features::FeatureUpdateKey;
use klamm_protocol::write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic};
use klamm_protocol::{
    AlterClientQuotasRequest, AlterConfigsRequest, AlterPartitionReassignmentsRequest,
    AlterShareGroupOffsetsRequest, AlterUserScramCredentialsRequest, ApiKey, ApiVersionsRequest,
    CreateAclsRequest, CreateDelegationTokenRequest, CreatePartitionsRequest, DeleteAclsRequest,
    DeleteGroupsRequest, DeleteRecordsRequest, DeleteShareGroupOffsetsRequest, DeleteTopicsRequest,
    ExpireDelegationTokenRequest, IncrementalAlterConfigsRequest, MetadataRequest, OffsetDeleteRequest,
    RenewDelegationTokenRequest, Request, UnregisterBrokerRequest, UpdateFeaturesRequest,
    WriteTxnMarkersRequest, alter_configs, incremental_alter_configs,
};
use klamm_testing::wait_until;

use super::Class::{Change, Elsewhere, Read, Traffic};
use super::{DIRECT, Table, Trail, USER, has_line, start};
use crate::interfaces::secured::{cluster, connect, to_commit, to_create};

const APIS: Table = &[
    (Read, &["ApiVersions", "SaslHandshake", "FindCoordinator", "DescribeCluster", "DescribeQuorum"]),
    (Read, &["ListOffsets", "OffsetForLeaderEpoch", "DescribeTopicPartitions", "DescribeLogDirs"]),
    (Read, &["OffsetFetch", "ListGroups", "DescribeGroups", "ConsumerGroupDescribe"]),
    (Read, &["ShareGroupDescribe", "DescribeShareGroupOffsets", "StreamsGroupDescribe"]),
    (Read, &["DescribeProducers", "DescribeTransactions", "ListTransactions"]),
    (Read, &["DescribeConfigs", "ListConfigResources", "ListPartitionReassignments"]),
    (Read, &["DescribeAcls", "DescribeClientQuotas", "DescribeUserScramCredentials"]),
    (Read, &["DescribeDelegationToken"]),
    // These two change nothing in Klamm, as the headers of their handlers explain.
    (Read, &["AlterReplicaLogDirs", "ElectLeaders"]),
    (Traffic, &["Produce", "Fetch", "ShareFetch", "ShareAcknowledge"]),
    (Traffic, &["JoinGroup", "SyncGroup", "Heartbeat", "LeaveGroup"]),
    (Traffic, &["ConsumerGroupHeartbeat", "ShareGroupHeartbeat"]),
    (Traffic, &["StreamsGroupHeartbeat", "StreamsGroupTopologyDescriptionUpdate"]),
    (Traffic, &["InitProducerId", "AddPartitionsToTxn", "AddOffsetsToTxn", "TxnOffsetCommit", "EndTxn"]),
    (Traffic, &["GetTelemetrySubscriptions", "PushTelemetry"]),
    // See `unregistering_a_broker_has_an_event`.
    (Elsewhere, &["UnregisterBroker"]),
    (Change("login succeeded"), &["SaslAuthenticate"]),
    (Change("topic created"), &["CreateTopics", "Metadata"]),
    (Change("partitions added"), &["CreatePartitions"]),
    (Change("topic configuration changed"), &["AlterConfigs", "IncrementalAlterConfigs"]),
    (Change("partitions reassigned"), &["AlterPartitionReassignments"]),
    (Change("topic deleted"), &["DeleteTopics"]),
    (Change("records deleted"), &["DeleteRecords"]),
    (Change("transaction marker written"), &["WriteTxnMarkers"]),
    // The commits of a group's members are traffic.
    (Change("offsets committed by a non-member"), &["OffsetCommit"]),
    (Change("committed offsets deleted"), &["OffsetDelete"]),
    (Change("group deleted"), &["DeleteGroups"]),
    (Change("share group offsets reset"), &["AlterShareGroupOffsets"]),
    (Change("share group offsets deleted"), &["DeleteShareGroupOffsets"]),
    (Change("access control list changed"), &["CreateAcls", "DeleteAcls"]),
    (Change("password changed"), &["AlterUserScramCredentials"]),
    (Change("quotas changed"), &["AlterClientQuotas"]),
    (Change("delegation token changed"), &["CreateDelegationToken", "RenewDelegationToken"]),
    (Change("delegation token changed"), &["ExpireDelegationToken"]),
    (Change("feature changed"), &["UpdateFeatures"]),
];

// Kafka's codes. Configurations and ACLs have the same code for a topic.
const TOPIC: i8 = 2;
const LITERAL: i8 = 3;
const READ: i8 = 3;
const ALLOW: i8 = 3;
const SCRAM_SHA_256: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;

/// A connection whose requests must each leave an audit line.
struct Audited<'a> {
    raw: Raw,
    trail: Trail<'a>,
}

impl Audited<'_> {
    fn call<R>(&mut self, version: i16, request: &R) -> R::Response<'static>
    where
        R: Request,
        R::Response<'static>: Debug,
    {
        let response = self.raw.call(version, request);
        self.trail.expect(R::API.name(), &format!("{response:?}"));
        response
    }
}

fn change_topics(client: &mut Audited<'_>) {
    client.call(7, &to_create("new"));
    let topics = Some(vec![MetadataRequestTopic { name: Some("implicit".into()), ..Default::default() }]);
    client.call(12, &MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() });
    let topics = vec![CreatePartitionsTopic { name: "new".into(), count: 2, assignments: None }];
    client.call(3, &CreatePartitionsRequest { topics, timeout_ms: 10_000, validate_only: false });

    let config = alter_configs::AlterableConfig { name: "retention.ms".into(), value: Some("-1".into()) };
    let resources = vec![alter_configs::AlterConfigsResource {
        resource_type: TOPIC,
        resource_name: "new".into(),
        configs: vec![config],
    }];
    client.call(2, &AlterConfigsRequest { resources, validate_only: false });
    let config = incremental_alter_configs::AlterableConfig {
        name: "retention.ms".into(),
        value: Some("3600000".into()),
        ..Default::default()
    };
    let resources = vec![incremental_alter_configs::AlterConfigsResource {
        resource_type: TOPIC,
        resource_name: "new".into(),
        configs: vec![config],
    }];
    client.call(1, &IncrementalAlterConfigsRequest { resources, validate_only: false });

    let partitions = vec![ReassignablePartition { partition_index: 0, replicas: Some(vec![1]) }];
    let topics = vec![ReassignableTopic { name: "new".into(), partitions }];
    client.call(1, &AlterPartitionReassignmentsRequest { topics, ..Default::default() });
    let topic_names = vec!["new".into()];
    client.call(5, &DeleteTopicsRequest { topic_names, timeout_ms: 10_000, ..Default::default() });
}

fn change_records(client: &mut Audited<'_>) {
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 1 }];
    let topics = vec![DeleteRecordsTopic { name: "orders".into(), partitions }];
    client.call(2, &DeleteRecordsRequest { topics, timeout_ms: 10_000 });
    let topics = vec![WritableTxnMarkerTopic { name: "orders".into(), partition_indexes: vec![0] }];
    let markers = vec![WritableTxnMarker { producer_id: 7, topics, ..Default::default() }];
    client.call(1, &WriteTxnMarkersRequest { markers });
}

fn change_groups(client: &mut Audited<'_>) {
    client.call(8, &to_commit("billing", 1));
    let partitions = vec![OffsetDeleteRequestPartition { partition_index: 0 }];
    let topics = vec![OffsetDeleteRequestTopic { name: "orders".into(), partitions }];
    client.call(0, &OffsetDeleteRequest { group_id: "billing".into(), topics });
    client.call(2, &DeleteGroupsRequest { groups_names: vec!["shipping".into()] });
    let partitions = vec![AlterShareGroupOffsetsRequestPartition { partition_index: 0, start_offset: 0 }];
    let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: "orders".into(), partitions }];
    client.call(0, &AlterShareGroupOffsetsRequest { group_id: "workers".into(), topics });
    let topics = vec![DeleteShareGroupOffsetsRequestTopic { topic_name: "orders".into() }];
    client.call(0, &DeleteShareGroupOffsetsRequest { group_id: "workers".into(), topics });
}

fn change_access(client: &mut Audited<'_>) {
    let creation = AclCreation {
        resource_type: TOPIC,
        resource_name: "orders".into(),
        resource_pattern_type: LITERAL,
        principal: "User:alice".into(),
        host: "*".into(),
        operation: READ,
        permission_type: ALLOW,
    };
    client.call(3, &CreateAclsRequest { creations: vec![creation] });
    let filter = DeleteAclsFilter {
        resource_type_filter: TOPIC,
        resource_name_filter: None,
        pattern_type_filter: LITERAL,
        principal_filter: Some("User:alice".into()),
        host_filter: None,
        operation: READ,
        permission_type: ALLOW,
    };
    client.call(3, &DeleteAclsRequest { filters: vec![filter] });

    let upsertions = vec![ScramCredentialUpsertion {
        name: "alice".into(),
        mechanism: SCRAM_SHA_256,
        iterations: 4096,
        salt: vec![1_u8; 16].into(),
        salted_password: vec![2_u8; 32].into(),
    }];
    client.call(0, &AlterUserScramCredentialsRequest { deletions: Vec::new(), upsertions });
    let entity = vec![RequestEntityData { entity_type: "user".into(), entity_name: Some("alice".into()) }];
    let ops = vec![OpData { key: "producer_byte_rate".into(), value: 1000.0, remove: false }];
    let entries = vec![RequestEntryData { entity, ops }];
    client.call(1, &AlterClientQuotasRequest { entries, validate_only: false });

    let token = client.call(3, &CreateDelegationTokenRequest { max_lifetime_ms: -1, ..Default::default() });
    client.call(2, &RenewDelegationTokenRequest { hmac: token.hmac.clone(), renew_period_ms: 3_600_000 });
    client.call(2, &ExpireDelegationTokenRequest { hmac: token.hmac, expiry_time_period_ms: -1 });
}

fn change_features(client: &mut Audited<'_>) {
    let update = FeatureUpdateKey {
        feature: "transaction.version".into(),
        max_version_level: 1,
        upgrade_type: SAFE_DOWNGRADE,
        ..Default::default()
    };
    client.call(1, &UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() });
}

#[test]
#[ignore = "needs clients: ./test main"]
fn each_change_has_an_event() {
    let broker = start();
    broker.admin(r#"POST /api/v1/groups/shipping/reset {"topic":"orders","to":"earliest","execute":true}"#);
    let mut raw = connect(&broker, &broker.token(USER));
    let apis = raw.call(0, &ApiVersionsRequest::default()).api_keys;
    let served: Vec<String> =
        apis.iter().map(|api| ApiKey::try_from(api.api_key).unwrap().name().to_owned()).collect();
    let mut client = Audited { raw, trail: Trail::new(&broker, APIS, &served, DIRECT) };
    client.trail.expect("SaslAuthenticate", "NONE");
    change_topics(&mut client);
    change_groups(&mut client);
    change_records(&mut client);
    change_access(&mut client);
    change_features(&mut client);
    client.trail.finish();
}

#[test]
#[ignore = "needs clients: ./test main"]
fn unregistering_a_broker_has_an_event() {
    let [first, second, mut third] = cluster(&[]);
    first.acls(USER, "allow", "alter:cluster");
    third.server.terminate();
    // The controller refuses while it counts the broker as live, and it writes the audit line.
    wait_until("the broker is unregistered", || {
        connect(&first, &first.token(USER)).call(0, &UnregisterBrokerRequest { broker_id: 3 });
        let log = [first.server.whole_log(), second.server.whole_log()].concat();
        has_line(&log, "broker unregistered", DIRECT)
    });
}
