//! Reads the dead-letter topic at the end of a run, and reports to the checker which records have letters.

use klamm_checker::ShareEvent;
use klamm_protocol::FetchRequest;
use klamm_records::Record;

use super::{DEAD_LETTER_TOPIC, Queue, records};
use crate::{
    client::{Client, Lost},
    guide::Guide,
};

/// However long it takes.
pub(super) async fn read(queue: &Queue, guide: &mut Guide) {
    loop {
        let mut client = guide.leader(DEAD_LETTER_TOPIC, 0).await;
        match read_all(queue, &mut client).await {
            Ok(Some(letters)) => {
                guide.log.count("work: dead letters", letters.unsigned_abs());
                return;
            }
            Ok(None) => {}
            Err(lost) => queue.lost(&lost),
        }
        guide.pause(100).await;
    }
}

/// How many letters there are; None if the broker does not serve all of them now.
async fn read_all(queue: &Queue, client: &mut Client) -> Result<Option<i64>, Lost> {
    let Ok(end) = client.log_end(DEAD_LETTER_TOPIC, 0).await? else { return Ok(None) };
    let mut next = 0;
    while next < end {
        let reply = client.fetch(DEAD_LETTER_TOPIC, 0, next, 1_000_000, 0).await?;
        let response = reply.decode::<FetchRequest<'_>>()?;
        let partition = response.responses.first().and_then(|topic| topic.partitions.first());
        let partition = partition.ok_or_else(|| Lost::BadResponse("not one partition".to_owned()))?;
        queue.expect_retriable("reading dead letters", partition.error_code);
        let bytes = partition.records.as_ref().map(|all| all.in_frame(reply.frame())).unwrap_or_default();
        let Some(behind) = records::visit(&bytes, |_, letter| record_letter(queue, letter))? else {
            return Ok(None);
        };
        next = behind;
    }
    Ok(Some(end))
}

fn record_letter(queue: &Queue, letter: Record<'_>) -> Result<(), Lost> {
    let part = queue.part(number(letter, "__dlq.errors.partition")? as i32);
    let offset = number(letter, "__dlq.errors.offset")?;
    let may_be_compacted = queue.shape.is_compacted && letter.value.is_none();
    if letter.value.is_some() != queue.shape.copies_dead_records && !may_be_compacted {
        queue.refuse(format!(
            "the dead letter of offset {offset} of {part:?} has the value {:?}",
            letter.value
        ));
    }
    let value = letter.value.map(|bytes| records::decode(part, offset, bytes)).transpose()?;
    queue.record(ShareEvent::DeadLetter { part, offset, value });
    Ok(())
}

/// The number in a header.
fn number(letter: Record<'_>, name: &str) -> Result<i64, Lost> {
    let mut headers = letter.headers;
    let text = headers.find(|(key, _)| *key == name.as_bytes()).and_then(|(_, value)| value);
    let parsed = text.and_then(|text| String::from_utf8_lossy(text).parse::<i64>().ok());
    parsed.ok_or_else(|| Lost::BadResponse(format!("a dead letter without a number in {name}")))
}
