//! Routes for browsing a topic: a scan that returns record previews in bounded steps, a live tail, and one record in full.
//!
//! Contract: the broker keeps no state between requests, so a caller cancels a scan by not sending the next request.

mod cursor;
mod format;
mod formatted_filter;
mod preview;
mod scan;

use std::{collections::BTreeMap, ops::Range, time::Duration};

use axum::Json;
use klamm_client::{At, Client, Filter, Isolation, Record, TopicPartition, json};
use klamm_copy::TimeWindow;
use klamm_schema::Side;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::{IntoParams, ToSchema};

use self::{
    cursor::Cursor,
    format::{DecodedPayload, Formats, Formatter, PayloadFormat},
    formatted_filter::FormattedFilter,
    preview::{FormattedPayload, RecordPreview, previews},
    scan::Scan,
};
use super::{Path, Query, page::validate_limit, records::Read, schemas::decode_off_io_threads};
use crate::{
    caller::{AnyCaller, Caller},
    problem::Problem,
};

/// How long a tail request waits for new records.
const TAIL_WAIT: Duration = Duration::from_secs(2);
/// How often a waiting tail request polls the partitions' end offsets. A long-polling fetch would read the records that the tail skips.
const TAIL_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The parameters of a scan.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct ScanQuery {
    /// Only this partition.
    #[param(minimum = 0)]
    partition: Option<i32>,
    /// Return the newest records first.
    #[serde(default)]
    backward: bool,
    /// Only records at this offset or later, in each partition.
    #[param(minimum = 0)]
    offset: Option<i64>,
    /// Start at the first record with this timestamp or a later one, in milliseconds since 1970.
    #[param(minimum = 0)]
    time: Option<i64>,
    /// Only records before this offset, in each partition.
    #[param(minimum = 0)]
    until_offset: Option<i64>,
    /// Only records with this timestamp or a later one. Unlike `time`, it also leaves out later records with earlier timestamps.
    since: Option<i64>,
    /// Only records with an earlier timestamp than this.
    until: Option<i64>,
    /// Only records that match this filter, such as `value.total > 100`. `key like` and `value like` also match the decoded text.
    r#where: Option<String>,
    /// The maximum number of records; 100 by default.
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
    /// Include records of open and aborted transactions.
    #[serde(default)]
    uncommitted: bool,
    /// The `cursor` of the previous step. Repeat that step's other parameters.
    cursor: Option<String>,
    /// The format of the keys. With any format but `text` and `json`, `where` sees keys and values as they are shown.
    #[param(inline)]
    key_format: Option<PayloadFormat>,
    /// The format of the values, like `key_format`.
    #[param(inline)]
    value_format: Option<PayloadFormat>,
}

/// A step of a scan.
#[derive(Serialize, ToSchema)]
pub(super) struct ScanStep {
    /// The records found in this step. The list can be empty even though the scan is not finished.
    records: Vec<RecordPreview>,
    /// The number of offsets that this step covered.
    scanned: i64,
    /// The number of offsets that remain to be scanned.
    remaining: i64,
    /// The cursor for the next step; null when the scan is finished.
    cursor: Option<String>,
}

/// Scan a topic's records, a bounded step at a time
#[utoipa::path(get, path = "/api/v1/topics/{topic}/scan", tag = "records", operation_id = "scan_records",
    params(("topic" = String, Path), ScanQuery), responses((status = 200, body = ScanStep), Problem))]
pub(super) async fn scan_records(
    AnyCaller(caller): AnyCaller,
    Path(topic): Path<String>,
    Query(query): Query<ScanQuery>,
) -> Result<Json<ScanStep>, Problem> {
    let ScanQuery {
        partition,
        backward,
        offset,
        time,
        until_offset,
        since,
        until,
        r#where,
        limit,
        uncommitted,
        cursor,
        key_format,
        value_format,
    } = query;
    let formats = Formats { key: key_format, value: value_format };
    if offset.is_some() && time.is_some() {
        return Err(Problem::bad_request("offset and time exclude each other"));
    }
    if offset.or(time).is_some_and(|start| start < 0) {
        return Err(Problem::bad_request("offset and time must not be negative"));
    }
    if until_offset.is_some_and(|end| end < offset.unwrap_or(0))
        || since.zip(until).is_some_and(|(since, until)| until < since)
    {
        return Err(Problem::bad_request("the range ends before it begins"));
    }
    let (client, cursor) = (caller.client(), parse_cursor(cursor)?);
    let (isolation, filter, limit) = (isolation(uncommitted), parse_filter(r#where)?, validate_limit(limit)?);
    let partitions = client.partitions(&topic, partition).await?;
    let mut stored = readable_ranges(&client, &partitions, uncommitted).await?;
    let before = if let Some(mut cursor) = cursor {
        for (partition, range) in &mut cursor.unread {
            let unknown = || {
                Problem::bad_request(format!("the cursor names partition {partition}, which is not scanned"))
            };
            *range = clamp(range, stored.get(partition).ok_or_else(unknown)?);
        }
        cursor
    } else {
        let starts = match time.max(since.filter(|ms| *ms > 0)) {
            Some(ms) => client.offsets(&partitions, At::Time(ms), !uncommitted).await?,
            None => partitions.into_iter().map(|of| (of, 0)).collect(),
        };
        for (of, start) in starts {
            let start = start.max(offset.unwrap_or(0));
            let wanted = start..until_offset.unwrap_or(i64::MAX).max(start);
            stored.entry(of.partition).and_modify(|range| *range = clamp(&wanted, range));
        }
        Cursor::new(stored)
    };
    let unread = before.remaining();
    let (filter, formatted_filter) = place_filter(filter, &caller, &topic, formats);
    let times = TimeWindow { since_ms: since, until_ms: until };
    let scan =
        Scan { client: &client, topic: &topic, isolation, filter, formatted_filter, times, backward, limit };
    let (records, after) = Box::pin(scan.step(before)).await?;
    let records = previews(&client, Formatter::new(&caller, &topic, formats), records).await;
    let remaining = after.remaining();
    let cursor = (remaining > 0).then(|| after.to_string());
    Ok(Json(ScanStep { records, scanned: unread - remaining, remaining, cursor }))
}

/// The parameters of a tail request.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct TailQuery {
    /// Only this partition.
    #[param(minimum = 0)]
    partition: Option<i32>,
    /// Only records that match this filter, such as `value.total > 100`. `key like` and `value like` also match the decoded text.
    r#where: Option<String>,
    /// The maximum number of records; 100 by default.
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
    /// Include records of open and aborted transactions.
    #[serde(default)]
    uncommitted: bool,
    /// The `cursor` of the previous response. Without it, the response is immediate, and has only a cursor for the topic's end.
    cursor: Option<String>,
    /// The format of the keys. With any format but `text` and `json`, `where` sees keys and values as they are shown.
    #[param(inline)]
    key_format: Option<PayloadFormat>,
    /// The format of the values, like `key_format`.
    #[param(inline)]
    value_format: Option<PayloadFormat>,
}

/// The records that have arrived since a cursor.
#[derive(Serialize, ToSchema)]
pub(super) struct TailStep {
    /// The newest records, newest first.
    records: Vec<RecordPreview>,
    /// The number of offsets added since the cursor, including those of transaction markers.
    arrived: i64,
    /// The number of those offsets that were skipped without being read.
    skipped: i64,
    /// The cursor for the next request.
    cursor: String,
}

/// Wait up to two seconds for new records, and get the newest of them
#[utoipa::path(get, path = "/api/v1/topics/{topic}/tail", tag = "records", operation_id = "tail_records",
    params(("topic" = String, Path), TailQuery), responses((status = 200, body = TailStep), Problem))]
pub(super) async fn tail_records(
    AnyCaller(caller): AnyCaller,
    Path(topic): Path<String>,
    Query(query): Query<TailQuery>,
) -> Result<Json<TailStep>, Problem> {
    let TailQuery { partition, r#where, limit, uncommitted, cursor, key_format, value_format } = query;
    let formats = Formats { key: key_format, value: value_format };
    let (client, cursor) = (caller.client(), parse_cursor(cursor)?);
    let (isolation, filter, limit) = (isolation(uncommitted), parse_filter(r#where)?, validate_limit(limit)?);
    let partitions = client.partitions(&topic, partition).await?;
    let deadline = client.env().clock.monotonic() + TAIL_WAIT;
    let new = loop {
        let mut new = Cursor::new(readable_ranges(&client, &partitions, uncommitted).await?);
        for (partition, range) in &mut new.unread {
            // A partition that is missing from the cursor was added after the cursor was issued.
            let seen = cursor
                .as_ref()
                .map_or(range.end, |cursor| cursor.unread.get(partition).map_or(0, |seen| seen.end));
            *range = clamp(&(seen..i64::MAX), range);
        }
        if cursor.is_none() || new.remaining() > 0 || client.env().clock.monotonic() >= deadline {
            break new;
        }
        tokio::time::sleep(TAIL_POLL_INTERVAL).await;
    };
    let ends = new.unread.iter().map(|(partition, range)| (*partition, range.end..range.end));
    let (cursor, arrived) = (Cursor::new(ends.collect()).to_string(), new.remaining());
    let (filter, formatted_filter) = place_filter(filter, &caller, &topic, formats);
    let scan = Scan {
        client: &client,
        topic: &topic,
        isolation,
        filter,
        formatted_filter,
        times: TimeWindow::default(),
        backward: true,
        limit,
    };
    let (records, rest) = Box::pin(scan.step(new)).await?;
    let records = previews(&client, Formatter::new(&caller, &topic, formats), records).await;
    Ok(Json(TailStep { records, arrived, skipped: rest.remaining(), cursor }))
}

/// The parameters for reading one record.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct RecordQuery {
    /// Include records of open and aborted transactions.
    #[serde(default)]
    uncommitted: bool,
    /// The format of `formatted_key`.
    #[param(inline)]
    key_format: Option<PayloadFormat>,
    /// The format of `formatted_value`.
    #[param(inline)]
    value_format: Option<PayloadFormat>,
}

/// A record in full.
#[derive(Serialize, ToSchema)]
pub(super) struct RecordDetails {
    /// The record with its exact bytes.
    #[schema(value_type = Read)]
    record: Value,
    /// Null unless the key has a schema.
    decoded_key: Option<DecodedPayload>,
    /// Null unless the value has a schema.
    decoded_value: Option<DecodedPayload>,
    /// Null unless there is a key and a `key_format`.
    formatted_key: Option<FormattedPayload>,
    /// Null unless there is a value and a `value_format`.
    formatted_value: Option<FormattedPayload>,
}

/// Read the record at an offset, as it is stored and as its schemas decode it
#[utoipa::path(get, path = "/api/v1/topics/{topic}/partitions/{partition}/offsets/{offset}", tag = "records", operation_id = "show_record",
    params(("topic" = String, Path), ("partition" = i32, Path), ("offset" = i64, Path), RecordQuery),
    responses((status = 200, body = RecordDetails), Problem))]
pub(super) async fn show_record(
    AnyCaller(caller): AnyCaller,
    Path((topic, partition, offset)): Path<(String, i32, i64)>,
    Query(RecordQuery { uncommitted, key_format, value_format }): Query<RecordQuery>,
) -> Result<Json<RecordDetails>, Problem> {
    let (client, of) = (caller.client(), TopicPartition::new(&topic, partition));
    let partitions = client.partitions(&topic, Some(partition)).await?;
    let mut unread = readable_ranges(&client, &partitions, uncommitted).await?;
    unread.values_mut().for_each(|range| *range = clamp(&(offset..offset.saturating_add(1)), range));
    let scan = Scan {
        client: &client,
        topic: &topic,
        isolation: isolation(uncommitted),
        filter: None,
        formatted_filter: None,
        times: TimeWindow::default(),
        backward: false,
        limit: 1,
    };
    let Some((_, record)) = Box::pin(scan.step(Cursor::new(unread))).await?.0.pop() else {
        return Err(Problem::not_found(format!(
            "{of} has no record at offset {offset}: it was deleted, is not written or committed, or is a transaction marker"
        )));
    };
    let mut formatter = Formatter::new(&caller, &topic, Formats { key: key_format, value: value_format });
    let (decoded_key, formatted_key) =
        decode_off_io_threads(whole_payload(&mut formatter, &record, Side::Key)).await;
    let (decoded_value, formatted_value) =
        decode_off_io_threads(whole_payload(&mut formatter, &record, Side::Value)).await;
    let record = json::write(&of, &record);
    Ok(Json(RecordDetails { record, decoded_key, decoded_value, formatted_key, formatted_value }))
}

/// Returns a key or value as its schema decodes it, and in the requested format.
async fn whole_payload(
    formatter: &mut Formatter<'_>,
    record: &Record,
    side: Side,
) -> (Option<DecodedPayload>, Option<FormattedPayload>) {
    let shown = if formatter.formats.of(side).is_some() { formatter.show(record, side).await } else { None };
    (formatter.decode(record, side).await, shown.map(FormattedPayload::from))
}

/// Returns the filter either for the fetches or, if only the scan knows the text that is shown, for the scan.
fn place_filter<'a>(
    filter: Option<Filter>,
    caller: &Caller,
    topic: &'a str,
    formats: Formats,
) -> (Option<Filter>, Option<FormattedFilter<'a>>) {
    match filter {
        Some(filter) if formats.converts() => {
            (None, Some(FormattedFilter::new(filter, Formatter::new(caller, topic, formats))))
        }
        filter => (filter, None),
    }
}

fn isolation(uncommitted: bool) -> Isolation {
    if uncommitted { Isolation::ReadUncommitted } else { Isolation::ReadCommitted }
}

fn parse_filter(text: Option<String>) -> Result<Option<Filter>, Problem> {
    Ok(text.map(|text| text.parse::<Filter>()).transpose()?)
}

fn parse_cursor(text: Option<String>) -> Result<Option<Cursor>, Problem> {
    let invalid =
        |_| Problem::bad_request("the cursor is invalid; pass the one of the response before, unchanged");
    text.map(|text| text.parse()).transpose().map_err(invalid)
}

/// Returns each partition's range of readable offsets at the requested isolation level.
async fn readable_ranges(
    client: &Client,
    partitions: &[TopicPartition],
    uncommitted: bool,
) -> Result<BTreeMap<i32, Range<i64>>, Problem> {
    let starts = client.offsets(partitions, At::Earliest, !uncommitted).await?;
    let ends = client.offsets(partitions, At::Latest, !uncommitted).await?;
    Ok(partitions.iter().map(|of| (of.partition, starts[of]..ends[of].max(starts[of]))).collect())
}

/// Returns the part of `range` that lies within `bounds`.
fn clamp(range: &Range<i64>, bounds: &Range<i64>) -> Range<i64> {
    range.start.clamp(bounds.start, bounds.end)..range.end.clamp(bounds.start, bounds.end)
}
