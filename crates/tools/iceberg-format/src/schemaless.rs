//! Debezium's events in JSON for a table without a schema, whose column `value` has the JSON of each row.

use std::borrow::Cow;

use klamm_debezium::{RawObject, SourcePosition, is_envelope, placeholder, split_schema_and_payload};
use serde_json::Value;

use crate::{change::Change, json::Members, rejection::Rejection, truncation};

/// A change, its position, and its source table.
type Event<'a> = (Change<&'a [u8]>, (SourcePosition, Option<u32>));

/// Returns the event, if `value` is one.
pub(crate) fn event(value: &[u8], record_ns: i64) -> Result<Option<Event<'_>>, Rejection> {
    let Some(Ok(object)) = value.starts_with(b"{").then(|| serde_json::from_slice::<RawObject<'_>>(value))
    else {
        return Ok(None);
    };
    let payload = split_schema_and_payload(&object).and_then(|(_, json)| serde_json::from_str(json).ok());
    let envelope = payload.unwrap_or(object);
    if !is_envelope(|name| envelope.contains_key(name)) {
        return Ok(None);
    }
    let (operation, after) = (envelope["op"].get().trim_matches('"'), envelope["after"].get());
    let change = Change::of_event(operation.as_bytes(), (after != "null").then_some(after.as_bytes()))?;
    let table = source_table(envelope["source"].get().as_bytes());
    Ok(Some((change, (SourcePosition::from_json(&envelope, record_ns), table))))
}

/// Returns the [`truncation::source_table`] of the JSON of a field `source`.
pub(crate) fn source_table(source: &[u8]) -> Option<u32> {
    let source = members(source)?;
    truncation::source_table(|name| source.get(name)?.strip_prefix('"')?.strip_suffix('"').map(str::as_bytes))
}

fn members(row: &[u8]) -> Option<Members<'_>> {
    row.starts_with(b"{").then(|| serde_json::from_slice(row).ok())?
}

pub(crate) fn has_placeholders(row: &[u8]) -> bool {
    members(row).is_some_and(|members| members.0.iter().any(|(_, json)| placeholder::is_json(json)))
}

/// Replaces each placeholder by the first real value that the `earlier` rows have, or else by null. Returns false in that case.
pub(crate) fn fill_placeholders<'a>(
    row: &'a [u8],
    earlier: impl Iterator<Item = &'a [u8]>,
) -> (String, bool) {
    let mut row = members(row).map_or_else(Vec::new, |members| members.0);
    for earlier in earlier.map_while(members) {
        for (name, json) in row.iter_mut().filter(|(_, json)| placeholder::is_json(json)) {
            *json = earlier.get(name).unwrap_or(json);
        }
    }
    let is_complete = !row.iter().any(|(_, json)| placeholder::is_json(json));
    let format = |(name, json): &(Cow<'_, str>, &str)| {
        format!("{}:{}", Value::from(&**name), if placeholder::is_json(json) { "null" } else { json })
    };
    (format!("{{{}}}", row.iter().map(format).collect::<Vec<_>>().join(",")), is_complete)
}
