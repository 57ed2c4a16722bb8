//! The Publish and PublishStream calls, which append messages to a topic.

use std::collections::BTreeMap;

use futures_util::{Stream, future::join_all, stream};
use klamm_client::{Client, Compression, Record, TopicPartition, partitioner};
use tonic::{Status, Streaming};

use crate::{status::status, v1};

/// The maximum number of messages in one request. An empty message takes two bytes on the wire, but hundreds in memory.
const MESSAGES_MAX: usize = 1_000_000;

/// Appends a request's messages, grouped by partition.
pub(crate) async fn publish(
    client: &Client,
    request: v1::PublishRequest,
) -> Result<v1::PublishResponse, Status> {
    check_message_count(request.messages.len())?;
    let topic = &request.topic;
    let count = match client.known().topics.get(topic).map(|topic| topic.partitions.len()) {
        Some(count) if count > 0 => count,
        _ => client.topic(topic, false).await.map_err(status)?.partitions.len(),
    };
    // All messages without a key go to the same random partition.
    let keyless = client.env().entropy.u64() as usize % count;
    let mut batches = BTreeMap::<i32, (Vec<usize>, Vec<Record>)>::new();
    let total = request.messages.len();
    for (index, message) in request.messages.into_iter().enumerate() {
        if message.headers.iter().any(|header| header.value_is_null && !header.value.is_empty()) {
            return Err(Status::invalid_argument(format!(
                "message {index}: a header has a value and value_is_null; keep one"
            )));
        }
        let by_key = || message.key.as_ref().map_or(keyless, |key| partitioner::of_key(key, count)) as i32;
        let (indexes, records) = batches.entry(message.partition.unwrap_or_else(by_key)).or_default();
        indexes.push(index);
        records.push(record(message));
    }
    let append = |(partition, (indexes, records)): (i32, (Vec<usize>, Vec<Record>))| async move {
        let of = TopicPartition::new(topic, partition);
        (partition, indexes, client.append(&of, &records, Compression::default()).await)
    };
    let mut published = vec![v1::Published::default(); total];
    let mut failed = None;
    for (partition, indexes, appended) in join_all(batches.into_iter().map(append)).await {
        let error = appended.as_ref().err().map(ToString::to_string).unwrap_or_default();
        for (after, index) in (0..).zip(indexes) {
            let offset = appended.as_ref().map_or(-1, |first| if *first < 0 { -1 } else { first + after });
            published[index] = v1::Published { partition, offset, error: error.clone() };
        }
        failed = failed.or(appended.err());
    }
    match failed {
        // Nothing was written, so fail the whole call.
        Some(error) if published.iter().all(|one| !one.error.is_empty()) => Err(status(error)),
        _ => Ok(v1::PublishResponse { published }),
    }
}

/// Publishes each request of a stream and yields its response. The stream stops at the first failure.
pub(crate) fn publish_stream(
    client: Client,
    requests: Streaming<v1::PublishRequest>,
) -> impl Stream<Item = Result<v1::PublishResponse, Status>> {
    stream::unfold(Some((client, requests)), async |state| {
        let (client, mut requests) = state?;
        let published = match requests.message().await {
            Ok(None) => return None,
            Ok(Some(request)) => publish(&client, request).await,
            Err(error) => Err(error),
        };
        let next = published.is_ok().then_some((client, requests));
        Some((published, next))
    })
}

fn check_message_count(count: usize) -> Result<(), Status> {
    if count > MESSAGES_MAX {
        return Err(Status::invalid_argument(format!(
            "the request has {count} messages, and the limit is {MESSAGES_MAX}"
        )));
    }
    Ok(())
}

fn record(message: v1::Message) -> Record {
    let header = |header: v1::Header| (header.name, (!header.value_is_null).then(|| header.value.into()));
    Record {
        offset: -1,
        timestamp_ms: message.timestamp_ms.unwrap_or(-1),
        key: message.key.map(Into::into),
        value: message.value.map(Into::into),
        headers: message.headers.into_iter().map(header).collect(),
    }
}

#[cfg(test)]
#[test]
fn too_many_messages_are_refused() {
    assert!(check_message_count(MESSAGES_MAX).is_ok());
    let refusal = check_message_count(MESSAGES_MAX + 1).unwrap_err();
    assert_eq!(refusal.code(), tonic::Code::InvalidArgument);
    assert_eq!(refusal.message(), "the request has 1000001 messages, and the limit is 1000000");
}
