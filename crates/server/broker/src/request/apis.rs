//! The table of supported APIs. Dispatch and ApiVersions both use it. Each handler does its own authorization; `tests/authorization.rs` has
//! a row for each API.

use klamm_protocol::ApiKey;

/// Invokes the macro `$callback` with all rows of the API table. A row has the API, its handler's module, its request type, and
/// [`ServedApi::overlaps`].
macro_rules! with_apis {
    ($callback:ident) => {
        $callback! {
            Produce = produce, ProduceRequest, overlaps: true;
            Fetch = fetch, CompactFetchRequest, overlaps: false;
            ListOffsets = list_offsets, ListOffsetsRequest, overlaps: false;
            Metadata = metadata, MetadataRequest, overlaps: false;
            OffsetCommit = offset_commit, OffsetCommitRequest, overlaps: false;
            OffsetFetch = offset_fetch, OffsetFetchRequest, overlaps: false;
            FindCoordinator = find_coordinator, FindCoordinatorRequest, overlaps: false;
            JoinGroup = join_group, JoinGroupRequest, overlaps: false;
            Heartbeat = heartbeat, HeartbeatRequest, overlaps: false;
            LeaveGroup = leave_group, LeaveGroupRequest, overlaps: false;
            SyncGroup = sync_group, SyncGroupRequest, overlaps: false;
            DescribeGroups = describe_groups, DescribeGroupsRequest, overlaps: false;
            ListGroups = list_groups, ListGroupsRequest, overlaps: false;
            SaslHandshake = sasl_handshake, SaslHandshakeRequest, overlaps: false;
            ApiVersions = api_versions, ApiVersionsRequest, overlaps: false;
            CreateTopics = create_topics, CreateTopicsRequest, overlaps: false;
            DeleteTopics = delete_topics, DeleteTopicsRequest, overlaps: false;
            DeleteRecords = delete_records, DeleteRecordsRequest, overlaps: false;
            InitProducerId = init_producer_id, InitProducerIdRequest, overlaps: false;
            OffsetForLeaderEpoch = offset_for_leader_epoch, OffsetForLeaderEpochRequest, overlaps: false;
            AddPartitionsToTxn = add_partitions_to_txn, AddPartitionsToTxnRequest, overlaps: false;
            AddOffsetsToTxn = add_offsets_to_txn, AddOffsetsToTxnRequest, overlaps: false;
            EndTxn = end_txn, EndTxnRequest, overlaps: false;
            WriteTxnMarkers = write_txn_markers, WriteTxnMarkersRequest, overlaps: false;
            TxnOffsetCommit = txn_offset_commit, TxnOffsetCommitRequest, overlaps: false;
            DescribeAcls = describe_acls, DescribeAclsRequest, overlaps: false;
            CreateAcls = create_acls, CreateAclsRequest, overlaps: false;
            DeleteAcls = delete_acls, DeleteAclsRequest, overlaps: false;
            DescribeConfigs = describe_configs, DescribeConfigsRequest, overlaps: false;
            AlterConfigs = alter_configs, AlterConfigsRequest, overlaps: false;
            AlterReplicaLogDirs = alter_replica_log_dirs, AlterReplicaLogDirsRequest, overlaps: false;
            DescribeLogDirs = describe_log_dirs, DescribeLogDirsRequest, overlaps: false;
            SaslAuthenticate = sasl_authenticate, SaslAuthenticateRequest, overlaps: false;
            CreatePartitions = create_partitions, CreatePartitionsRequest, overlaps: false;
            CreateDelegationToken = create_delegation_token, CreateDelegationTokenRequest, overlaps: false;
            RenewDelegationToken = renew_delegation_token, RenewDelegationTokenRequest, overlaps: false;
            ExpireDelegationToken = expire_delegation_token, ExpireDelegationTokenRequest, overlaps: false;
            DescribeDelegationToken = describe_delegation_token, DescribeDelegationTokenRequest, overlaps: false;
            DeleteGroups = delete_groups, DeleteGroupsRequest, overlaps: false;
            ElectLeaders = elect_leaders, ElectLeadersRequest, overlaps: false;
            IncrementalAlterConfigs = incremental_alter_configs, IncrementalAlterConfigsRequest, overlaps: false;
            AlterPartitionReassignments = alter_partition_reassignments, AlterPartitionReassignmentsRequest, overlaps: false;
            ListPartitionReassignments = list_partition_reassignments, ListPartitionReassignmentsRequest, overlaps: false;
            OffsetDelete = offset_delete, OffsetDeleteRequest, overlaps: false;
            DescribeClientQuotas = describe_client_quotas, DescribeClientQuotasRequest, overlaps: false;
            AlterClientQuotas = alter_client_quotas, AlterClientQuotasRequest, overlaps: false;
            DescribeUserScramCredentials = describe_user_scram_credentials, DescribeUserScramCredentialsRequest, overlaps: false;
            AlterUserScramCredentials = alter_user_scram_credentials, AlterUserScramCredentialsRequest, overlaps: false;
            DescribeQuorum = describe_quorum, DescribeQuorumRequest, overlaps: false;
            UpdateFeatures = update_features, UpdateFeaturesRequest, overlaps: false;
            DescribeCluster = describe_cluster, DescribeClusterRequest, overlaps: false;
            DescribeProducers = describe_producers, DescribeProducersRequest, overlaps: false;
            UnregisterBroker = unregister_broker, UnregisterBrokerRequest, overlaps: false;
            DescribeTransactions = describe_transactions, DescribeTransactionsRequest, overlaps: false;
            ListTransactions = list_transactions, ListTransactionsRequest, overlaps: false;
            ConsumerGroupHeartbeat = consumer_group_heartbeat, ConsumerGroupHeartbeatRequest, overlaps: false;
            ConsumerGroupDescribe = consumer_group_describe, ConsumerGroupDescribeRequest, overlaps: false;
            GetTelemetrySubscriptions = get_telemetry_subscriptions, GetTelemetrySubscriptionsRequest, overlaps: false;
            PushTelemetry = push_telemetry, PushTelemetryRequest, overlaps: false;
            ListConfigResources = list_config_resources, ListConfigResourcesRequest, overlaps: false;
            DescribeTopicPartitions = describe_topic_partitions, DescribeTopicPartitionsRequest, overlaps: false;
            ShareGroupHeartbeat = share_group_heartbeat, ShareGroupHeartbeatRequest, overlaps: false;
            ShareGroupDescribe = share_group_describe, ShareGroupDescribeRequest, overlaps: false;
            ShareFetch = share_fetch, ShareFetchRequest, overlaps: false;
            ShareAcknowledge = share_acknowledge, ShareAcknowledgeRequest, overlaps: false;
            StreamsGroupHeartbeat = streams_group_heartbeat, StreamsGroupHeartbeatRequest, overlaps: false;
            StreamsGroupDescribe = streams_group_describe, StreamsGroupDescribeRequest, overlaps: false;
            DescribeShareGroupOffsets = describe_share_group_offsets, DescribeShareGroupOffsetsRequest, overlaps: false;
            AlterShareGroupOffsets = alter_share_group_offsets, AlterShareGroupOffsetsRequest, overlaps: false;
            DeleteShareGroupOffsets = delete_share_group_offsets, DeleteShareGroupOffsetsRequest, overlaps: false;
            StreamsGroupTopologyDescriptionUpdate = streams_group_topology_description_update,
                StreamsGroupTopologyDescriptionUpdateRequest, overlaps: false;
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
    ($($name:ident = $handler:ident, $request:ident, overlaps: $overlaps:literal;)*) => {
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
