//! Routes that read and write records as JSON, in the format of `klamm consume --json`.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use axum::{Json, http::StatusCode};
use klamm_client::{
    At, Fetcher, Filter, Isolation, Origin, Producer, ProducerOptions, Record, TopicPartition, json,
};
use klamm_registry_client::Encoders;
use serde::{Deserialize, Deserializer, Serialize, de};
use serde_json::{Value, value::RawValue};
use utoipa::{IntoParams, ToSchema};

use super::{
    Body, Path, Query,
    choices::{Allowance, PartitionerName, check_and_place, choices},
    page::validate_limit,
    schemas::{Encode, deserialize_optional_object},
};
use crate::{
    caller::{AnyCaller, Caller},
    problem::Problem,
    response_memory,
};

/// A response takes no more records once they total this many bytes.
pub(super) const RESPONSE_BYTES_MAX: usize = 8 << 20;

/// The maximum body size of a request that writes records. A record of 20 MiB fits when encoded in Base64.
pub(super) const BODY_BYTES_MAX: usize = 32 << 20;
/// The maximum number of records in one write request. Each record takes memory, however short its JSON is.
const RECORDS_MAX: usize = 1_000_000;
/// The maximum size of a request's records after encoding. A schema's defaults can make a record far larger than its JSON.
const ENCODED_BYTES_MAX: usize = 256 << 20;
/// The time limit for encoding a request's records. Time spent waiting for other clients' jobs is not counted.
const ENCODE_TIME_MAX: Duration = Duration::from_secs(30);
/// Parsing yields to other requests after this time.
const PARSE_TIME_SLICE: Duration = Duration::from_millis(10);

/// A partition with unread records is assumed to have no leader after this many consecutive empty fetches of half a second each.
const EMPTY_FETCHES_MAX: u32 = 10;

/// The position to read from, and the records to return.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct ReadQuery {
    /// The first offset, or `-10` for the last ten records. Without this and `time`, reading starts at the partition's beginning.
    pub(super) offset: Option<i64>,
    /// Start at the first record with this timestamp or a later one, in milliseconds since 1970.
    #[param(minimum = 0)]
    pub(super) time: Option<i64>,
    /// The maximum number of records; 100 by default.
    #[param(minimum = 1, maximum = 1000)]
    pub(super) limit: Option<usize>,
    /// Only records that match this filter, such as `header.region = 'eu' and value.total > 100`.
    pub(super) r#where: Option<String>,
    /// Include records of open and aborted transactions.
    #[serde(default)]
    pub(super) uncommitted: bool,
}

/// Records of a partition.
#[derive(Serialize, ToSchema)]
pub(super) struct Records {
    /// The records, in order.
    #[schema(value_type = Vec<Read>)]
    records: Vec<Value>,
    /// The offset at which to continue reading.
    next: i64,
    /// The partition's end offset.
    end: i64,
}

/// A record that was read. A key or value that is not valid UTF-8 is returned as `key_base64` or `value_base64`.
#[derive(ToSchema)]
#[schema(as = Record)]
#[expect(dead_code, reason = "it describes what klamm_client::json writes")]
pub(super) struct Read {
    topic: String,
    partition: i32,
    offset: i64,
    /// Milliseconds since 1970.
    timestamp: i64,
    key: Option<String>,
    #[schema(nullable = false)]
    key_base64: Option<String>,
    value: Option<String>,
    #[schema(nullable = false)]
    value_base64: Option<String>,
    /// Pairs of a name and a value. Bytes that are not valid UTF-8 are shown as U+FFFD.
    headers: Vec<Vec<Option<String>>>,
    /// The same pairs with their exact values in Base64. Present only if a value is not valid UTF-8.
    #[schema(nullable = false)]
    headers_base64: Option<Vec<Vec<Option<String>>>>,
}

/// Records to write.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = NewRecords)]
pub(super) struct New {
    /// The records.
    #[schema(value_type = Vec<Write>)]
    #[serde(deserialize_with = "deserialize_bounded_records")]
    records: Vec<Box<RawValue>>,
    /// The schemas that keys and values are encoded with.
    #[serde(default, deserialize_with = "deserialize_optional_object")]
    encode: Option<Encode>,
    /// The rule for keys; by default the one that the existing keys follow.
    partitioner: Option<PartitionerName>,
    /// The outcomes to accept that are otherwise refused.
    #[serde(default)]
    allow: Vec<Allowance>,
}

/// Deserializes a list of up to [`RECORDS_MAX`] records.
fn deserialize_bounded_records<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<Box<RawValue>>, D::Error> {
    struct BoundedRecordsVisitor;
    impl<'de> de::Visitor<'de> for BoundedRecordsVisitor {
        type Value = Vec<Box<RawValue>>;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("a sequence")
        }

        fn visit_seq<A: de::SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
            let mut records = Vec::new();
            while let Some(record) = list.next_element()? {
                if records.len() == RECORDS_MAX {
                    return Err(de::Error::custom(format!(
                        "a request may have {RECORDS_MAX} records at most"
                    )));
                }
                records.push(record);
            }
            Ok(records)
        }
    }
    input.deserialize_seq(BoundedRecordsVisitor)
}

/// A record to write. Give a key or value that is not valid UTF-8 as `key_base64` or `value_base64`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = NewRecord)]
#[expect(dead_code, reason = "it describes what klamm_client::json reads")]
struct Write {
    /// The partition; chosen by key if omitted.
    #[schema(minimum = 0)]
    partition: Option<i32>,
    /// Milliseconds since 1970; the current time if omitted.
    timestamp: Option<i64>,
    /// The key, in the same forms as `value`.
    key: Option<Value>,
    #[schema(nullable = false)]
    key_base64: Option<String>,
    /// A string is written as text, and any other JSON as its JSON text. With `encode`, JSON that matches the schema.
    value: Option<Value>,
    #[schema(nullable = false)]
    value_base64: Option<String>,
    /// Names and values. A list of pairs is accepted, too.
    headers: Option<BTreeMap<String, Option<String>>>,
    /// Pairs of a name and a value in base64, instead of `headers`.
    headers_base64: Option<Vec<Vec<Option<String>>>>,
}

/// The result of writing records.
#[derive(Serialize, ToSchema)]
pub(super) struct Written {
    /// The number of records that were written.
    written: u64,
    /// The records that were not written.
    failed: Vec<Failed>,
}

/// Records that failed to be written for the same reason.
#[derive(Serialize, ToSchema)]
struct Failed {
    /// The index of the first of these records in the request, counted from 0.
    index: u64,
    /// The number of these records.
    count: usize,
    /// The reason for the failure.
    error: String,
}

/// Read records of a partition
#[utoipa::path(get, path = "/api/v1/topics/{topic}/partitions/{partition}/records", tag = "records",
    params(("topic" = String, Path), ("partition" = i32, Path), ReadQuery),
    responses((status = 200, body = Records), Problem))]
pub(super) async fn read(
    AnyCaller(caller): AnyCaller,
    Path((topic, partition)): Path<(String, i32)>,
    Query(query): Query<ReadQuery>,
) -> Result<Json<Records>, Problem> {
    let of = TopicPartition::new(topic, partition);
    let Page { records, next, end } = page(&caller, &of, query, None).await?;
    Ok(Json(Records { records: records.iter().map(|record| json::write(&of, record)).collect(), next, end }))
}

/// One page of records before it is converted to the JSON of [`Records`].
pub(super) struct Page {
    pub(super) records: Vec<Record>,
    pub(super) next: i64,
    pub(super) end: i64,
}

/// Reads a page. `schema_context` is the registry context in which the filter looks up schema ids.
pub(super) async fn page(
    caller: &Caller,
    of: &TopicPartition,
    query: ReadQuery,
    schema_context: Option<&str>,
) -> Result<Page, Problem> {
    let limit = validate_limit(query.limit)?;
    if query.offset.is_some() && query.time.is_some() {
        return Err(Problem::bad_request("offset and time exclude each other"));
    }
    if query.time.is_some_and(|ms| ms < 0) {
        return Err(Problem::bad_request("time is a Unix timestamp and must not be negative"));
    }
    let filter = query.r#where.map(|text| match (text.parse::<Filter>(), schema_context) {
        (Ok(filter), Some(context)) => filter.in_schema_context(context),
        (parsed, _) => parsed,
    });
    let filter = filter.transpose()?;
    let client = caller.client();
    let all = client.partitions(&of.topic, Some(of.partition)).await?;
    let isolation = if query.uncommitted { Isolation::ReadUncommitted } else { Isolation::ReadCommitted };
    let offset = async |at| Ok::<_, Problem>(client.offsets(&all, at, !query.uncommitted).await?[of]);
    let mut next = match (query.offset, query.time) {
        (Some(back), _) if back < 0 => {
            client.offsets_of_last(&all, back.unsigned_abs(), isolation, RESPONSE_BYTES_MAX).await?[of]
        }
        (Some(first), _) => first.max(offset(At::Earliest).await?),
        (None, Some(ms)) => offset(At::Time(ms)).await?,
        (None, None) => offset(At::Earliest).await?,
    };
    let end = offset(At::Latest).await?;
    let (mut records, mut bytes, mut idle) = (Vec::new(), 0, 0);
    let mut fetcher = Fetcher::new(client, isolation, BTreeMap::from([(of.clone(), next)])).only(filter);
    let bytes_max = RESPONSE_BYTES_MAX.min(response_memory::allowance(caller));
    fetcher.limit(bytes_max);
    while next < end && records.len() < limit && bytes < bytes_max {
        let polled = fetcher.poll().await?;
        idle = if polled.is_empty() { idle + 1 } else { 0 };
        if idle > EMPTY_FETCHES_MAX {
            return Err(Problem::new(
                StatusCode::SERVICE_UNAVAILABLE,
                format!("{of} has no leader at the moment"),
            ));
        }
        // If a quota has throttled the fetch so that it made no progress, return the page read so far.
        if !records.is_empty() && polled.iter().all(|fetched| fetched.next == next) {
            break;
        }
        for fetched in polled {
            next = fetched.next;
            for record in &fetched.records {
                if records.len() == limit || bytes >= bytes_max {
                    next = record.offset;
                    break;
                }
                bytes += record.bytes_max();
                records.push(record.clone());
            }
        }
    }
    Ok(Page { records, next, end })
}

/// Write records to a topic
#[utoipa::path(post, path = "/api/v1/topics/{topic}/records", tag = "records", request_body = New, params(("topic" = String, Path)),
    responses((status = 200, body = Written), (status = 422, body = Written, description = "Some records were not written"), Problem))]
pub(super) async fn produce(
    AnyCaller(caller): AnyCaller,
    Path(topic): Path<String>,
    Body(new): Body<New>,
) -> Result<(StatusCode, Json<Written>), Problem> {
    let client = caller.client();
    let now_ms = client.env().clock.wall_ms();
    let encoders = match new.encode {
        Some(encode) => Box::pin(encode.encoders(&caller, &topic)).await?,
        None => Encoders::default(),
    };
    // Parse all records before writing any, so that an invalid one fails the whole request.
    let mut records = parse_and_encode_records(new.records, &encoders, ENCODED_BYTES_MAX, || {
        client.env().clock.monotonic()
    })
    .await?;
    for (record, _) in records.iter_mut().filter(|(record, _)| record.timestamp_ms == -1) {
        record.timestamp_ms = now_ms;
    }
    if !records.is_empty() {
        let found = (&client, client.topic(&topic, false).await?);
        Box::pin(check_and_place(&caller, found, choices(new.partitioner, &new.allow), &mut records)).await?;
    }
    let failures = Arc::<Mutex<Vec<Failed>>>::default();
    let reported = Arc::clone(&failures);
    // Not idempotent, because the partitions would retain each call's producer state for a day.
    let options = ProducerOptions { create: false, idempotent: false, ..ProducerOptions::default() };
    let on_delivery = move |delivery: klamm_client::Delivery<'_>| {
        let (Some(first), Err(error)) = (delivery.records.first(), delivery.outcome) else { return };
        let mut reported = reported.lock().unwrap_or_else(PoisonError::into_inner);
        reported.push(Failed { index: first.line, count: delivery.records.len(), error: error.to_string() });
    };
    let mut producer = Producer::start(client, options, on_delivery).await?;
    for (index, (record, partition)) in records.iter().enumerate() {
        producer.send(&topic, *partition, record, Origin { input: 0, line: index as u64 }).await?;
    }
    let summary = producer.finish().await?;
    let failed = std::mem::take(&mut *failures.lock().unwrap_or_else(PoisonError::into_inner));
    let status = if summary.failed == 0 { StatusCode::OK } else { StatusCode::UNPROCESSABLE_ENTITY };
    Ok((status, Json(Written { written: summary.records, failed })))
}

/// Parses and encodes records, and returns each with its partition. Encoding runs off the I/O threads. `now` reads the monotonic clock.
async fn parse_and_encode_records(
    texts: Vec<Box<RawValue>>,
    encoders: &Encoders,
    bytes_max: usize,
    now: impl Fn() -> Duration,
) -> Result<Vec<(Record, Option<i32>)>, Problem> {
    let (mut texts, mut records, mut bytes) = (texts.into_iter(), Vec::new(), 0);
    let mut spent = Duration::ZERO;
    while spent <= ENCODE_TIME_MAX {
        let mut parse_slice = || {
            let started = now();
            for text in texts.by_ref() {
                let refuse =
                    |reason: String| Problem::bad_request(format!("record {}: {reason}", records.len()));
                let (record, partition) =
                    encoders.parse(text.get().as_bytes()).map_err(|error| refuse(error.to_string()))?;
                bytes += record.bytes_max();
                if bytes > bytes_max {
                    return Err(refuse(format!(
                        "a request's records may have {bytes_max} bytes when encoded; send fewer at once"
                    )));
                }
                records.push((record, partition));
                let elapsed = now().saturating_sub(started);
                if elapsed >= PARSE_TIME_SLICE {
                    spent += elapsed;
                    break;
                }
            }
            Ok(())
        };
        if encoders.is_empty() {
            parse_slice()?;
        } else {
            klamm_env::offload(parse_slice).await?;
        }
        if texts.as_slice().is_empty() {
            return Ok(records);
        }
        tokio::task::yield_now().await;
    }
    Err(Problem::bad_request(format!(
        "record {}: a request's records may take {ENCODE_TIME_MAX:?} to encode; send fewer at once",
        records.len()
    )))
}

#[cfg(test)]
#[tokio::test]
async fn the_time_limit_holds_across_slices() {
    let texts = |count| vec![RawValue::from_string(r#"{"value":"x"}"#.to_owned()).unwrap(); count];
    let ticks = std::cell::Cell::new(0);
    let now = || Duration::from_secs(16) * ticks.replace(ticks.get() + 1);
    let encoders = Encoders::default();
    assert!(parse_and_encode_records(texts(2), &encoders, usize::MAX, now).await.is_ok());
    let (_, why) =
        parse_and_encode_records(texts(3), &encoders, usize::MAX, now).await.unwrap_err().into_parts();
    assert!(why.starts_with("record 2: a request's records may take 30s"), "{why}");
}

#[cfg(test)]
#[tokio::test]
async fn the_byte_limit_holds_across_slices() {
    let text = || RawValue::from_string(format!(r#"{{"value":"{}"}}"#, "x".repeat(1000))).unwrap();
    // Each record uses up one time slice.
    let ticks = std::cell::Cell::new(0);
    let now = || PARSE_TIME_SLICE * ticks.replace(ticks.get() + 1);
    let encoders = Encoders::default();
    let parsed = parse_and_encode_records(vec![text(), text()], &encoders, 2500, now).await;
    assert_eq!(parsed.map(|records| records.len()).map_err(Problem::into_parts), Ok(2));
    let (status, why) = parse_and_encode_records(vec![text(), text(), text()], &encoders, 2500, now)
        .await
        .unwrap_err()
        .into_parts();
    assert_eq!(status, StatusCode::BAD_REQUEST);
    assert!(why.starts_with("record 2: a request's records may have 2500 bytes"), "{why}");
}
