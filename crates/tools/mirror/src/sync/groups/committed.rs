//! Reads and writes committed offsets together with their metadata, in which Kafka Streams keeps its stream time.

use std::collections::BTreeMap;

use klamm_client::{ApiKey, Client, Error, ErrorCode, TopicPartition};
use klamm_model::Offset;
use klamm_protocol::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse,
    offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    offset_fetch::OffsetFetchRequestGroup,
};

/// The last version of both APIs that names topics by name.
const BY_NAME: i16 = 9;
/// The first versions of OffsetFetch that wait for transactions, and that ask for several groups.
const STABLE_SINCE: i16 = 7;
const GROUPS_SINCE: i16 = 8;

/// Offsets, each with its metadata.
pub(super) type Offsets = BTreeMap<TopicPartition, (Offset, String)>;

/// A response's offsets, and its first error.
fn contents(response: &OffsetFetchResponse<'_>) -> (Offsets, ErrorCode) {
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
        for one in &topic.partitions {
            take(
                &topic.name,
                one.partition_index,
                one.committed_offset,
                one.metadata.as_deref(),
                one.error_code,
            );
        }
    }
    for topic in response.groups.iter().flat_map(|group| &group.topics) {
        for one in &topic.partitions {
            take(
                &topic.name,
                one.partition_index,
                one.committed_offset,
                one.metadata.as_deref(),
                one.error_code,
            );
        }
    }
    (offsets, codes.into_iter().find(|code| code.is_err()).unwrap_or_default())
}

fn check(code: ErrorCode, what: &str) -> Result<(), Error> {
    if code.is_ok() { Ok(()) } else { Err(Error::Refused { what: what.to_owned(), code, message: None }) }
}

/// All offsets of a group. With `is_stable`, it fails while an open transaction has offsets of the group.
pub(super) async fn read(client: &Client, group: &str, is_stable: bool) -> Result<Offsets, Error> {
    let version = client.version_at(None, ApiKey::OffsetFetch, BY_NAME).await?;
    let mut request =
        OffsetFetchRequest { require_stable: is_stable && version >= STABLE_SINCE, ..Default::default() };
    if version >= GROUPS_SINCE {
        request.groups =
            vec![OffsetFetchRequestGroup { group_id: group.into(), topics: None, ..Default::default() }];
    } else {
        (request.group_id, request.topics) = (group.into(), None);
    }
    let retried = |response: &OffsetFetchResponse<'_>| {
        Some(contents(response).1)
            .filter(|code| *code != ErrorCode::UNSTABLE_OFFSET_COMMIT)
            .unwrap_or_default()
    };
    let (offsets, code) = contents(&client.call_coordinator(group, &request, version, retried).await?.get()?);
    let what = if code == ErrorCode::UNSTABLE_OFFSET_COMMIT {
        "an open transaction has some"
    } else {
        "reading them"
    };
    check(code, what).map(|()| offsets)
}

/// Commits as an administrator does, which a group with members refuses.
pub(super) async fn write(client: &Client, group: &str, offsets: &Offsets) -> Result<(), Error> {
    let mut by_topic = BTreeMap::<&str, Vec<_>>::new();
    for (of, (offset, metadata)) in offsets {
        by_topic.entry(&of.topic).or_default().push(OffsetCommitRequestPartition {
            partition_index: of.partition,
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
        partitions.map(|one| one.error_code).find(|code| code.is_err()).unwrap_or_default()
    };
    check(
        code(&client.call_coordinator(group, &request, BY_NAME, code).await?.get()?),
        "committing them here",
    )
}
