//! Record previews for display. Keys and values are truncated, and decoded through the schema registry if they have Confluent's framing.
//! JSON is returned as text.

use klamm_client::{Client, Record};
use klamm_registry_client::{Error, RegistryClient};
use klamm_schema::{FramedPayload, SchemaId, Side};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{
    api::schemas::{self, DECODE_TIME_MAX},
    caller::Caller,
};

/// The maximum length of a text preview.
const TEXT_BYTES_MAX: usize = 256;
/// The maximum number of bytes in a preview of binary data.
const BINARY_BYTES_MAX: usize = 64;

/// A record with its key and value truncated.
#[derive(Serialize, ToSchema)]
pub(super) struct RecordPreview {
    partition: i32,
    offset: i64,
    /// Milliseconds since 1970.
    timestamp: i64,
    /// Null if the record has no key.
    key: Option<PayloadPreview>,
    /// Null if the record has no value.
    value: Option<PayloadPreview>,
    /// The number of headers.
    headers: usize,
}

/// The beginning of a key or value.
#[derive(Serialize, ToSchema)]
struct PayloadPreview {
    /// The full size in bytes, as stored.
    bytes: usize,
    format: PreviewFormat,
    text: String,
    /// Whether `text` is only the beginning.
    truncated: bool,
    /// The reason why decoding failed, for data that starts like schema-encoded data.
    error: Option<String>,
}

/// The format of a preview's text: UTF-8 as stored, hexadecimal bytes, or JSON decoded with a schema.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum PreviewFormat {
    Text,
    Hex,
    Schema,
}

/// A key or value in Confluent's framing.
#[derive(Serialize, ToSchema)]
pub(super) struct DecodedPayload {
    /// The schema id; null if the data identifies its schema by a GUID.
    schema_id: Option<i32>,
    /// The decoded data as JSON text, with numbers at full precision.
    json: Option<String>,
    /// The reason why `json` is null.
    error: Option<String>,
}

/// Decodes the records of one response.
pub(super) struct Previewer<'a> {
    client: Client,
    registry: RegistryClient,
    topic: &'a str,
    /// The reason why decoding has stopped: the time limit was reached, or the registry failed. Once it is set, the response does not wait
    /// for the registry again.
    failure: Option<String>,
}

impl<'a> Previewer<'a> {
    pub(super) fn new(caller: &Caller, topic: &'a str) -> Self {
        Self { client: caller.client(), registry: schemas::registry(caller), topic, failure: None }
    }

    pub(super) async fn previews(mut self, records: Vec<(i32, Record)>) -> Vec<RecordPreview> {
        let mut previews = Vec::new();
        let deadline = self.client.env().clock.monotonic() + DECODE_TIME_MAX;
        for (partition, record) in records {
            if self.failure.is_none() && self.client.env().clock.monotonic() >= deadline {
                self.failure =
                    Some(format!("a response decodes for {DECODE_TIME_MAX:?} at most; lower the limit"));
            }
            previews.push(RecordPreview {
                partition,
                offset: record.offset,
                timestamp: record.timestamp_ms,
                key: self.preview(&record, Side::Key).await,
                value: self.preview(&record, Side::Value).await,
                headers: record.headers.len(),
            });
            tokio::task::consume_budget().await;
        }
        previews
    }

    /// Decodes a record's key or value. Returns `None` if it is null or lacks Confluent's framing.
    pub(super) async fn decode(&mut self, record: &Record, side: Side) -> Option<DecodedPayload> {
        let bytes = payload(record, side)?;
        let header = record.headers.iter().rfind(|(name, _)| name == side.header());
        let header = header.and_then(|(_, id)| id.as_deref());
        let schema_id = match FramedPayload::parse(bytes, header).map(|framed| framed.id) {
            Ok(SchemaId::Id(id)) => Some(id),
            Err(_) if header.is_none() => return None,
            _ => None,
        };
        let decoded = match &self.failure {
            Some(reason) => Err(reason.clone()),
            None => {
                let subject = side.subject(self.topic);
                match schemas::decode_off_io_threads(Box::pin(
                    self.registry.decode(&subject, bytes, header, None),
                ))
                .await
                {
                    Ok(json) => Ok(json),
                    Err(error @ (Error::Record(_) | Error::Invalid(_) | Error::Refused { .. })) => {
                        Err(error.to_string())
                    }
                    Err(error) => Err(self.failure.insert(error.to_string()).clone()),
                }
            }
        };
        Some(DecodedPayload { schema_id, error: decoded.as_ref().err().cloned(), json: decoded.ok() })
    }

    async fn preview(&mut self, record: &Record, side: Side) -> Option<PayloadPreview> {
        let bytes = payload(record, side)?;
        let (json, error) =
            self.decode(record, side).await.map(|decoded| (decoded.json, decoded.error)).unwrap_or_default();
        let (format, (text, truncated)) = match (json, std::str::from_utf8(bytes)) {
            (Some(json), _) => (PreviewFormat::Schema, truncate_text(&json)),
            (None, Ok(text)) if error.is_none() => (PreviewFormat::Text, truncate_text(text)),
            _ => {
                let pairs: Vec<_> =
                    bytes.iter().take(BINARY_BYTES_MAX).map(|byte| format!("{byte:02x}")).collect();
                (PreviewFormat::Hex, (pairs.join(" "), bytes.len() > BINARY_BYTES_MAX))
            }
        };
        Some(PayloadPreview { bytes: bytes.len(), format, text, truncated, error })
    }
}

fn payload(record: &Record, side: Side) -> Option<&[u8]> {
    match side {
        Side::Key => record.key.as_deref(),
        Side::Value => record.value.as_deref(),
    }
}

/// Truncates text to the preview length. Also returns whether anything was cut off.
fn truncate_text(text: &str) -> (String, bool) {
    let beginning = (0..=TEXT_BYTES_MAX).rev().find_map(|end| text.get(..end)).unwrap_or_default();
    (beginning.to_owned(), beginning.len() < text.len())
}
