//! Finds the records that a condition on fields could not test, because they do not fit their schemas. The broker leaves them out like those that do not match.

use std::collections::BTreeMap;

use klamm_client::{Filter, TopicPartition};

use crate::{
    CopyError, Job, TimeWindow,
    reader::{ReadEvent, Reader},
};

/// Returns a condition for the records whose tested parts are still in the wire format after decoding.
fn condition(filter: &Filter) -> Option<Filter> {
    let text = filter.to_string().to_lowercase();
    let is_tested =
        |part: &&str| [format!("{part}."), format!("{part}[")].iter().any(|field| text.contains(field));
    let tests = Vec::from_iter(
        ["key", "value"].into_iter().filter(is_tested).map(|part| format!("text({part}) like '\0%'")),
    );
    let condition = format!("[undecodable=skip]{}", tests.join(" or "));
    let condition: Filter =
        condition.parse().ok().filter(|_| filter.decodes() && !filter.skips_undecodable())?;
    match filter.schema_context() {
        Some(context) => condition.in_schema_context(context).ok(),
        None => Some(condition),
    }
}

/// Reads ranges of offsets once more. Returns the number of such records in them, and a warning.
pub(crate) async fn count(
    job: &Job,
    ranges: &BTreeMap<i32, (i64, i64)>,
    window: TimeWindow,
) -> Result<Option<(u64, String)>, CopyError> {
    let Some(filter) = job.filter.as_ref().and_then(condition) else { return Ok(None) };
    let (mut reader, mut first, mut count) =
        (Reader::new(&Job { filter: Some(filter), ..job.clone() }, ranges), None, 0);
    loop {
        match reader.next_event() {
            Some(ReadEvent::Record(partition, record)) if window.contains(&record) => {
                first.get_or_insert((TopicPartition::new(&job.topic, partition), record.offset));
                count += 1;
            }
            Some(_) => {}
            None if reader.is_done() => break,
            None => reader.fetch().await?,
        }
    }
    Ok(first.map(|(of, offset)| {
        (count, format!("the condition can't decode {count} records, the first at offset {offset} of {of}; they do not fit their schemas"))
    }))
}
