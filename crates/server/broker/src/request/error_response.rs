//! Builds the response that fails a whole request without running its handler. The error is set where clients look for it: on each entry of
//! the request, or else at the top level.

use std::collections::BTreeSet;

use bytes::Bytes;
use klamm_protocol::{self as protocol, ApiKey, Decode as _, Decoder, ErrorCode};

/// Builds a protocol message with the given fields, and defaults for the others.
macro_rules! with {
    ($($path:ident)::+ { $($field:ident $(: $value:expr)?),* $(,)? }) => {{
        #[allow(clippy::needless_update, reason = "some callers name every field")]
        let message = protocol::$($path)::+ { $($field $(: $value)?,)* ..Default::default() };
        message
    }};
}

fn map_all<T, U>(items: Vec<T>, map: impl FnMut(T) -> U) -> Vec<U> {
    items.into_iter().map(map).collect()
}

/// Returns the response frame that fails the request in `body` with `error_code`. It covers the controller's APIs and the APIs that need
/// fresh state. Returns None for other APIs, and for a malformed request.
pub fn error_response(
    api: ApiKey,
    version: i16,
    correlation_id: i32,
    mut body: Decoder<'_>,
    error_code: ErrorCode,
) -> Option<Vec<Bytes>> {
    macro_rules! request {
        ($request:ident) => {
            protocol::$request::decode(&mut body, version).ok()?
        };
    }
    macro_rules! respond {
        ($response:expr) => {
            protocol::encode_response_frame(version, correlation_id, &$response).ok().map(|(frame, _)| frame)
        };
    }
    match api {
        ApiKey::ListOffsets => respond!(list_offsets_error(request!(ListOffsetsRequest), error_code)),
        ApiKey::OffsetFetch => {
            respond!(offset_fetch_error(request!(OffsetFetchRequest), version, error_code))
        }
        ApiKey::DescribeTransactions => {
            let ids: BTreeSet<_> =
                request!(DescribeTransactionsRequest).transactional_ids.into_iter().collect();
            let states = ids.into_iter().map(|transactional_id| {
                with!(describe_transactions::TransactionState { transactional_id, error_code })
            });
            respond!(with!(DescribeTransactionsResponse { transaction_states: states.collect() }))
        }
        ApiKey::DescribeShareGroupOffsets => {
            let groups = map_all(request!(DescribeShareGroupOffsetsRequest).groups, |group| {
                with!(describe_share_group_offsets::DescribeShareGroupOffsetsResponseGroup {
                    group_id: group.group_id,
                    error_code
                })
            });
            respond!(with!(DescribeShareGroupOffsetsResponse { groups }))
        }
        ApiKey::CreateTopics => respond!(create_topics_error(request!(CreateTopicsRequest), error_code)),
        ApiKey::DeleteTopics => respond!(delete_topics_error(request!(DeleteTopicsRequest), error_code)),
        ApiKey::CreatePartitions => {
            let results = map_all(request!(CreatePartitionsRequest).topics, |topic| {
                with!(create_partitions::CreatePartitionsTopicResult { name: topic.name, error_code })
            });
            respond!(with!(CreatePartitionsResponse { results }))
        }
        ApiKey::AlterConfigs => {
            let responses = map_all(request!(AlterConfigsRequest).resources, |resource| {
                with!(alter_configs::AlterConfigsResourceResponse {
                    resource_type: resource.resource_type,
                    resource_name: resource.resource_name,
                    error_code,
                    error_message: None
                })
            });
            respond!(with!(AlterConfigsResponse { responses }))
        }
        ApiKey::IncrementalAlterConfigs => {
            let responses = map_all(request!(IncrementalAlterConfigsRequest).resources, |resource| {
                with!(incremental_alter_configs::AlterConfigsResourceResponse {
                    resource_type: resource.resource_type,
                    resource_name: resource.resource_name,
                    error_code,
                    error_message: None
                })
            });
            respond!(with!(IncrementalAlterConfigsResponse { responses }))
        }
        ApiKey::CreateAcls => {
            let results = map_all(request!(CreateAclsRequest).creations, |_| {
                with!(create_acls::AclCreationResult { error_code, error_message: None })
            });
            respond!(with!(CreateAclsResponse { results }))
        }
        ApiKey::DeleteAcls => {
            let filter_results = map_all(request!(DeleteAclsRequest).filters, |_| {
                with!(delete_acls::DeleteAclsFilterResult { error_code, error_message: None })
            });
            respond!(with!(DeleteAclsResponse { filter_results }))
        }
        ApiKey::AlterClientQuotas => {
            respond!(client_quotas_error(request!(AlterClientQuotasRequest), error_code))
        }
        ApiKey::AlterUserScramCredentials => {
            respond!(scram_credentials_error(request!(AlterUserScramCredentialsRequest), error_code))
        }
        ApiKey::AlterPartitionReassignments => {
            respond!(with!(AlterPartitionReassignmentsResponse { error_code, error_message: None }))
        }
        ApiKey::ListPartitionReassignments => {
            respond!(with!(ListPartitionReassignmentsResponse { error_code, error_message: None }))
        }
        ApiKey::UpdateFeatures => respond!(with!(UpdateFeaturesResponse { error_code, error_message: None })),
        ApiKey::DescribeQuorum => respond!(with!(DescribeQuorumResponse { error_code, error_message: None })),
        ApiKey::UnregisterBroker => {
            respond!(with!(UnregisterBrokerResponse { error_code, error_message: None }))
        }
        ApiKey::CreateDelegationToken => respond!(with!(CreateDelegationTokenResponse { error_code })),
        ApiKey::DescribeDelegationToken => respond!(with!(DescribeDelegationTokenResponse { error_code })),
        ApiKey::RenewDelegationToken => respond!(with!(RenewDelegationTokenResponse { error_code })),
        ApiKey::ExpireDelegationToken => respond!(with!(ExpireDelegationTokenResponse { error_code })),
        _ => None,
    }
}

fn list_offsets_error(
    request: protocol::ListOffsetsRequest<'_>,
    error_code: ErrorCode,
) -> protocol::ListOffsetsResponse<'_> {
    let topics = map_all(request.topics, |topic| {
        let partitions = map_all(topic.partitions, |partition| {
            let partition_index = partition.partition_index;
            with!(list_offsets::ListOffsetsPartitionResponse { partition_index, error_code })
        });
        with!(list_offsets::ListOffsetsTopicResponse { name: topic.name, partitions })
    });
    with!(ListOffsetsResponse { topics })
}

fn offset_fetch_error(
    request: protocol::OffsetFetchRequest<'_>,
    version: i16,
    error_code: ErrorCode,
) -> protocol::OffsetFetchResponse<'_> {
    match version {
        ..=1 => {
            let topics = map_all(request.topics.unwrap_or_default(), |topic| {
                let partitions = map_all(topic.partition_indexes, |partition_index| {
                    let committed_offset = -1;
                    with!(offset_fetch::OffsetFetchResponsePartition {
                        partition_index,
                        committed_offset,
                        error_code
                    })
                });
                with!(offset_fetch::OffsetFetchResponseTopic { name: topic.name, partitions })
            });
            with!(OffsetFetchResponse { topics })
        }
        2..=7 => with!(OffsetFetchResponse { error_code }),
        _ => {
            let groups = map_all(request.groups, |group| {
                with!(offset_fetch::OffsetFetchResponseGroup { group_id: group.group_id, error_code })
            });
            with!(OffsetFetchResponse { groups })
        }
    }
}

fn create_topics_error(
    request: protocol::CreateTopicsRequest<'_>,
    error_code: ErrorCode,
) -> protocol::CreateTopicsResponse<'_> {
    let topics = map_all(request.topics, |topic| {
        with!(create_topics::CreatableTopicResult { name: topic.name, error_code, error_message: None })
    });
    with!(CreateTopicsResponse { topics })
}

fn delete_topics_error(
    request: protocol::DeleteTopicsRequest<'_>,
    error_code: ErrorCode,
) -> protocol::DeleteTopicsResponse<'_> {
    let mut responses = map_all(request.topics, |topic| {
        with!(delete_topics::DeletableTopicResult { name: topic.name, topic_id: topic.topic_id, error_code })
    });
    let by_name = |name| with!(delete_topics::DeletableTopicResult { name: Some(name), error_code });
    responses.extend(request.topic_names.into_iter().map(by_name));
    with!(DeleteTopicsResponse { responses })
}

fn client_quotas_error(
    request: protocol::AlterClientQuotasRequest<'_>,
    error_code: ErrorCode,
) -> protocol::AlterClientQuotasResponse<'_> {
    let entries = map_all(request.entries, |entry| {
        let entity = map_all(entry.entity, |part| {
            with!(alter_client_quotas::ResponseEntityData {
                entity_type: part.entity_type,
                entity_name: part.entity_name
            })
        });
        with!(alter_client_quotas::ResponseEntryData { entity, error_code, error_message: None })
    });
    with!(AlterClientQuotasResponse { entries })
}

fn scram_credentials_error(
    request: protocol::AlterUserScramCredentialsRequest<'_>,
    error_code: ErrorCode,
) -> protocol::AlterUserScramCredentialsResponse<'_> {
    let mut users: BTreeSet<_> = request.deletions.into_iter().map(|deletion| deletion.name).collect();
    users.extend(request.upsertions.into_iter().map(|upsertion| upsertion.name));
    let results = users.into_iter().map(|user| {
        with!(alter_user_scram_credentials::AlterUserScramCredentialsResult {
            user,
            error_code,
            error_message: None
        })
    });
    with!(AlterUserScramCredentialsResponse { results: results.collect() })
}

#[cfg(test)]
#[test]
fn every_version_has_an_error_response() {
    macro_rules! check {
        ($($request:ident),*) => {$(
            let api = <protocol::$request as protocol::Message>::API;
            for version in api.versions() {
                let frame = protocol::encode_request_frame(version, 1, None, &protocol::$request::default()).unwrap().concat();
                let mut body = Decoder::new(&frame[4..]);
                protocol::decode_request_header(&mut body).unwrap();
                assert!(error_response(api, version, 1, body, ErrorCode::NOT_CONTROLLER).is_some(), "{api} v{version}");
            }
        )*};
    }
    check!(
        ListOffsetsRequest,
        OffsetFetchRequest,
        DescribeTransactionsRequest,
        DescribeShareGroupOffsetsRequest,
        CreateTopicsRequest,
        DeleteTopicsRequest,
        CreatePartitionsRequest,
        AlterConfigsRequest,
        IncrementalAlterConfigsRequest,
        CreateAclsRequest,
        DeleteAclsRequest,
        AlterClientQuotasRequest,
        AlterUserScramCredentialsRequest,
        AlterPartitionReassignmentsRequest,
        ListPartitionReassignmentsRequest,
        UpdateFeaturesRequest,
        DescribeQuorumRequest,
        UnregisterBrokerRequest,
        CreateDelegationTokenRequest,
        RenewDelegationTokenRequest,
        ExpireDelegationTokenRequest
    );
}
