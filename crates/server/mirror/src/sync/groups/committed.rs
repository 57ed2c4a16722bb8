//! Reads and writes committed offsets together with their metadata, in which Kafka Streams keeps its stream time.

use std::collections::BTreeMap;

use klamm_client::{ApiKey, Client, Error, ErrorCode, TopicPartition};
use klamm_model::Offset;
use klamm_protocol::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse,
    offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    offset_fetch::OffsetFetchRequestGroup,
};

/// The last version of OffsetFetch and OffsetCommit that identifies topics by name rather than by id.
const LAST_VERSION_WITH_TOPIC_NAMES: i16 = 9;
/// The first version of OffsetFetch with `require_stable`, and (below) the first that takes a list of groups.
const FIRST_VERSION_WITH_REQUIRE_STABLE: i16 = 7;
const FIRST_VERSION_WITH_GROUP_LIST: i16 = 8;

/// Committed offsets by partition, each with its metadata string.
pub(super) type Offsets = BTreeMap<TopicPartition, (Offset, String)>;

/// Extracts the offsets and the first error code from an OffsetFetch response.
fn parse_response(response: &OffsetFetchResponse<'_>) -> (Offsets, ErrorCode) {
    let (mut offsets, mut codes) = (Offsets::new(), vec![response.error_code]);
    codes.extend(response.groups.iter().map(|group| group.error_code));
    let mut take = |topic: &str, index, offset: Offset, metadata: Option<&str>, code| {
        codes.push(code);
        if offset >= 0 {
            offsets
                .insert(TopicPartition::new(topic, index), (offset, metadata.unwrap_or_default().to_owned()));
        }
    };
    for topic in &response.topics {
        for partition in &topic.partitions {
            take(
                &topic.name,
                partition.partition_index,
                partition.committed_offset,
                partition.metadata.as_deref(),
                partition.error_code,
            );
        }
    }
    for topic in response.groups.iter().flat_map(|group| &group.topics) {
        for partition in &topic.partitions {
            take(
                &topic.name,
                partition.partition_index,
                partition.committed_offset,
                partition.metadata.as_deref(),
                partition.error_code,
            );
        }
    }
    (offsets, codes.into_iter().find(|code| code.is_err()).unwrap_or_default())
}

fn check_error_code(code: ErrorCode, what: &str) -> Result<(), Error> {
    if code.is_ok() { Ok(()) } else { Err(Error::Refused { what: what.to_owned(), code, message: None }) }
}

/// Fetches all committed offsets of a group. With `require_stable`, it fails while an open transaction has pending offsets of the group.
pub(super) async fn fetch_offsets(
    client: &Client,
    group: &str,
    require_stable: bool,
) -> Result<Offsets, Error> {
    let version = client.version_at(None, ApiKey::OffsetFetch, LAST_VERSION_WITH_TOPIC_NAMES).await?;
    let mut request = OffsetFetchRequest {
        require_stable: require_stable && version >= FIRST_VERSION_WITH_REQUIRE_STABLE,
        ..Default::default()
    };
    if version >= FIRST_VERSION_WITH_GROUP_LIST {
        request.groups =
            vec![OffsetFetchRequestGroup { group_id: group.into(), topics: None, ..Default::default() }];
    } else {
        (request.group_id, request.topics) = (group.into(), None);
    }
    let retry_code = |response: &OffsetFetchResponse<'_>| {
        Some(parse_response(response).1)
            .filter(|code| *code != ErrorCode::UNSTABLE_OFFSET_COMMIT)
            .unwrap_or_default()
    };
    let (offsets, code) =
        parse_response(&client.call_coordinator(group, &request, version, retry_code).await?.get()?);
    let what = if code == ErrorCode::UNSTABLE_OFFSET_COMMIT {
        "an open transaction has some"
    } else {
        "reading them"
    };
    check_error_code(code, what).map(|()| offsets)
}

/// Commits offsets as an admin client does, without a generation. A group that has members rejects this.
pub(super) async fn commit_offsets(client: &Client, group: &str, offsets: &Offsets) -> Result<(), Error> {
    let mut by_topic = BTreeMap::<&str, Vec<_>>::new();
    for (topic_partition, (offset, metadata)) in offsets {
        by_topic.entry(&topic_partition.topic).or_default().push(OffsetCommitRequestPartition {
            partition_index: topic_partition.partition,
            committed_offset: *offset,
            committed_leader_epoch: -1,
            committed_metadata: Some(metadata.as_str().into()),
        });
    }
    let topics = by_topic.into_iter().map(|(name, partitions)| OffsetCommitRequestTopic {
        name: name.into(),
        partitions,
        ..Default::default()
    });
    let request = OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: -1,
        topics: topics.collect(),
        ..Default::default()
    };
    let code = |response: &OffsetCommitResponse<'_>| {
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|partition| partition.error_code).find(|code| code.is_err()).unwrap_or_default()
    };
    check_error_code(
        code(&client.call_coordinator(group, &request, LAST_VERSION_WITH_TOPIC_NAMES, code).await?.get()?),
        "committing them here",
    )
}
