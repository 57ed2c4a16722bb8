//! The table of supported APIs. Dispatch and ApiVersions both use it. Each handler does its own authorization; `tests/authorization.rs` has
//! a row for each API.

use klamm_protocol::ApiKey;

/// Invokes the macro `$callback` with all rows of the API table. A row has the API, its handler's module, its request type, the
/// service that the handler receives, and [`ServedApi::overlaps`].
macro_rules! with_apis {
    ($callback:ident) => {
        $callback! {
            Produce = produce, ProduceRequest, produce, overlaps: true;
            Fetch = fetch, CompactFetchRequest, fetch, overlaps: false;
            ListOffsets = list_offsets, ListOffsetsRequest, fetch, overlaps: false;
            Metadata = metadata, MetadataRequest, admin, overlaps: false;
            OffsetCommit = offset_commit, OffsetCommitRequest, coordinators, overlaps: true;
            OffsetFetch = offset_fetch, OffsetFetchRequest, coordinators, overlaps: false;
            FindCoordinator = find_coordinator, FindCoordinatorRequest, metadata, overlaps: false;
            JoinGroup = join_group, JoinGroupRequest, coordinators, overlaps: false;
            Heartbeat = heartbeat, HeartbeatRequest, coordinators, overlaps: false;
            LeaveGroup = leave_group, LeaveGroupRequest, coordinators, overlaps: false;
            SyncGroup = sync_group, SyncGroupRequest, coordinators, overlaps: false;
            DescribeGroups = describe_groups, DescribeGroupsRequest, coordinators, overlaps: false;
            ListGroups = list_groups, ListGroupsRequest, coordinators, overlaps: false;
            SaslHandshake = sasl_handshake, SaslHandshakeRequest, access, overlaps: false;
            ApiVersions = api_versions, ApiVersionsRequest, configs, overlaps: false;
            CreateTopics = create_topics, CreateTopicsRequest, admin, overlaps: false;
            DeleteTopics = delete_topics, DeleteTopicsRequest, admin, overlaps: false;
            DeleteRecords = delete_records, DeleteRecordsRequest, metadata, overlaps: false;
            InitProducerId = init_producer_id, InitProducerIdRequest, coordinators, overlaps: false;
            OffsetForLeaderEpoch = offset_for_leader_epoch, OffsetForLeaderEpochRequest, fetch, overlaps: false;
            AddPartitionsToTxn = add_partitions_to_txn, AddPartitionsToTxnRequest, coordinators, overlaps: false;
            AddOffsetsToTxn = add_offsets_to_txn, AddOffsetsToTxnRequest, coordinators, overlaps: false;
            EndTxn = end_txn, EndTxnRequest, coordinators, overlaps: false;
            WriteTxnMarkers = write_txn_markers, WriteTxnMarkersRequest, access, overlaps: false;
            TxnOffsetCommit = txn_offset_commit, TxnOffsetCommitRequest, coordinators, overlaps: false;
            DescribeAcls = describe_acls, DescribeAclsRequest, access, overlaps: false;
            CreateAcls = create_acls, CreateAclsRequest, access, overlaps: false;
            DeleteAcls = delete_acls, DeleteAclsRequest, access, overlaps: false;
            DescribeConfigs = describe_configs, DescribeConfigsRequest, admin, overlaps: false;
            AlterConfigs = alter_configs, AlterConfigsRequest, admin, overlaps: false;
            AlterReplicaLogDirs = alter_replica_log_dirs, AlterReplicaLogDirsRequest, metadata, overlaps: false;
            DescribeLogDirs = describe_log_dirs, DescribeLogDirsRequest, metadata, overlaps: false;
            SaslAuthenticate = sasl_authenticate, SaslAuthenticateRequest, access, overlaps: false;
            CreatePartitions = create_partitions, CreatePartitionsRequest, admin, overlaps: false;
            CreateDelegationToken = create_delegation_token, CreateDelegationTokenRequest, access, overlaps: false;
            RenewDelegationToken = renew_delegation_token, RenewDelegationTokenRequest, access, overlaps: false;
            ExpireDelegationToken = expire_delegation_token, ExpireDelegationTokenRequest, access, overlaps: false;
            DescribeDelegationToken = describe_delegation_token, DescribeDelegationTokenRequest, access, overlaps: false;
            DeleteGroups = delete_groups, DeleteGroupsRequest, coordinators, overlaps: false;
            ElectLeaders = elect_leaders, ElectLeadersRequest, metadata, overlaps: false;
            IncrementalAlterConfigs = incremental_alter_configs, IncrementalAlterConfigsRequest, admin, overlaps: false;
            AlterPartitionReassignments = alter_partition_reassignments, AlterPartitionReassignmentsRequest, admin, overlaps: false;
            ListPartitionReassignments = list_partition_reassignments, ListPartitionReassignmentsRequest, metadata, overlaps: false;
            OffsetDelete = offset_delete, OffsetDeleteRequest, coordinators, overlaps: false;
            DescribeClientQuotas = describe_client_quotas, DescribeClientQuotasRequest, access, overlaps: false;
            AlterClientQuotas = alter_client_quotas, AlterClientQuotasRequest, access, overlaps: false;
            DescribeUserScramCredentials = describe_user_scram_credentials, DescribeUserScramCredentialsRequest, access, overlaps: false;
            AlterUserScramCredentials = alter_user_scram_credentials, AlterUserScramCredentialsRequest, access, overlaps: false;
            DescribeQuorum = describe_quorum, DescribeQuorumRequest, metadata, overlaps: false;
            UpdateFeatures = update_features, UpdateFeaturesRequest, metadata, overlaps: false;
            DescribeCluster = describe_cluster, DescribeClusterRequest, metadata, overlaps: false;
            DescribeProducers = describe_producers, DescribeProducersRequest, metadata, overlaps: false;
            UnregisterBroker = unregister_broker, UnregisterBrokerRequest, metadata, overlaps: false;
            DescribeTransactions = describe_transactions, DescribeTransactionsRequest, coordinators, overlaps: false;
            ListTransactions = list_transactions, ListTransactionsRequest, coordinators, overlaps: false;
            ConsumerGroupHeartbeat = consumer_group_heartbeat, ConsumerGroupHeartbeatRequest, coordinators, overlaps: false;
            ConsumerGroupDescribe = consumer_group_describe, ConsumerGroupDescribeRequest, coordinators, overlaps: false;
            GetTelemetrySubscriptions = get_telemetry_subscriptions, GetTelemetrySubscriptionsRequest, monitoring, overlaps: false;
            PushTelemetry = push_telemetry, PushTelemetryRequest, monitoring, overlaps: false;
            ListConfigResources = list_config_resources, ListConfigResourcesRequest, metadata, overlaps: false;
            DescribeTopicPartitions = describe_topic_partitions, DescribeTopicPartitionsRequest, metadata, overlaps: false;
            ShareGroupHeartbeat = share_group_heartbeat, ShareGroupHeartbeatRequest, shares, overlaps: false;
            ShareGroupDescribe = share_group_describe, ShareGroupDescribeRequest, shares, overlaps: false;
            ShareFetch = share_fetch, ShareFetchRequest, shares, overlaps: false;
            ShareAcknowledge = share_acknowledge, ShareAcknowledgeRequest, shares, overlaps: false;
            StreamsGroupHeartbeat = streams_group_heartbeat, StreamsGroupHeartbeatRequest, coordinators, overlaps: false;
            StreamsGroupDescribe = streams_group_describe, StreamsGroupDescribeRequest, coordinators, overlaps: false;
            DescribeShareGroupOffsets = describe_share_group_offsets, DescribeShareGroupOffsetsRequest, shares, overlaps: false;
            AlterShareGroupOffsets = alter_share_group_offsets, AlterShareGroupOffsetsRequest, shares, overlaps: false;
            DeleteShareGroupOffsets = delete_share_group_offsets, DeleteShareGroupOffsetsRequest, shares, overlaps: false;
            StreamsGroupTopologyDescriptionUpdate = streams_group_topology_description_update,
                StreamsGroupTopologyDescriptionUpdateRequest, coordinators, overlaps: false;
        }
    };
}
pub(crate) use with_apis;

/// The APIs that a client may call before it has authenticated.
pub(crate) const APIS_ALLOWED_BEFORE_LOGIN: [ApiKey; 3] =
    [ApiKey::ApiVersions, ApiKey::SaslHandshake, ApiKey::SaslAuthenticate];

/// A Kafka API that this broker serves, in all versions that the codec supports.
#[derive(Debug, Clone)]
pub struct ServedApi {
    /// The API's key in Kafka's protocol.
    pub key: ApiKey,
    /// True if several requests of this API on one connection may be handled concurrently.
    pub overlaps: bool,
}

macro_rules! served {
    ($($name:ident = $handler:ident, $request:ident, $service:ident, overlaps: $overlaps:literal;)*) => {
        /// Returns all served APIs, sorted by key.
        pub fn served() -> &'static [ServedApi] {
            const SERVED: &[ServedApi] = &[$(ServedApi {
                key: ApiKey::$name,
                overlaps: $overlaps,
            },)*];
            SERVED
        }
    };
}
with_apis!(served);

/// Returns the table's row for an API, or None if the API is not served.
pub(crate) fn find(key: ApiKey) -> Option<&'static ServedApi> {
    served().iter().find(|served| served.key == key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn api_table_is_sorted_by_key() {
        assert!(served().is_sorted_by_key(|served| served.key.key()));
    }
}
