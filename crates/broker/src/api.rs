//! The table of supported APIs. Dispatch and ApiVersions both use it. Each handler decides what to ask the
//! authorizer; `tests/authorization.rs` has a row for each API.

use std::{
    future::poll_fn,
    pin::{Pin, pin},
};

use klamm_protocol::{ApiKey, Decode as _, Decoder, ErrorCode, Message as _, encode_response_frame};

use crate::{
    handlers,
    incoming::{Answer, Answered, Incoming, Stop},
    quotas::Meter,
};

/// A served API, in all versions that the codec knows.
#[derive(Debug, Clone)]
pub struct Served {
    /// The API.
    pub key: ApiKey,
    /// Whether requests of this API on one connection may be under way together.
    pub overlaps: bool,
}

macro_rules! apis {
    ($($name:ident = $handler:ident, $request:ident, overlaps: $overlaps:literal;)*) => {
        /// All served APIs, by key.
        pub fn served() -> &'static [Served] {
            const SERVED: &[Served] = &[$(Served {
                key: ApiKey::$name,
                overlaps: $overlaps,
            },)*];
            SERVED
        }

        /// Answers a request of a served API and version.
        pub(crate) fn dispatch(incoming: &Incoming) -> Pin<Box<dyn Future<Output = Answered> + Send + '_>> {
            match incoming.api {
                $(ApiKey::$name => Box::pin(async move {
                    let (mut decoder, mut meter) = (Decoder::new(&incoming.frame), Meter::of(incoming));
                    // Bytes after the request are passed over, as Kafka does: librdkafka 2 sends some with Metadata v12.
                    let request = match incoming.skip_header(&mut decoder)
                        .and_then(|()| meter.time(|| klamm_protocol::$request::decode(&mut decoder, incoming.version))) {
                        Ok(request) => request,
                        Err(error) => return close(format!("a bad {} request: {error}", incoming.api)),
                    };
                    let mut handling = pin!(handlers::$handler::handle(incoming, request));
                    match poll_fn(|cx| meter.time(|| handling.as_mut().poll(cx))).await {
                        Ok(mut response) => {
                            meter.charge();
                            response.set_throttle_time_ms(incoming.throttle_ms());
                            match meter.time(|| encode_response_frame(incoming.version, incoming.correlation_id, &response)) {
                                Ok((frame, error)) => Answered { answer: Answer::Frame(frame), error },
                                Err(error) => {
                                    tracing::error!(api = %incoming.api, version = incoming.version, %error, "the answer can't be encoded");
                                    close(format!("no {} answer: {error}", incoming.api))
                                }
                            }
                        }
                        Err(Stop::Nothing) => Answered { answer: Answer::Nothing, error: ErrorCode::NONE },
                        Err(Stop::Close(why)) => close(why),
                    }
                }),)*
                other => Box::pin(async move { close(format!("{other} is not served")) }),
            }
        }
    };
}

apis! {
    Produce = produce, ProduceRequest, overlaps: true;
    Fetch = fetch, FetchRequest, overlaps: false;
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
    GetTelemetrySubscriptions = get_telemetry_subscriptions, GetTelemetrySubscriptionsRequest, overlaps: false;
    PushTelemetry = push_telemetry, PushTelemetryRequest, overlaps: false;
    ListConfigResources = list_config_resources, ListConfigResourcesRequest, overlaps: false;
    DescribeTopicPartitions = describe_topic_partitions, DescribeTopicPartitionsRequest, overlaps: false;
}

fn close(why: String) -> Answered {
    Answered { answer: Answer::Close(why), error: ErrorCode::NONE }
}

/// The row of an API.
pub(crate) fn find(key: ApiKey) -> Option<&'static Served> {
    served().iter().find(|served| served.key == key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_in_order() {
        assert!(served().is_sorted_by_key(|served| served.key.key()));
    }
}
